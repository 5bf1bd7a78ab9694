//! Progress of long operations, on standard error: one updating line on a terminal, and one line per change
//! elsewhere.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};

use crate::output;

/// The interval of the spinner, which shows that the program is running.
const TICK_PERIOD: Duration = Duration::from_millis(120);
/// The template of a line without a bar.
const TEXT_TEMPLATE: &str = "{spinner} {msg}";
/// The template of a line with a bar.
const BAR_TEMPLATE: &str = "{spinner} [{bar:30}] {msg}";

/// A progress line. Dropping it clears the line from the terminal.
#[derive(Debug)]
pub struct ProgressLine {
    line: ProgressBar,
    text: String,
    /// The largest remaining amount seen so far. The bar is full when nothing remains.
    total: u64,
}

impl ProgressLine {
    /// Creates a line that stays hidden until the first update.
    pub fn start() -> Self {
        Self { line: ProgressBar::new_spinner(), text: String::new(), total: 0 }
    }

    /// Creates a line only if standard error is a terminal. In a script's output it would be noise.
    pub(crate) fn on_terminal() -> Option<Self> {
        std::io::stderr().is_terminal().then(Self::start)
    }

    /// Updates the text, and the bar if the remaining amount is known. Does nothing if the text is unchanged.
    pub fn update(&mut self, text: &str, left: Option<u64>) {
        if self.text == text {
            return;
        }
        if let Some(left) = left {
            self.total = self.total.max(left);
            self.fill_bar(self.total - left, self.total);
        }
        self.show(text);
    }

    /// Updates the text and the bar for a known total. The bar advances even if the text is unchanged.
    pub(crate) fn update_fraction(&mut self, text: &str, done: u64, total: u64) {
        self.fill_bar(done, total);
        if self.text != text {
            self.show(text);
        }
    }

    fn fill_bar(&self, done: u64, total: u64) {
        self.line.set_length(total);
        self.line.set_position(done);
    }

    fn show(&mut self, text: &str) {
        text.clone_into(&mut self.text);
        if self.line.is_hidden() {
            return output::notice(text);
        }
        let template = if self.line.length().unwrap_or(0) == 0 { TEXT_TEMPLATE } else { BAR_TEMPLATE };
        self.line.set_style(ProgressStyle::with_template(template).expect("it names known fields"));
        self.line.set_message(text.to_owned());
        self.line.enable_steady_tick(TICK_PERIOD);
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.line.finish_and_clear();
    }
}

/// A byte counter that is shown only on a terminal. Updates are rate-limited.
#[derive(Debug)]
pub struct ByteProgress {
    progress: Option<ProgressLine>,
    shown_at: Option<Instant>,
}

impl ByteProgress {
    /// Creates the counter.
    pub fn start() -> Self {
        Self { progress: ProgressLine::on_terminal(), shown_at: None }
    }

    /// Updates the count. `doing` names the operation, and `left` is the remaining work in any unit.
    pub fn update(&mut self, doing: &str, bytes: u64, left: Option<u64>) {
        let Some(progress) = &mut self.progress else { return };
        if self.shown_at.is_none_or(|at| at.elapsed() >= TICK_PERIOD) {
            self.shown_at = Some(Instant::now());
            progress.update(&format!("{doing}: {}", HumanBytes(bytes)), left);
        }
    }
}
