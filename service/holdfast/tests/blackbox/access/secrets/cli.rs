//! Every `config` command, aimed at the secrets.

use std::io::{BufRead, BufReader, PipeReader};
use std::process::Child;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Scratch, Shell};

use super::{KEYS, MARKER, Planted};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shows {
    /// Delivering values is what the command is for.
    Always,
    /// With `--show-secrets`.
    OnRequest,
    Never,
}

use Shows::{Always, Never, OnRequest};

/// The commands, with those that change something last. KEY is each secret key, and LAYER its layer.
const COMMANDS: [(&str, Shows); 46] = [
    ("get KEY", Always),
    ("export LAYER", Always),
    ("exec LAYER -- env", Always),
    ("edit KEY", Always),
    ("sync LAYER DIR/files --once --exec -- cat DIR/files/db/password", Always),
    ("list LAYER --values", OnRequest),
    ("list --values --at FIRST", OnRequest),
    ("history KEY", OnRequest),
    ("diff KEY FIRST", OnRequest),
    ("diff --prefix LAYER FIRST", OnRequest),
    ("diff base/ prod/", OnRequest),
    ("watch LAYER --initial", OnRequest),
    ("watch --key KEY --from FIRST", OnRequest),
    ("edit LAYER", OnRequest),
    ("rollback --prefix LAYER --to FIRST --dry-run", OnRequest),
    ("import DIR/other.yaml --prefix LAYER --dry-run", OnRequest),
    ("promote LAYER copy/ --include-secrets --dry-run", OnRequest),
    ("release diff prod/", OnRequest),
    ("release diff prod/ v1 v2 --format yaml", OnRequest),
    ("history --prefix LAYER", Never),
    ("rm --prefix LAYER --dry-run", Never),
    ("retention", Never),
    ("secret list", Never),
    ("release list", Never),
    ("release status prod/", Never),
    ("release history prod/", Never),
    ("schema set LAYER DIR/schema.json", Never),
    ("schema get LAYER", Never),
    ("schema list", Never),
    ("rollback KEY --to FIRST", Never),
    ("rollback --prefix LAYER --to FIRST", Never),
    ("schema rm LAYER", Never),
    ("release create base/ prod/", Never),
    ("release rollout prod/ --step a=b", Never),
    ("release continue prod/", Never),
    ("release abort prod/", Never),
    ("release promote prod/", Never),
    ("release rollback prod/ v2", Never),
    ("release rm prod/ v1", Never),
    ("promote LAYER copy/", Never),
    ("import DIR/other.yaml --prefix LAYER", Never),
    ("put KEY other", Never),
    ("rm KEY", Never),
    ("erase KEY", Never),
    ("secret add LAYER", Never),
    ("secret rm LAYER", Never),
];

/// Returns the commands below one, as the help lists them.
fn leaves(shell: &Shell, command: &[&str]) -> Result<Vec<String>> {
    let help = shell.text(&[command, &["-h"]].concat())?;
    let listed =
        help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let mut found = Vec::new();
    for name in names.filter(|name| !matches!(*name, "" | "help")) {
        found.extend(leaves(shell, &[command, &[name]].concat())?);
    }
    Ok(if found.is_empty() { vec![command[1..].join(" ")] } else { found })
}

/// A running `config watch`, with both its outputs.
struct Watch(Child, BufReader<PipeReader>);

impl Watch {
    fn start(shell: &Shell, args: &[&str]) -> Result<Self> {
        let (reader, writer) = std::io::pipe()?;
        Ok(Self(
            shell.command(args).stdout(writer.try_clone()?).stderr(writer).spawn()?,
            BufReader::new(reader),
        ))
    }

