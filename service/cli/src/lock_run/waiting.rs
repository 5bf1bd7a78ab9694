//! The display during a wait: one updating line on a terminal, and one line per change elsewhere.

use std::time::Duration;

use holdfast_api::claims::QueuedClaim;
use holdfast_api::duration;
use holdfast_api::holds::HoldView;
use holdfast_api::locks::HolderView;
use holdfast_api::terminal::printable;
use indicatif::{ProgressBar, ProgressStyle};

use crate::lock_run::notify;

/// The interval of the spinner.
const TICK_PERIOD: Duration = Duration::from_millis(120);

/// Shows the queue position on standard error. Dropping it clears the line from the terminal.
#[derive(Debug)]
pub(super) struct WaitProgress {
    line: ProgressBar,
    what: String,
    /// The position, the holders' claim ids and the hold's token that were shown last.
    shown: Option<(u64, Vec<String>, Option<u64>)>,
    /// The hold of the lock, as it was last read.
    pub(super) hold: Option<HoldView>,
    text: String,
}

impl WaitProgress {
    /// Creates a display that stays hidden until the first update.
    pub(super) fn start(what: &str, hold: Option<HoldView>) -> Self {
        let line = ProgressBar::new_spinner();
        let style = ProgressStyle::with_template("{spinner} waiting {elapsed} for {msg}");
        line.set_style(style.expect("the template names known fields"));
        Self { line, what: what.to_owned(), shown: None, hold, text: "queue position unknown".to_owned() }
    }

    /// Shows the claim's position and the holders.
    pub(super) fn show(&mut self, view: &QueuedClaim) {
        self.text =
            format!("position {}, {}", view.position, obstacles(&view.holders, self.hold.as_ref(), None));
        let text = format!("{}: {}", self.what, self.text);
        if !self.line.is_hidden() {
            self.line.set_message(text);
            self.line.enable_steady_tick(TICK_PERIOD);
            return;
        }
        // The holding time changes constantly, so it does not count as a change.
        let holders = view.holders.iter().map(|holder| holder.claim.clone()).collect();
        let now = Some((view.position, holders, self.hold.as_ref().map(|hold| hold.token)));
        if self.shown != now {
            self.shown = now;
            notify(&format!("waiting for {text}"));
        }
    }

    /// Returns the last known position and holders.
    pub(super) fn last_status(&self) -> &str {
        &self.text
    }
}

impl Drop for WaitProgress {
    fn drop(&mut self) {
        self.line.finish_and_clear();
    }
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
