//! `holdfast man` and `holdfast completions`: generate man pages and shell completions.

use std::path::{Path, PathBuf};

use clap::{Arg, Args};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use holdfast_cli::output;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::cli::LOCAL_COMMANDS;

/// The flags of `holdfast man`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  holdfast man | man -l -
  holdfast man lock list | man -l -
  holdfast man --dir /usr/local/share/man/man1")]
pub(super) struct ManArgs {
    /// Write a page for every command to this directory, creating it if necessary
    #[arg(long, value_name = "DIR", conflicts_with = "command")]
    dir: Option<PathBuf>,
    /// Command whose page to print [default: the top-level page]
    #[arg(value_name = "COMMAND")]
    command: Vec<String>,
}

/// The flags of `holdfast completions`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  source <(holdfast completions bash)
  holdfast completions zsh > \"${fpath[1]}/_holdfast\"
  holdfast completions fish > ~/.config/fish/completions/holdfast.fish")]
pub(super) struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(value_name = "SHELL", value_enum)]
    shell: Shell,
}

/// Prints one manual page, or writes all of them.
///
/// # Errors
/// [`Fatal`] when there is no such command, or the pages cannot be written.
pub(super) fn man(args: &ManArgs, root: clap::Command) -> Result<(), Fatal> {
    // A page about `help` would say nothing that the others do not.
    let mut root = root.disable_help_subcommand(true);
    root.build();
    if let Some(dir) = &args.dir {
        return write_pages(&root, dir);
    }
    let mut about = &root;
    for name in &args.command {
        about = about.find_subcommand(name).ok_or_else(|| {
            let names: Vec<&str> = about.get_subcommands().map(clap::Command::get_name).collect();
            let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            let why = format!("{} has no subcommand {name}; available: {known}", about.get_name());
            Fatal::new(ExitReason::Usage, why)
        })?;
    }
    output::bytes(&page(about).1)
}

/// The file name and the text of a command's page.
fn page(command: &clap::Command) -> (String, Vec<u8>) {
    let source = concat!("holdfast ", env!("CARGO_PKG_VERSION"));
    let man = Man::new(command.clone()).manual("Holdfast").source(source);
    let mut text = Vec::new();
    let rendered = render(&man, command, &mut text);
    rendered.expect("writing to memory does not fail");
    (man.get_filename(), text)
}

fn render(man: &Man, command: &clap::Command, out: &mut Vec<u8>) -> std::io::Result<()> {
    man.render_title(out)?;
    man.render_name_section(out)?;
    man.render_synopsis_section(out)?;
    man.render_description_section(out)?;
    man.render_options_section(out)?;
    if command.has_subcommands() {
        man.render_subcommands_section(out)?;
    }
    if let Some(text) = command.get_after_long_help().or_else(|| command.get_after_help()) {
        notes(&text.to_string()).to_writer(out)?;
    }
    if let Some(version) = command.get_long_version() {
        notes(&format!("Version\n{version}")).to_writer(out)?;
    }
    Ok(())
}

/// Formats the text that follows the flags in the help. Its first line is the heading.
fn notes(text: &str) -> Roff {
    let (heading, lines) = text.split_once('\n').unwrap_or((text, ""));
    let mut roff = Roff::new();
    roff.control("SH", [heading.trim_end_matches(':').to_uppercase().as_str()]);
    roff.control("nf", []);
    for line in lines.lines() {
        roff.text([roman(line)]);
    }
    roff.control("fi", []);
    roff
}

fn write_pages(root: &clap::Command, dir: &Path) -> Result<(), Fatal> {
    let failed = |error: std::io::Error| {
        Fatal::new(ExitReason::Refused, format!("cannot write man pages to {}: {error}", dir.display()))
    };
    std::fs::create_dir_all(dir).map_err(failed)?;
    let mut left = vec![root];
    while let Some(command) = left.pop() {
        let (name, text) = page(command);
        std::fs::write(dir.join(name), text).map_err(failed)?;
        left.extend(command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()));
    }
    Ok(())
}

/// Prints the completions of a shell.
pub(super) fn completions(args: &CompletionsArgs, root: clap::Command) -> Result<(), Fatal> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut with_read_globals(root), "holdfast", &mut script);
    output::bytes(&script)
}

/// Returns the command with each global flag only on the subcommands that use it, because completions also
/// offer hidden flags.
fn with_read_globals(root: clap::Command) -> clap::Command {
    let globals: Vec<Arg> =
        root.get_arguments().filter(|arg| arg.is_global_set()).map(|arg| arg.clone().global(false)).collect();
    let root = root.mut_args(|arg| arg.global(false));
    root.mut_subcommands(|subcommand| with_globals(subcommand, "", &globals))
}

fn with_globals(command: clap::Command, above: &str, globals: &[Arg]) -> clap::Command {
    let name = format!("{above}{}", command.get_name());
    let read: &[Arg] = if LOCAL_COMMANDS.contains(&name.as_str()) { &[] } else { globals };
    let above = format!("{name} ");
    command.args(read).mut_subcommands(|subcommand| with_globals(subcommand, &above, globals))
}
