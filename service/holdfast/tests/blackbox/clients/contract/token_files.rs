//! The rules for the text of a token file.

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::Scratch;
use serde_json::json;

use super::{CLAIMS, ContractCase, for_each_client, for_each_holder};
use crate::clients::driver::Driver;

const TOKEN: &str = "the#token";
/// Has each kind of line end, and each kind of line that is not the token.
const ANNOTATED: &str =
    "# für CI\r\n#revoked\n\n  # indented\r----- # a separator\n the#token\t# the new one\rthe-next\n";

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

async fn start(case: &ContractCase, variable: &'static str, value: &str) -> Result<Driver> {
    case.driver_with(&[("HOLDFAST_ENDPOINT", &case.tap.url(0)), (variable, value)]).await
}

/// Acquires a lock with this setting, which must lead to [`TOKEN`].
async fn expect_token(case: &ContractCase, variable: &'static str, value: &str, lock: &str) -> Result<()> {
    let driver = start(case, variable, value).await?;
    driver.call(case.command("lock", json!({ "lock": case.below(lock) }))).await?;
    let request = case.tap.wait_success(format!("{CLAIMS} %2F{lock}/").as_str()).await?;
    let sent = request.header("Authorization");
    ensure!(sent == Some(format!("Bearer {TOKEN}").as_str()), "it has sent {sent:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_a_token_file_has_comments_and_the_encoding_of_its_byte_order_mark() -> Result<()> {
    for_each_holder(async |case| {
        let scratch = Scratch::new()?;
        let marked = format!("\u{feff}{ANNOTATED}");
        for (name, contents) in [
            ("utf-8", ANNOTATED.into()),
            ("utf-8-with-mark", format!("\u{feff}{TOKEN}").into()),
            ("utf-16le", utf16(&marked, u16::to_le_bytes)),
            ("utf-16be", utf16(&marked, u16::to_be_bytes)),
        ] {
            let file = scratch.path().join(name);
            std::fs::write(&file, contents)?;
            expect_token(case, "HOLDFAST_TOKEN_FILE", &file.to_string_lossy(), name).await.context(name)?;
        }
        expect_token(case, "HOLDFAST_TOKEN", ANNOTATED, "variable").await.context("HOLDFAST_TOKEN")
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_a_token_file_that_is_not_text_is_refused_with_the_remedy() -> Result<()> {
    for_each_client(async |case| {
        let scratch = Scratch::new()?;
        let file = scratch.path().join("token");
        let marked = utf16("\u{feff}token\n", u16::to_le_bytes);
        for (name, contents) in [
            ("UTF-16 without a mark", utf16("token\n", u16::to_le_bytes)),
            ("half of a UTF-16 unit", [&marked[..], b"x"].concat()),
            ("half of a surrogate pair", [&marked[..], b"\x00\xd8\n\0"].concat()),
            ("Latin-1", b"# f\xfcr CI\ntoken\n".to_vec()),
            ("NUL", b"token\n\0\n".to_vec()),
        ] {
            std::fs::write(&file, contents)?;
            let started = start(case, "HOLDFAST_TOKEN_FILE", &file.to_string_lossy()).await;
            let error = started.err().with_context(|| format!("it has accepted {name}"))?;
            ensure!(
                format!("{error:#}").contains("as UTF-8"),
                "the error for {name} names no remedy: {error:#}"
            );
        }
        Ok(())
    })
    .await
}
