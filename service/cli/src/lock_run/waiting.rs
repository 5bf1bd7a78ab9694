//! The display during a wait: one updating line on a terminal, and one line per change elsewhere.

use std::convert::Infallible;
use std::time::Duration;

use holdfast_api::claims::{ContestKind, QueuedClaim};
use holdfast_api::client::Client;
use holdfast_api::duration;
use holdfast_api::holds::HoldView;
use holdfast_api::locks::HolderView;
use holdfast_api::query::{Consistency, ReadQuery};
use holdfast_api::terminal::printable;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::sync::watch;

use crate::lock_run::{LockRun, notify};

/// The interval of the spinner.
const TICK_PERIOD: Duration = Duration::from_millis(120);

/// Displays each state of the queued claim. Never returns.
pub(super) async fn show_progress(
    run: &LockRun<'_>,
    client: &Client,
    mut queued: watch::Receiver<Option<QueuedClaim>>,
) -> Infallible {
    let stale = ReadQuery { consistency: Some(Consistency::Stale), ..ReadQuery::default() };
    let mut progress = WaitProgress::start(&run.what());
    let mut hold = None;
    while queued.changed().await.is_ok() {
        let Some(claim) = queued.borrow_and_update().clone() else { continue };
        // A claim does not show the lock's hold, which is what is left to explain a wait without holders.
        let may_have_hold = progress.is_new || claim.holders.is_empty() || hold.is_some();
        if run.kind == ContestKind::Lock
            && may_have_hold
            && let Ok(status) = client.get_lock_status(&run.target.namespace, &run.name, &stale).await
        {
            hold = status.value.hold;
        }
        progress.show(&claim, hold.as_ref());
    }
    std::future::pending().await
}

/// Shows the queue position on standard error. Dropping it clears the line from the terminal.
#[derive(Debug)]
struct WaitProgress {
    line: ProgressBar,
    what: String,
    /// The position, the holders' claim ids and the hold's token that were shown last.
    shown: Option<(u64, Vec<String>, Option<u64>)>,
    is_new: bool,
}

impl WaitProgress {
    /// Creates a display that stays hidden until the first update.
    fn start(what: &str) -> Self {
        let line = ProgressBar::new_spinner();
        let style = ProgressStyle::with_template("{spinner} waiting {elapsed} for {msg}");
        line.set_style(style.expect("the template names known fields"));
        Self { line, what: what.to_owned(), shown: None, is_new: true }
    }

    /// Shows the claim's position and the holders.
    fn show(&mut self, view: &QueuedClaim, hold: Option<&HoldView>) {
        self.is_new = false;
        let text = format!("{}: {}", self.what, queue_status(view, hold));
        if !self.line.is_hidden() {
            self.line.set_message(text);
            self.line.enable_steady_tick(TICK_PERIOD);
            return;
        }
        // The holding time changes constantly, so it does not count as a change.
        let holders = view.holders.iter().map(|holder| holder.claim.clone()).collect();
        let now = Some((view.position, holders, hold.map(|hold| hold.token)));
        if self.shown != now {
            self.shown = now;
            notify(&format!("waiting for {text}"));
        }
    }
}

impl Drop for WaitProgress {
    fn drop(&mut self) {
        self.line.finish_and_clear();
    }
}

/// Describes a claim's position, and what is in its way.
pub(super) fn queue_status(claim: &QueuedClaim, hold: Option<&HoldView>) -> String {
    format!("position {}, {}", claim.position, obstacles(&claim.holders, hold, None))
}

/// Describes why a lock is not granted.
pub(super) fn obstacles(
    holders: &[HolderView],
    hold: Option<&HoldView>,
    delay_remaining_ms: Option<u64>,
) -> String {
    match hold {
        None => held_by(holders, delay_remaining_ms),
        Some(hold) if holders.is_empty() => format!("under a {hold}"),
        Some(hold) => format!("{}, and under a {hold}", held_by(holders, None)),
    }
}

/// Describes the holders, with their holding times and tokens.
fn held_by(holders: &[HolderView], delay_remaining_ms: Option<u64>) -> String {
    let each = holders.iter().map(|holder| {
        let who = printable(holder.known_as());
        let held = duration::brief(holder.held_ms);
        format!("{who} for {held} (token {})", holder.fencing_token)
    });
    let each: Vec<String> = each.collect();
    match (each.is_empty(), delay_remaining_ms) {
        (false, _) => format!("held by {}", each.join(", ")),
        (true, Some(delay_ms)) => {
            format!("not held, but in its lock delay for another {}", duration::brief(delay_ms))
        }
        (true, None) => "currently not held".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_api::claims::ClaimMode;

    use super::*;

    fn holder(label: Option<&str>, session_name: Option<&str>) -> HolderView {
        HolderView {
            mode: ClaimMode::Exclusive,
            permits: None,
            claim: "c".to_owned(),
            session: "s".to_owned(),
            session_name: session_name.map(ToOwned::to_owned),
            label: label.map(ToOwned::to_owned),
            fencing_token: 7,
            held_ms: 41_000,
        }
    }

    #[test]
    fn a_holder_is_known_by_its_label_or_its_sessions_name_or_its_session() {
        assert_eq!(
            held_by(&[holder(Some("nightly"), Some("h:1"))], None),
            "held by nightly for 41s (token 7)"
        );
        assert_eq!(held_by(&[holder(None, Some("h:1"))], None), "held by h:1 for 41s (token 7)");
        assert_eq!(held_by(&[holder(None, None)], None), "held by s for 41s (token 7)");
    }

    #[test]
    fn a_lock_without_holder_says_why_it_is_not_granted() {
        assert_eq!(held_by(&[], Some(2_500)), "not held, but in its lock delay for another 2s");
        assert_eq!(held_by(&[], None), "currently not held");
    }
}
