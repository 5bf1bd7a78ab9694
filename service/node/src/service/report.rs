//! The access report: the requests that were denied, or in mode `permissive` would have been. Each node keeps its own in memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_auth::Authenticated;
use holdfast_core::access::{Policy, Requester};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::{AccessAdmin, Result, Revised, Service};

/// The rows that one node keeps.
const REPORT_ROWS_MAX: usize = 1_000;
/// The rows of one client, so that it cannot displace those of all others.
const REPORT_CLIENT_ROWS_MAX: usize = 50;
/// How long a member may take to return its rows.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The denials on all members.
#[derive(Debug)]
pub struct Report {
    /// The most recent first.
    pub rows: Vec<ReportRow>,
    /// The names of the members whose rows are missing.
    pub silent_members: Vec<String>,
    /// The current policy.
    pub policy: Arc<Policy>,
}

/// The denials of one client for one reason. A client is a subject, or an address that has none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportRow {
    /// The subject, or `anonymous`.
    pub subject: String,
    /// The missing right or the exceeded quota.
    pub reason: String,
    /// The address of the most recent request.
    pub address: Option<IpAddr>,
    /// The number of requests.
    pub count: u64,
    /// The time of the most recent request.
    pub last_unix_ms: u64,
}

type Client = (String, Option<IpAddr>);

/// Rows by client and reason.
#[derive(Default)]
struct ReportRows(BTreeMap<(Client, String), ReportRow>);

impl ReportRows {
    /// Adds a row, or merges it into the one with the same client and reason. Returns its client, if the row is new.
    fn merge(&mut self, row: ReportRow) -> Option<Client> {
        let is_anonymous = !row.subject.contains(':');
        let key = ((row.subject.clone(), row.address.filter(|_| is_anonymous)), row.reason.clone());
        let Some(known) = self.0.get_mut(&key) else {
            self.0.insert(key.clone(), row);
            return Some(key.0);
        };
        known.count += row.count;
        if known.last_unix_ms <= row.last_unix_ms {
            known.last_unix_ms = row.last_unix_ms;
            known.address = row.address;
        }
        None
    }

    /// Merges a row, and drops the oldest one that exceeds a limit.
    fn record(&mut self, row: ReportRow) {
        let Some(client) = self.merge(row) else { return };
        let of_client =
            self.0.range((client.clone(), String::new())..).take_while(|((of, _), _)| *of == client);
        let oldest = if of_client.clone().count() > REPORT_CLIENT_ROWS_MAX {
            of_client.min_by_key(|(_, row)| row.last_unix_ms)
        } else if self.0.len() > REPORT_ROWS_MAX {
            self.0.iter().min_by_key(|(_, row)| row.last_unix_ms)
        } else {
            None
        };
        if let Some(key) = oldest.map(|(key, _)| key.clone()) {
            self.0.remove(&key);
        }
    }
}

/// The denials on this node.
#[derive(Default)]
pub(crate) struct DenialLog(Mutex<ReportRows>);

impl DenialLog {
    pub(super) fn record(&self, caller: &Authenticated, reason: String) {
        let row = ReportRow {
            subject: caller.requester.to_string(),
            reason,
            address: caller.address.map(|address| address.ip()),
            count: 1,
            last_unix_ms: u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0),
        };
        self.0.lock().record(row);
    }

    fn rows(&self) -> Vec<ReportRow> {
        self.0.lock().0.values().cloned().collect()
    }
}

/// Returns the rows of one member.
#[derive(Serialize, Deserialize)]
pub(super) struct ListDenials;

impl Operation for ListDenials {
    type Output = Vec<ReportRow>;
    const NEEDS_LEADER: bool = false;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::ReadOnly, Lane::Admin)
    }

    async fn execute(&self, member: &Service, _: &Requester) -> Result<Vec<ReportRow>> {
        Ok(member.denials.rows())
    }
}

impl AccessAdmin<'_> {
    /// Gathers the denials of all members.
    ///
    /// # Errors
    /// The policy cannot be read. A member that does not respond is named in the report instead.
    pub async fn report(self) -> Result<Revised<Report>> {
        let Revised { value: policy, revision } = self.read_policy("report", false).await?;
        let service = self.service;
        let status = self.service.raft.status();
        let responses = status.membership.members.iter().map(|(node, member)| async move {
            if *node == service.node_id {
                return Ok(service.denials.rows());
            }
            let response =
                tokio::time::timeout(REPORT_TIMEOUT, service.call_member(*node, &ListDenials)).await;
            response.ok().and_then(Result::ok).ok_or_else(|| member.name.clone())
        });
        let mut merged = ReportRows::default();
        let mut silent_members = Vec::new();
        for response in join_all(responses).await {
            match response {
                Ok(rows) => rows.into_iter().for_each(|row| drop(merged.merge(row))),
                Err(name) => silent_members.push(name),
            }
        }
        let mut rows: Vec<_> = merged.0.into_values().collect();
        rows.sort_by_key(|row| Reverse(row.last_unix_ms));
        Ok(Revised { value: Report { rows, silent_members, policy }, revision })
    }
}

#[cfg(test)]
mod tests {
    use super::{REPORT_CLIENT_ROWS_MAX, REPORT_ROWS_MAX, ReportRow, ReportRows};

    fn row(subject: &str, host: u8, reason: &str, last_unix_ms: u64) -> ReportRow {
        let address = Some([127, 0, 0, host].into());
        ReportRow { subject: subject.to_owned(), reason: reason.to_owned(), address, count: 1, last_unix_ms }
    }

    #[test]
    fn a_subject_has_one_row_for_all_addresses_and_anonymous_clients_have_one_each() {
        let mut rows = ReportRows::default();
        for subject in ["anonymous", "token:a"] {
            rows.record(row(subject, 2, "r", 20));
            rows.record(row(subject, 1, "r", 10));
        }
        let merged = ReportRow { count: 2, ..row("token:a", 2, "r", 20) };
        let expected = [row("anonymous", 1, "r", 10), row("anonymous", 2, "r", 20), merged];
        assert_eq!(rows.0.into_values().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn one_client_displaces_only_its_own_rows_and_many_displace_the_oldest() {
        let mut rows = ReportRows::default();
        let has_quiet = |rows: &ReportRows| rows.0.values().any(|row| row.subject == "token:quiet");
        rows.record(row("token:quiet", 1, "r", 0));
        (1..2_000).for_each(|at| rows.record(row("token:noisy", 1, &at.to_string(), at)));
        assert!(has_quiet(&rows));
        assert_eq!(rows.0.len(), REPORT_CLIENT_ROWS_MAX + 1);
        (2_000..3_000).for_each(|at| rows.record(row(&format!("token:{at}"), 1, "r", at)));
        assert!(!has_quiet(&rows));
        assert_eq!(rows.0.len(), REPORT_ROWS_MAX);
    }
}