    /// Returns the lines up to one with this text, or up to the end.
    fn until(&mut self, wanted: &str) -> Result<String> {
        let mut text = String::new();
        while !text.contains(wanted) && self.1.read_line(&mut text)? != 0 {}
        Ok(text)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns all that a command prints, or for a watch, all up to the first secret key.
fn printed(shell: &Shell, line: &str) -> Result<String> {
    let args = Vec::from_iter(["config"].into_iter().chain(line.split_whitespace()));
    if !line.starts_with("watch") {
        let output = shell.run(&args)?;
        return Ok(String::from_utf8([output.stdout, output.stderr].concat())?);
    }
    Watch::start(shell, &args)?.until("/db/password")
}

#[tokio::test]
async fn no_command_prints_a_secret_value_unasked_or_to_a_viewer() -> Result<()> {
    let planted = Planted::new(1).await?;
    let [owner, viewer] = [&planted.owner, &planted.viewer].map(|token| planted.shell(token));
    let [owner, viewer] =
        [owner?, viewer?].map(|shell| shell.with_env("VISUAL", "cat").with_env("EDITOR", "cat"));
    let commands = leaves(&owner, &["config"])?;
    ensure!(commands.len() > 30, "{commands:?}");
    for command in commands {
        let is_tested = |(line, _): &(&str, Shows)| format!("{line} ").starts_with(&format!("{command} "));
        ensure!(COMMANDS.iter().any(is_tested), "add `config {command}` to the table");
    }

    let scratch = Scratch::new()?;
    std::fs::write(scratch.path().join("other.yaml"), "db: {password: other}")?;
    let schema = r#"{"type": "object", "additionalProperties": {"type": "integer"}}"#;
    std::fs::write(scratch.path().join("schema.json"), schema)?;
    let dir = scratch.path().to_str().context("the path is not text")?;
    for ((line, shows), key) in COMMANDS.into_iter().flat_map(|row| KEYS.map(|key| (row, key))) {
        let line =
            line.replace("KEY", key).replace("LAYER", &key[..5]).replace("FIRST", &planted.first.to_string());
        let line = line.replace("DIR", dir);
        let asking = if shows == OnRequest { format!("{line} --show-secrets") } else { line.clone() };
        let text = printed(&viewer, &asking)?;
        ensure!(!text.contains(MARKER), "a viewer's {asking}: {text}");
        if shows != Never {
            let text = printed(&owner, &asking)?;
            ensure!(text.contains(MARKER), "{asking}: {text}");
        }
        for format in ["table", "json"].into_iter().filter(|_| shows != Always) {
            let text = printed(&owner, &format!("{line} -o {format}"))?;
            ensure!(!text.contains(MARKER) && !text.contains("Usage:"), "{line} -o {format}: {text}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_watch_masks_a_key_that_is_marked_while_it_runs() -> Result<()> {
    let planted = Planted::new(1).await?;
    let shell = planted.shell(&planted.owner)?;
    let mut watch = Watch::start(&shell, &["config", "watch", "--key", "base/color", "--initial"])?;
    ensure!(watch.until("base/color")?.ends_with("public\n"));
    shell.text(&["config", "secret", "add", "base/color"])?;
    shell.text(&["config", "put", "base/color", MARKER])?;
    ensure!(watch.until("base/color")?.ends_with("(secret)\n"));
    Ok(())
}

#[tokio::test]
async fn prune_and_promote_leave_secret_keys_alone_and_a_rollback_names_them() -> Result<()> {
    let planted = Planted::new(1).await?;
    let shell = planted.shell(&planted.owner)?;
    let scratch = Scratch::new()?;
    let file = scratch.path().join("keys.yaml");
    std::fs::write(&file, "db: {host: new}")?;
    printed(&shell, "put stage/db/host stage")?;
    printed(&shell, "put test/db/password test")?;
    let rollback = format!("rollback --prefix prod/ --to {}", planted.last);
    let import = format!("import {} --prefix prod/ --prune", file.display());
    let value = || printed(&shell, "get prod/db/password");
    let planted_value = value()?;
    for line in [&import, "promote stage/ prod/ --prune", "promote test/ prod/", "promote base/ prod/"] {
        let text = printed(&shell, line)?;
        ensure!(text.contains("prod/db/password is secret") && value()? == planted_value, "{line}: {text}");
        let text = printed(&shell, &format!("{line} --include-secrets"))?;
        ensure!(value()? != planted_value, "{line}: {text}");
        for flag in ["--dry-run", ""] {
            let text = printed(&shell, &format!("{rollback} {flag}"))?;
            ensure!(text.contains("secret values: prod/db/password\n"), "{text}");
        }
    }
    // The source alone makes a key secret.
    printed(&shell, "promote prod/ copy/")?;
    let copied = printed(&shell, "list copy/")?;
    ensure!(copied.contains("copy/db/host") && !copied.contains("password"), "{copied}");
    Ok(())
}
