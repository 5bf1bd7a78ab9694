//! Watches, which must deliver every change once and in order, or end with an error.

use holdfast_api::client::{WatchError, WatchItem};
use holdfast_api::query::{EventsQuery, Initial, WatchQuery};
use holdfast_api::watch::{Change, ChangeEvent, Progress};
use rand::random_bool;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Actor, NAMESPACE, check_list, random_prefix, recent_revision};
use crate::coverage::Goal;
use crate::expectation::Expectation::Prompt;
use crate::model::{KeyChanges, model};
use crate::os::{self, secs};
use crate::settings::{pick, random_ms};

/// The revision up to which a watch of a prefix is complete.
pub(super) struct Cursor {
    pub(super) prefix: &'static str,
    pub(super) revision: u64,
}

impl Cursor {
    pub(super) fn random() -> Self {
        Self { prefix: random_prefix(), revision: recent_revision() }
    }

    pub(super) fn advance(&mut self, revision: u64, delivered: &KeyChanges) {
        let expected = model().keys.changes(self.prefix, self.revision, revision);
        check!(
            "watch",
            *delivered == expected,
            "from revision {} to {revision}, got {:?} instead of {:?}",
            self.revision,
            delivered.keys(),
            expected.keys()
        );
        self.revision = self.revision.max(revision);
    }

    fn deliver(&mut self, ChangeEvent { revision, changes, .. }: ChangeEvent<Change>) {
        let value = |change: &Change| {
            if let Change::Put(item) = change { item.value.clone().map(Into::into) } else { None }
        };
        self.advance(
            revision,
            &changes.iter().map(|change| ((revision, change.key().to_owned()), value(change))).collect(),
        );
    }
}

fn check_end(error: &WatchError) {
    match error {
        WatchError::Compacted(_) => Goal::WatchCompacted.reach(),
        WatchError::Failed(error) if error.is_retryable() => {}
        error => fail!("watch", "a watch ended with {error:?}"),
    }
}

pub(super) async fn watch_prefix(actor: &Actor) -> Option<()> {
    let mut cursor = Cursor::random();
    let initial = random_bool(0.5).then_some(Initial::State);
    let from_revision = initial.is_none().then_some(cursor.revision + 1);
    let query = WatchQuery {
        prefix: vec![cursor.prefix.to_owned()],
        from_revision,
        initial,
        ..WatchQuery::default()
    };
    let mut watch = actor.client.watch_config(NAMESPACE, &query);
    let until = Instant::now() + random_ms(3_000..30_000);
    while let Ok(item) = timeout_at(until, watch.next()).await {
        match item.inspect_err(check_end).ok()? {
            WatchItem::State(state) => {
                cursor.revision = state.revision;
                check_list(cursor.prefix, state.revision, state.items);
            }
            WatchItem::Change(event) => cursor.deliver(event),
            WatchItem::Progress(progress) => cursor.advance(progress.revision, &KeyChanges::new()),
        }
    }
    let due = model().revision_at(os::now() - secs(2));
    check!(
        "liveness",
        due <= cursor.revision || !Prompt.has_held_for(secs(3)),
        "a watch stands at revision {}, not {due}",
        cursor.revision
    );
    Some(())
}

/// Resumes a stream on one node after another. Unlike the client library, it drops no duplicates.
pub(super) async fn watch_without_library(actor: &Actor) -> Option<()> {
    let mut cursor = Cursor::random();
    let mut last_id = None::<String>;
    let target = format!(
        "/v1/namespaces/{NAMESPACE}/watch?prefix={}&from_revision={}",
        cursor.prefix,
        cursor.revision + 1
    );
    loop {
        sleep(random_ms(0..pick(&[100, 3_000, 10_000]))).await;
        let mut request =
            actor.http.get(actor.cluster.url(actor.random_host()) + &target).timeout(random_ms(100..8_000));
        if let Some(id) = &last_id {
            request = request.header("Last-Event-ID", id);
        }
        let Ok(mut response) = request.send().await else { continue };
        match response.status().as_u16() {
            200 => Goal::WatchResumed.reach_if(last_id.is_some()),
            410 => return Some(()),
            429 | 503 | 504 => continue,
            status => {
                fail!("watch", "{target} after {last_id:?} returned {status}: {:?}", response.text().await)
            }
        }
        let mut text = String::new();
        while let Ok(Some(chunk)) = response.chunk().await {
            text += &String::from_utf8_lossy(&chunk);
            while let Some((event, rest)) = text.split_once("\n\n") {
                let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
                let data = field("data: ").unwrap_or_default();
                match field("event: ") {
                    Some("change") => cursor.deliver(serde_json::from_str(data).expect("a change")),
                    Some("progress") => cursor.advance(
                        serde_json::from_str::<Progress>(data).expect("progress").revision,
                        &KeyChanges::new(),
                    ),
                    _ => {}
                }
                last_id = field("id: ").map(str::to_owned).or(last_id);
                text = rest.to_owned();
            }
        }
    }
}

pub(super) async fn watch_lock(actor: &Actor) -> Option<()> {
    let lock = pick(&super::locks::LOCKS);
    let mut cursor = recent_revision();
    let mut watch = actor.client.watch_lock(
        NAMESPACE,
        lock,
        &EventsQuery { from_revision: Some(cursor + 1), ..EventsQuery::default() },
    );
    while random_bool(0.98) {
        let (revision, is_change) =
            match timeout(secs(60), watch.next()).await.ok()?.inspect_err(check_end).ok()? {
                WatchItem::Change(event) => (event.revision, true),
                WatchItem::Progress(progress) => (progress.revision, false),
                WatchItem::State(_) => {
                    fail!("watch", "a watch of {lock} sent a state that was not asked for")
                }
            };
        let expected = model().locks.next_change(lock, cursor).filter(|next| *next <= revision);
        check!(
            "watch",
            expected == is_change.then_some(revision),
            "a watch of {lock} went from {cursor} to {revision}, not {expected:?}"
        );
        cursor = cursor.max(revision);
    }
    Some(())
}
