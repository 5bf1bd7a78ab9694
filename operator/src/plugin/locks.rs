//! `kubectl holdfast locks`: lists lock holders and waiters, with their durations.

use holdfast_api::client::ClientError;
use holdfast_api::duration;
use holdfast_api::holds::{LockStatus, LockStatusList};
use holdfast_api::locks::{HolderView, LockView, QUEUE_SHOWN_IN_LIST_MAX, QueuedView};
use holdfast_api::query::{ListQuery, ReadQuery};
use holdfast_api::terminal::table;

use crate::plugin::error::PluginError;
use crate::plugin::output::{self, OutputFormat};
use crate::plugin::target::KubeTarget;

/// Runs the command.
pub(super) async fn run(
    target: &KubeTarget,
    cluster: Option<&str>,
    namespace: &str,
    prefix: Option<String>,
    format: OutputFormat,
) -> Result<(), PluginError> {
    let cluster = target.cluster_name(cluster).await?;
    let members = target.connect(&cluster).await?;
    let failed =
        |error: ClientError| members.failed(&format!("list the locks of namespace {namespace}"), &error);
    let mut query = ListQuery { prefix, ..ListQuery::default() };
    let mut list = members.client.list_lock_statuses(namespace, &query).await.map_err(failed)?.value;
    while let Some(cursor) = list.next_cursor.take() {
        query.cursor = Some(cursor);
        let page = members.client.list_lock_statuses(namespace, &query).await.map_err(failed)?.value;
        list.items.extend(page.items);
        list.next_cursor = page.next_cursor;
    }
    // A list truncates long queues, so read those locks individually.
    for status in list.items.iter_mut().filter(|status| status.lock.queue.len() >= QUEUE_SHOWN_IN_LIST_MAX) {
        let whole = members.client.get_lock_status(namespace, &status.lock.name, &ReadQuery::default()).await;
        *status = whole.map_err(failed)?.value;
    }
    if format == OutputFormat::Table && list.items.iter().all(is_free) {
        output::note(&format!("no locks are held in namespace {namespace}"));
        return Ok(());
    }
    output::print_result(format, &list, text)
}

const fn is_free(LockStatus { lock, hold, .. }: &LockStatus) -> bool {
    hold.is_none() && lock.holders.is_empty() && lock.queue.is_empty()
}

/// Formats one row for each holder, then one for each waiter, and then a table of holds. Every row has the lock's name, for `grep`.
fn text(list: &LockStatusList) -> String {
    let rows = list.items.iter().flat_map(|LockStatus { lock, .. }| {
        let holders = lock.holders.iter().map(move |holder| held(lock, holder));
        holders.chain(lock.queue.iter().map(move |waiter| queued(lock, waiter)))
    });
    let holds = list.items.iter().filter_map(closed).collect();
    let tables: [(_, Vec<_>); 2] = [
        (["LOCK", "STATE", "CLIENT", "MODE", "TOKEN", "DURATION"], rows.collect()),
        (["LOCK", "CLOSED", "BY", "TOKEN", "UNTIL", "REASON"], holds),
    ];
    let shown = tables.iter().filter(|(_, rows)| !rows.is_empty());
    shown.map(|(head, rows)| table(head, rows)).collect::<Vec<_>>().join("\n")
}

fn closed(status: &LockStatus) -> Option<Vec<String>> {
    let hold = status.hold.clone()?;
    Some(vec![
        status.lock.name.clone(),
        hold.kind.to_string(),
        hold.by,
        hold.token.to_string(),
        hold.until,
        hold.reason.unwrap_or_else(|| "-".to_owned()),
    ])
}

fn held(lock: &LockView, holder: &HolderView) -> Vec<String> {
    let mode = match (holder.permits, lock.of) {
        (Some(permits), Some(of)) => format!("{permits} of {of} permits"),
        _ => holder.mode.to_string(),
    };
    vec![
        lock.name.clone(),
        "held".to_owned(),
        holder.known_as().to_owned(),
        mode,
        holder.fencing_token.to_string(),
        duration::brief(holder.held_ms),
    ]
}

fn queued(lock: &LockView, waiter: &QueuedView) -> Vec<String> {
    let mode = match waiter.permits {
        Some(permits) => format!("{permits} {}", waiter.mode),
        None => waiter.mode.to_string(),
    };
    vec![
        lock.name.clone(),
        format!("waiting #{}", waiter.position),
        waiter.label.as_ref().unwrap_or(&waiter.session).clone(),
        mode,
        "-".to_owned(),
        duration::brief(waiter.waiting_ms),
    ]
}

#[cfg(test)]
mod tests {
    use holdfast_api::holds::LockStatusList;
    use serde_json::json;

    use super::{is_free, text};

    #[test]
    fn each_holder_waiter_and_hold_has_a_row() {
        let list: LockStatusList = serde_json::from_value(json!({
            "revision": 90,
            "items": [
                {
                    "namespace": "default", "name": "jobs/nightly", "mode": "exclusive", "last_token": 41,
                    "holders": [{"claim": "a", "session": "s1", "label": "worker-7", "fencing_token": 41, "held_ms": 192_000}],
                    "queue": [
                        {"claim": "b", "session": "s2", "label": "worker-9", "position": 1, "waiting_ms": 62_000},
                        {"claim": "c", "session": "s3", "position": 2, "waiting_ms": 850},
                    ],
                },
                {
                    "namespace": "default", "name": "downloads", "mode": "permits", "permits": 2, "of": 4, "last_token": 40,
                    "holders": [{
                        "claim": "d", "session": "s4", "session_name": "fetcher", "mode": "permits", "permits": 2,
                        "fencing_token": 40, "held_ms": 5_000,
                    }],
                    "queue": [],
                },
                {"namespace": "default", "name": "old", "holders": [], "queue": [], "last_token": 3},
                {
                    "namespace": "default", "name": "db", "holders": [], "queue": [], "last_token": 0,
                    "hold": {
                        "kind": "maintenance", "token": 42, "by": "token:ops", "reason": "upgrade",
                        "remaining_ms": 5_000, "until": "2027-01-02T09:00:00Z",
                    },
                },
            ],
        }))
        .unwrap();
        assert!(is_free(&list.items[2]) && !is_free(&list.items[3]));
        assert_eq!(
            text(&list),
            "\
LOCK          STATE       CLIENT    MODE            TOKEN  DURATION
jobs/nightly  held        worker-7  exclusive       41     3m12s
jobs/nightly  waiting #1  worker-9  exclusive       -      1m2s
jobs/nightly  waiting #2  s3        exclusive       -      850ms
downloads     held        fetcher   2 of 4 permits  40     5s

LOCK  CLOSED            BY         TOKEN  UNTIL                 REASON
db    maintenance hold  token:ops  42     2027-01-02T09:00:00Z  upgrade
"
        );
    }
}
