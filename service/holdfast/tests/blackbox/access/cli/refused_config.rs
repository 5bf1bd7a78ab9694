//! `config exec` and `config sync` with a last good copy, when the cluster refuses them.

use anyhow::{Result, ensure};
use holdfast_tests::harness::{AccessMode, Cluster, Scratch};

use super::{DENIED, contains, shell_with, text_of, words};

#[tokio::test]
async fn a_command_starts_from_its_cache_unless_it_is_forbidden() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let scratch = Scratch::new()?;
    let root = text_of(scratch.path())?;
    let admin = shell_with(&cluster, cluster.security().admin_token())?;
    admin.text(&words("config put app/color blue"))?;
    let exec = format!("config exec app/ --cache {root}/cache -- printenv COLOR");
    let sync = format!("config sync app/ --once --cache {root}/cache {root}/files");
    ensure!(admin.text(&words(&exec))? == "blue\n");
    admin.text(&words("config put app/color green"))?;

    let unknown = shell_with(&cluster, "a-token-that-has-ended")?;
    let without_right = shell_with(&cluster, &cluster.token_with_role("probe", "monitor", None).await?)?;
    for (command, printed) in [(exec, "blue\n"), (sync, "")] {
        contains(&without_right.refusal(DENIED, &words(&command))?, &["forbidden"])?;
        let output = unknown.run(&words(&command))?;
        ensure!(output.status.success() && output.stdout == printed.as_bytes(), "{output:?}");
        contains(&String::from_utf8(output.stderr)?, &["unauthenticated", "using the last good copy"])?;
    }
    ensure!(std::fs::read_to_string(scratch.path().join("files/color"))? == "blue");
    Ok(())
}
