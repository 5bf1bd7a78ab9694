//! The result of one run, and its timeline.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};

use serde::{Deserialize, Serialize};
use tracing::field::Field;
use tracing::{Event, Metadata, Subscriber, span};
use tracing_subscriber::filter::{LevelFilter, Targets};

use crate::coverage::{self, Goal};
use crate::os;

pub const RESULT_FILE: &str = "result.json";

/// Ends the run with a failure of the named check, unless the condition holds.
macro_rules! check {
    ($name:literal, $condition:expr, $($message:tt)*) => {
        if !$condition {
            fail!($name, $($message)*)
        }
    };
}

macro_rules! fail {
    ($name:literal, $($message:tt)*) => {
        $crate::report::finish(Some(format!("{}: {}", $name, format_args!($($message)*))))
    };
}

#[derive(Default, Serialize, Deserialize)]
pub struct RunResult {
    pub seconds: f64,
    pub trace_hash: u64,
    pub reached: BTreeMap<Goal, u64>,
    pub failure: Option<String>,
}

/// Makes a panic a failure, and prints the timeline if there is a filter.
pub fn start(log: Option<Targets>) {
    std::panic::set_hook(Box::new(|panic| fail!("panic", "{panic}")));
    if let Some(filter) = log {
        tracing::subscriber::set_global_default(Timeline(filter)).expect("there is no other subscriber");
    }
}

/// Saves the result and ends the process, without destructors: those of RocksDB would wait for the threads of dead nodes.
pub fn finish(failure: Option<String>) -> ! {
    let clock =
        os::is_simulated().then(|| os::with(|kernel| (kernel.now.as_secs_f64(), kernel.trace_hash())));
    let (seconds, trace_hash) = clock.unwrap_or_default();
    let result = RunResult { seconds, trace_hash, reached: coverage::counts(), failure };
    os::unsimulated(|| {
        if let Err(error) = std::fs::write(RESULT_FILE, serde_json::to_vec(&result).unwrap_or_default()) {
            eprintln!("cannot save the result: {error}");
        }
        holdfast_runtime::seeded_bugs::die();
    });
    std::process::abort()
}

/// Prints log events with the true time and their host. It uses no hash map, whose creation would change the order of others.
struct Timeline(Targets);

impl Subscriber for Timeline {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && self.0.would_enable(metadata.target(), metadata.level())
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.0.iter().map(|(_, level)| level).chain(self.0.default_level()).max()
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = if field.name() == "message" {
                write!(line, " {value:?}")
            } else {
                write!(line, " {field}={value:?}")
            };
        });
        let (now, host) = os::with(|kernel| (kernel.now, kernel.host()));
        let source = if host == os::CLIENTS { "==".to_owned() } else { os::host_name(host) };
        println!("{:9.3} {source}{}", now.as_secs_f64(), crate::cluster::with_node_names(line));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
