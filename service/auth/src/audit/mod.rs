//! The audit log: one JSON line for each event, written by the node that received the request.
//!
//! A line names the caller, the action and the resource, and never has a value or a credential. A blocked output stops only
//! administrative actions; other lines are dropped and counted.

mod config_releases;
mod key_change;
mod output;
mod policy_change;
mod queue;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_core::Revision;
use holdfast_core::access::Actor;
use holdfast_error::ServiceError;
use holdfast_runtime::exit::{ExitReason, Fatal};
use jiff::Timestamp;
use prometheus_client::metrics::counter::Counter;
use serde::Serialize;

use self::output::Output;
pub use self::policy_change::PolicyChange;
use self::queue::Queue;
pub use crate::AuditLevel;
use crate::{AccessConfig, Authenticated};

/// The longest resource or reason in a line. The rest is cut off.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// A request, as the audit log describes it.
#[derive(Clone, Copy)]
pub struct Event<'a> {
    /// The client.
    pub caller: &'a Authenticated,
    pub request_id: Option<&'a str>,
    /// The operation, such as `put-key`.
    pub action: &'a str,
    /// The names of what it touches. It is formatted only if the event is logged.
    pub resource: &'a (dyn fmt::Display + Sync),
}

/// The outcome of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// It succeeded, at this revision if it has one.
    Ok(Option<Revision>),
    /// It failed and changed nothing.
    Failed,
    /// It may or may not have been applied.
    Unknown,
    /// It was denied for this reason.
    Denied(&'a str),
    /// It goes ahead in permissive mode, but would be denied for this reason.
    WouldDeny(&'a str),
}

/// The metrics of the audit log.
#[derive(Debug, Default)]
pub struct AuditCounters {
    pub dropped: Counter,
}

/// The audit log of one node.
pub struct Audit {
    /// `None` if the node has no audit log.
    level: Option<AuditLevel>,
    node: String,
    queue: Arc<Queue>,
    counters: Arc<AuditCounters>,
}

impl Audit {
    /// Opens the output and starts the thread that writes to it, if the node has an audit log.
    pub fn start(node: &str, config: &AccessConfig) -> Result<Self, Fatal> {
        let counters = Arc::<AuditCounters>::default();
        let queue = Arc::new(Queue::new(Arc::clone(&counters)));
        let level = config.audit_level;
        let path = config.audit_file.as_deref();
        if level.is_some() {
            let output = Output::open(path).map_err(|error| {
                let path = path.unwrap_or_else(|| "".as_ref()).display();
                Fatal::new(
                    ExitReason::Usage,
                    format!("--audit-file {path}: cannot open it for writing: {error}"),
                )
            })?;
            let queue = Arc::clone(&queue);
            std::thread::Builder::new()
                .name("audit".to_owned())
                .spawn(move || queue.write_to(output))
                .map_err(|error| {
                    Fatal::new(ExitReason::ConsensusStopped, format!("cannot start the audit log: {error}"))
                })?;
        }
        Ok(Self { level, node: node.to_owned(), queue, counters })
    }

    /// Returns whether events of this class are logged.
    pub fn logs(&self, class: AuditLevel) -> bool {
        Some(class) <= self.level
    }

    /// Logs an authorized administrative action before it is done, and waits until the line is written.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if the line cannot be written. The admin token goes ahead regardless, because it may be
    /// needed to repair the cluster.
    pub async fn begin(&self, event: &Event<'_>) -> Result<(), ServiceError> {
        self.begin_change(event, None).await
    }

    /// Like [`Self::begin`], with the records if the action changes the policy.
    pub async fn begin_change(
        &self,
        event: &Event<'_>,
        change: Option<&PolicyChange>,
    ) -> Result<(), ServiceError> {
        if self.level.is_none() {
            return Ok(());
        }
        let is_written = self.queue.push_admin(&self.entry(event, change, "started")).await;
        if is_written || event.caller.requester.actor == Actor::AdminToken {
            return Ok(());
        }
        // The first line may still be written later.
        self.record(AuditLevel::Admin, event, Outcome::Failed);
        Err(ServiceError::Overloaded(
            "this node cannot write its audit log, so administrative actions need the admin token; nothing was \
             changed"
                .to_owned(),
        ))
    }

    /// Logs the outcome of a request without waiting. Denials are logged whatever their class.
    pub fn record(&self, class: AuditLevel, event: &Event<'_>, outcome: Outcome<'_>) {
        self.record_change(class, event, None, outcome);
    }

    /// Like [`Self::record`], with the records if the request changes the policy.
    pub fn record_change(
        &self,
        class: AuditLevel,
        event: &Event<'_>,
        change: Option<&PolicyChange>,
        outcome: Outcome<'_>,
    ) {
        let (outcome, revision, reason) = match outcome {
            Outcome::Ok(revision) => ("ok", revision.map(Revision::as_u64), None),
            Outcome::Failed => ("failed", None, None),
            Outcome::Unknown => ("unknown", None, None),
            Outcome::Denied(reason) => ("denied", None, Some(reason)),
            Outcome::WouldDeny(reason) => ("would-deny", None, Some(reason)),
        };
        if !self.logs(if reason.is_some() { AuditLevel::Admin } else { class }) {
            return;
        }
        let entry = Entry { revision, reason: reason.map(shorten), ..self.entry(event, change, outcome) };
        if reason.is_some() {
            let caller = match (&event.caller.requester.actor, entry.address) {
                (Actor::Anonymous, Some(address)) => format!("{outcome} {}", address.ip()),
                _ => format!("{outcome} {}", entry.subject),
            };
            self.queue.push_denial(caller, entry);
        } else if class == AuditLevel::Admin {
            drop(self.queue.push_admin(&entry));
        } else {
            self.queue.push(&entry);
        }
    }

    /// Waits a short time for the lines that are queued. Nothing is written afterwards.
    pub async fn flush(&self) {
        if self.level.is_some() {
            self.queue.close().await;
        }
    }

    pub fn counters(&self) -> Arc<AuditCounters> {
        Arc::clone(&self.counters)
    }

    fn entry(&self, event: &Event<'_>, change: Option<&PolicyChange>, outcome: &'static str) -> Entry {
        Entry {
            time: format!("{:.3}", Timestamp::now()),
            node: self.node.clone(),
            request_id: event.request_id.map(str::to_owned),
            subject: event.caller.requester.to_string(),
            pod: event.caller.pod.clone(),
            address: event.caller.address,
            action: event.action.to_owned(),
            resource: shorten(event.resource),
            change: change.cloned(),
            outcome,
            ..Entry::default()
        }
    }
}

fn shorten(text: impl fmt::Display) -> String {
    let mut text = text.to_string();
    if text.len() > TEXT_BYTES_MAX {
        text.truncate((0..=TEXT_BYTES_MAX).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0));
        text.push_str("...");
    }
    text
}

/// One line.
#[derive(Debug, Default, Serialize)]
struct Entry {
    time: String,
    node: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_id: Option<String>,
    subject: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pod: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<SocketAddr>,
    action: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    resource: String,
    #[serde(flatten)]
    change: Option<PolicyChange>,
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<String>,
    outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The number of denials that the line stands for. Its other fields are those of the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
}

impl Entry {
    fn to_line(&self) -> String {
        serde_json::to_string(self).expect("strings and numbers can be serialized") + "\n"
    }
}
