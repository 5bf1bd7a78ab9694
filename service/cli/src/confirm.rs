//! The preview and the question of the commands that destroy data for good.

use std::io::{IsTerminal as _, Write as _};

use clap::Args;
use holdfast_runtime::exit::{ExitReason, Fatal};

/// Their shared flags.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct ConfirmArgs {
    /// Show what would be lost, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask on a terminal
    #[arg(long, short)]
    yes: bool,
}

impl ConfirmArgs {
    /// Whether a person is there to confirm. A command whose input or output is redirected is part of a script.
    pub(crate) fn asks(self) -> bool {
        is_interactive() && !self.yes && !self.dry_run
    }
}

pub(crate) fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal() && std::io::stderr().is_terminal()
}

/// Says what will be lost, and fails unless the answer is yes.
pub(crate) async fn ask(loss: &str) -> Result<(), Fatal> {
    if agrees(format!("This will {loss}. It cannot be undone. Continue?")).await {
        return Ok(());
    }
    Err(Fatal::new(ExitReason::Usage, "not confirmed; nothing was changed; --yes skips the question"))
}

/// Asks a question, and returns whether the reply is yes.
pub(crate) async fn agrees(question: String) -> bool {
    tokio::task::spawn_blocking(move || is_yes(&question)).await.unwrap_or(false)
}

fn is_yes(question: &str) -> bool {
    let asked = std::io::stderr().write_all(format!("{question} [y/N] ").as_bytes()).ok();
    let answer = asked.and_then(|()| std::io::stdin().lines().next()?.ok()).unwrap_or_default();
    ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}
