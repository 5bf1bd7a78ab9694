//! The CLI's own documentation: help, version, manual pages and completions.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Binary, Scratch, Shell};

/// The exit code of a usage error.
const USAGE: i32 = 2;

const SHELLS: [&str; 5] = ["bash", "zsh", "fish", "elvish", "powershell"];

/// Finds every subcommand as a user would, from the lists in the help.
fn commands(shell: &Shell) -> Result<Vec<Vec<String>>> {
    let mut found = Vec::new();
    let mut left = vec![Vec::<String>::new()];
    while let Some(words) = left.pop() {
        let mut args: Vec<&str> = words.iter().map(String::as_str).collect();
        args.push("--help");
        let help = shell.text(&args)?;
        let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        for line in listed.take_while(|line| !line.is_empty()) {
            let (name, about) = line.trim().split_once("  ").with_context(|| format!("{words:?}: {line}"))?;
            ensure!(!about.trim().is_empty(), "{words:?} {name} has no help");
            if name != "help" {
                left.push(words.iter().cloned().chain([name.to_owned()]).collect());
            }
        }
        found.push(words);
    }
    Ok(found)
}

#[test]
#[ignore = "slow: make test-all"]
fn every_command_has_help_a_manual_page_and_completions() -> Result<()> {
    let shell = Shell::without_endpoint()?;
    let commands = commands(&shell)?;
    for expected in [
        "lock get",
        "lock run",
        "elect leader",
        "config get",
        "session end",
        "namespace create",
        "cluster add",
        "backup",
        "backup verify",
        "restore",
        "dev",
        "serve",
        "man",
    ] {
        ensure!(commands.iter().any(|words| words.join(" ") == expected), "{expected}: {commands:?}");
    }

    let scratch = Scratch::new()?;
    let dir = scratch.path().join("man1");
    shell.text(&["man", "--dir", dir.to_str().context("a path in UTF-8")?])?;
    let mut pages = BTreeSet::new();
    for entry in std::fs::read_dir(&dir)? {
        pages.insert(entry?.file_name().into_string().ok().context("a name in UTF-8")?);
    }
    let name = |words: &[String]| {
        let words: Vec<&str> = std::iter::once("holdfast").chain(words.iter().map(String::as_str)).collect();
        format!("{}.1", words.join("-"))
    };
    let expected: BTreeSet<String> = commands.iter().map(|words| name(words)).collect();
    ensure!(pages == expected, "{pages:?}, not {expected:?}");
    for words in &commands {
        let page = std::fs::read_to_string(dir.join(name(words)))?;
        ensure!(page.contains(".SH SYNOPSIS") && page.contains(".SH DESCRIPTION"), "{words:?}: {page}");
        let mut args = vec!["man"];
        args.extend(words.iter().map(String::as_str));
        ensure!(shell.text(&args)? == page, "`holdfast {args:?}` prints another page than it writes");
    }

    for name in SHELLS {
        let script = shell.text(&["completions", name])?;
        for word in commands.iter().flatten() {
            ensure!(script.contains(word.as_str()), "the completions of {name} lack {word}");
        }
    }
    Ok(())
}

#[test]
fn the_bash_completions_work_in_bash() -> Result<()> {
    // Source the script as users do. It is too long to pass as an argument.
    let output = std::process::Command::new("bash")
        .args(["-c", "source <(\"$1\" completions bash); COMP_WORDS=(holdfast lock f) COMP_CWORD=2; _holdfast holdfast f lock; echo \"${COMPREPLY[@]}\""])
        .arg("bash")
        .arg(Binary::locate()?.path())
        .output()?;
    ensure!(output.status.success() && output.stdout == b"force-release\n", "{output:?}");
    Ok(())
}

#[test]
fn the_long_version_names_the_formats() -> Result<()> {
    let shell = Shell::without_endpoint()?;
    let short = shell.text(&["-V"])?;
    ensure!(short.lines().count() == 1 && short.starts_with("holdfast "), "{short}");
    let long = shell.text(&["--version"])?;
    ensure!(long.starts_with(short.trim_end()), "{long}");
    let commit = std::env::var("HOLDFAST_COMMIT").unwrap_or_default();
    ensure!(long.contains(&format!("\ncommit: {commit}")), "{long}");
    for format in [
        "data directory",
        "state rows",
        "log entries",
        "proposals",
        "snapshots",
        "peer protocol",
        "config exports",
        "backups",
    ] {
        ensure!(long.contains(format), "{format}: {long}");
    }
    Ok(())
}

#[test]
fn help_has_colours_on_a_terminal_unless_no_color_is_set() -> Result<()> {
    let shell = Shell::without_endpoint()?;
    ensure!(shell.screen(&["--help"])?.contains('\u{1b}'), "no colours on a terminal");
    let plain = shell.clone().with_env("NO_COLOR", "1");
    ensure!(!plain.screen(&["--help"])?.contains('\u{1b}'), "colours in spite of NO_COLOR");
    ensure!(!shell.text(&["--help"])?.contains('\u{1b}'), "colours in a pipe");
    ensure!(shell.text(&["--help"])?.contains("\nExit codes:\n  0  success\n"));
    Ok(())
}

#[test]
fn a_usage_error_names_the_cause() -> Result<()> {
    let shell = Shell::without_endpoint()?;
    for (args, explanation) in [
        (&["lock", "gett", "x"] as &[&str], "'get'"),
        (&["lock", "get"], "<NAME>"),
        (&["lock", "force-release", "x", "--token", "ten", "--reason", "y"], "ten"),
        (&["lock", "list", "-o", "xml"], "table, json, yaml"),
        (&["dev", "--endpoint", "127.0.0.1:7700"], "does not accept --endpoint"),
        (&["-o", "json", "serve"], "does not accept --output"),
        (&["man", "lock", "fly"], "available: run, list, get"),
        (&["lock", "list", "--endpoint", "ftp://127.0.0.1"], "ftp://127.0.0.1"),
        (&["lock", "list", "--token-file", "/nonexistent/token"], "/nonexistent/token"),
    ] {
        let stderr = shell.refusal(USAGE, args)?;
        ensure!(stderr.contains(explanation), "{args:?}: {stderr}");
    }
    Ok(())
}
