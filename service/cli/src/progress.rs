//! How far something is that takes long: on standard error, in one line that changes on a terminal, and in one line for
//! each change elsewhere.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};

use crate::output;

/// How often the line moves, so that people see that the program lives.
const TICK_PERIOD: Duration = Duration::from_millis(120);
/// A line of words.
const TEXT_TEMPLATE: &str = "{spinner} {msg}";
/// A line of words after a bar.
const BAR_TEMPLATE: &str = "{spinner} [{bar:30}] {msg}";

/// Something that goes on. Dropping it takes its line off the terminal.
#[derive(Debug)]
pub struct Progress {
    line: ProgressBar,
    text: String,
    /// The most that was ever left to do; the bar is full when nothing is.
    total: u64,
}

impl Progress {
    /// Begins; nothing is shown before the first word.
    pub fn start() -> Self {
        Self { line: ProgressBar::new_spinner(), text: String::new(), total: 0 }
    }

    /// Begins, if people look: in a script's output it would be noise.
    pub(crate) fn on_terminal() -> Option<Self> {
        std::io::stderr().is_terminal().then(Self::start)
    }

    /// Says how far it is, with a bar if it is known how much is left to do. The same again changes nothing.
    pub fn tell(&mut self, text: &str, left: Option<u64>) {
        if self.text == text {
            return;
        }
        if let Some(left) = left {
            self.total = self.total.max(left);
            self.fill_bar(self.total - left, self.total);
        }
        self.show(text);
    }

    /// The same when all is known that there is to do. The bar moves on while the words stay the same.
    pub(crate) fn tell_share(&mut self, text: &str, done: u64, total: u64) {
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
            return output::complaint(text);
        }
        let template = if self.line.length().unwrap_or(0) == 0 { TEXT_TEMPLATE } else { BAR_TEMPLATE };
        self.line.set_style(ProgressStyle::with_template(template).expect("it names known fields"));
        self.line.set_message(text.to_owned());
        self.line.enable_steady_tick(TICK_PERIOD);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.line.finish_and_clear();
    }
}

/// How many bytes have passed, for people only. It is told much more often than it shows.
#[derive(Debug)]
pub struct BytesPassed {
    progress: Option<Progress>,
    shown_at: Option<Instant>,
}

impl BytesPassed {
    /// Begins.
    pub fn start() -> Self {
        Self { progress: Progress::on_terminal(), shown_at: None }
    }

    /// So many bytes have passed; `doing` says of what, and `left` how much there is still to do, in any unit.
    pub fn tell(&mut self, doing: &str, bytes: u64, left: Option<u64>) {
        let Some(progress) = &mut self.progress else { return };
        if self.shown_at.is_none_or(|at| TICK_PERIOD <= at.elapsed()) {
            self.shown_at = Some(Instant::now());
            progress.tell(&format!("{doing}: {}", HumanBytes(bytes)), left);
        }
    }
}
