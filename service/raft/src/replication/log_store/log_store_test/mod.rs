//! openraft's own suite, and what it does not cover: durability, group commit, streams and reopening.

mod suite;

use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use futures_util::{FutureExt, StreamExt};
use holdfast_core::{LogTime, NodeId};
use holdfast_storage::log_db::LogDb;
use openraft::RaftLogReader;
use openraft::alias::OneshotReceiverOf;
use openraft::storage::{IOFlushed, LeaderBoundedStreamError, LogState, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use tempfile::TempDir;
use tokio::sync::Mutex;

use super::{LogStore, READ_BYTES_MAX};
use crate::types::{Entry, LeaderId, LogId, Payload, ProposalBytes, TypeConfig, Vote};

struct Fixture {
    dir: TempDir,
    store: LogStore,
}

fn fixture() -> Fixture {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("log");
    LogDb::create(&path).unwrap();
    Fixture { store: LogStore::open(&path, &Default::default()).unwrap(), dir }
}

fn leader(term: u64) -> LeaderId {
    LeaderId { term, node_id: NodeId::new(1).unwrap() }
}

fn leading(term: u64) -> Vote {
    Vote { leader_id: leader(term), committed: true }
}

fn entry(term: u64, index: u64, payload: Vec<u8>) -> Entry {
    Entry { log_id: LogId::new(leader(term), index), payload: Payload::Normal(ProposalBytes(payload.into())) }
}

fn flushed() -> (IOFlushed<TypeConfig>, OneshotReceiverOf<TypeConfig, io::Result<()>>) {
    let (sender, receiver) = TypeConfig::oneshot();
    (IOFlushed::signal(sender), receiver)
}

async fn append(store: &mut LogStore, entries: Vec<Entry>) {
    let (callback, done) = flushed();
    store.append(entries, callback).await.unwrap();
    done.await.unwrap().unwrap();
}

/// Keeps the sync thread busy until the returned sender is used or dropped.
async fn hold_sync_thread(store: &LogStore) -> std::sync::mpsc::Sender<()> {
    let (release, released) = std::sync::mpsc::channel();
    let (held, holding) = tokio::sync::oneshot::channel();
    let hold = move |_| {
        held.send(()).unwrap();
        released.recv().unwrap();
    };
    store.db.sync(Box::new(hold));
    holding.await.unwrap();
    release
}

fn crashed(fixture: &Fixture) -> (PathBuf, LogStore) {
    let copy = fixture.dir.path().join("crashed");
    copy_dir(fixture.store.db.path(), &copy);
    let store = LogStore::open(&copy, &Default::default()).unwrap();
    (copy, store)
}

#[tokio::test]
async fn the_clock_runs_from_the_last_proposal_after_a_restart() {
    let mut fixture = fixture();
    // The format, the level and the time of a proposal.
    let proposal_at = |index, time_ms| entry(1, index, vec![1, 1, time_ms]);
    let blank = |term, index| Entry { log_id: LogId::new(leader(term), index), payload: Payload::Blank };
    append(&mut fixture.store, vec![proposal_at(0, 50), proposal_at(1, 100), blank(2, 2)]).await;

    let began = Instant::now();
    let (_, mut restarted) = crashed(&fixture);
    append(&mut restarted, vec![blank(3, 3)]).await;
    let reading = restarted.clock.lock().reading();
    let latest = LogTime::from_ms(100).after_ms(u64::try_from(began.elapsed().as_millis()).unwrap());
    assert!((LogTime::from_ms(100)..=latest).contains(&reading), "{reading:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_concurrent_appenders_share_few_syncs() {
    const APPENDERS: u64 = 64;
    const ROUNDS: u64 = 10;

    let fixture = fixture();
    let next = Arc::new(Mutex::new((fixture.store.clone(), 0)));
    for _ in 0..ROUNDS {
        let held = hold_sync_thread(&fixture.store).await;
        let mut appenders = Vec::new();
        let (appended, mut all_appended) = tokio::sync::mpsc::channel::<()>(1);
        for _ in 0..APPENDERS {
            let next = Arc::clone(&next);
            let appended = appended.clone();
            appenders.push(tokio::spawn(async move {
                let (callback, done) = flushed();
                let mut guard = next.lock().await;
                let (store, index) = &mut *guard;
                store.append([entry(1, *index, vec![1; 100])], callback).await.unwrap();
                *index += 1;
                drop(guard);
                drop(appended);
                done.await.unwrap().unwrap();
            }));
        }
        drop(appended);
        assert_eq!(all_appended.recv().await, None);
        held.send(()).unwrap();
        for appender in appenders {
            appender.await.unwrap();
        }
    }
    let stats = fixture.store.stats();
    assert_eq!(stats.appends(), APPENDERS * ROUNDS);
    let per_sync = stats.appends() / stats.syncs();
    assert!(per_sync >= 10, "{per_sync} appends per sync");
    assert_eq!(*fixture.store.flushed().borrow(), Some(APPENDERS * ROUNDS - 1));
}

#[tokio::test]
async fn acknowledged_appends_and_votes_survive_a_crash() {
    let mut fixture = fixture();
    append(&mut fixture.store, vec![entry(1, 0, b"synced".to_vec())]).await;
    fixture.store.save_vote(&leading(3)).await.unwrap();
    let held = hold_sync_thread(&fixture.store).await;
    let (callback, done) = flushed();
    fixture.store.append([entry(1, 1, b"unsynced".to_vec())], callback).await.unwrap();
    assert_eq!(fixture.store.try_get_log_entries(0..9).await.unwrap().len(), 2, "readable at once");

    let (_copy, mut crashed) = crashed(&fixture);
    assert_eq!(crashed.try_get_log_entries(..).await.unwrap(), [entry(1, 0, b"synced".to_vec())]);
    assert_eq!(crashed.read_vote().await.unwrap(), Some(leading(3)));
    held.send(()).unwrap();
    done.await.unwrap().unwrap();
}

#[tokio::test]
async fn saving_a_vote_waits_for_the_sync() {
    let mut fixture = fixture();
    let held = hold_sync_thread(&fixture.store).await;
    let mut saving_store = fixture.store.clone();
    let vote = leading(7);
    let mut saving = Box::pin(saving_store.save_vote(&vote));
    assert!((&mut saving).now_or_never().is_none());
    let (copy, mut crashed) = crashed(&fixture);
    assert_eq!(crashed.read_vote().await.unwrap(), None);
    drop(crashed);
    std::fs::remove_dir_all(copy).unwrap();
    held.send(()).unwrap();
    saving.await.unwrap();
    let (_copy, mut crashed) = self::crashed(&fixture);
    assert_eq!(crashed.read_vote().await.unwrap(), Some(leading(7)));
    assert_eq!(fixture.store.read_vote().await.unwrap(), Some(leading(7)));
}

#[tokio::test]
async fn waiting_for_a_sync_makes_a_truncation_durable() {
    let mut fixture = fixture();
    append(&mut fixture.store, (0..3).map(|index| entry(1, index, vec![])).collect()).await;
    fixture.store.truncate_after(Some(LogId::new(leader(1), 0))).await.unwrap();
    assert_eq!(*fixture.store.flushed().borrow(), Some(0));
    fixture.store.wait_synced().await.unwrap();
    let (_copy, mut crashed) = crashed(&fixture);
    assert_eq!(crashed.try_get_log_entries(..).await.unwrap(), [entry(1, 0, vec![])]);
}

#[tokio::test]
async fn saved_state_survives_a_restart() {
    let Fixture { dir, mut store } = fixture();
    append(&mut store, (0..5).map(|index| entry(2, index, vec![9])).collect()).await;
    let log_id = |index| LogId::new(leader(2), index);
    store.save_committed(None).await.unwrap();
    store.save_committed(Some(log_id(3))).await.unwrap();
    store.purge(log_id(1)).await.unwrap();
    store.save_vote(&leading(2)).await.unwrap();
    drop(store);
    let mut store = LogStore::open(&dir.path().join("log"), &Default::default()).unwrap();
    let state = LogState { last_purged_log_id: Some(log_id(1)), last_log_id: Some(log_id(4)) };
    assert_eq!(store.get_log_state().await.unwrap(), state);
    assert_eq!(store.read_committed().await.unwrap(), Some(log_id(3)));
    assert_eq!(store.read_vote().await.unwrap(), Some(leading(2)));
    assert_eq!(*store.flushed().borrow(), Some(4), "what was recovered is durable");
    assert_eq!(store.try_get_log_entries(..).await.unwrap().len(), 3);
}

#[tokio::test]
async fn an_append_with_an_index_gap_is_rejected() {
    let mut fixture = fixture();
    let (callback, done) = flushed();
    let entries = [entry(1, 0, vec![]), entry(1, 2, vec![])];
    let error = fixture.store.append(entries, callback).await.unwrap_err();
    assert!(error.to_string().ends_with("cannot append log entry 2: the next index is 1"), "{error}");
    assert!(done.await.unwrap().is_err());
    assert_eq!(fixture.store.try_get_log_entries(..).await.unwrap(), []);
}

#[tokio::test]
async fn streams_read_a_long_log_in_bounded_pieces() {
    let mut fixture = fixture();
    let entries: Vec<_> = (0..5).map(|index| entry(1, index, vec![1; READ_BYTES_MAX / 2])).collect();
    append(&mut fixture.store, entries.clone()).await;
    fixture.store.save_vote(&leading(1)).await.unwrap();
    assert_eq!(fixture.store.limited_get_log_entries(0, 5).await.unwrap(), entries[..2]);
    let all = fixture.store.entries_stream(0..9).await.map(Result::unwrap).collect::<Vec<_>>().await;
    assert_eq!(all, entries);
    let some = fixture.store.leader_bounded_stream(leader(1), 1..=3).await.map(Result::unwrap);
    assert_eq!(some.collect::<Vec<_>>().await, entries[1..4]);
}

#[tokio::test]
async fn a_leader_bounded_stream_ends_when_the_leader_changes() {
    let mut fixture = fixture();
    let entries: Vec<_> = (0..4).map(|index| entry(1, index, vec![1; READ_BYTES_MAX])).collect();
    append(&mut fixture.store, entries.clone()).await;
    let mut none = Box::pin(fixture.store.leader_bounded_stream(leader(1), 0..4).await);
    assert!(
        matches!(none.next().await, Some(Err(LeaderBoundedStreamError::LeaderChanged(_)))),
        "no vote at all"
    );
    assert!(none.next().await.is_none());
    drop(none);

    fixture.store.save_vote(&leading(1)).await.unwrap();
    let mut store = fixture.store.clone();
    let mut stream = Box::pin(store.leader_bounded_stream(leader(1), 0..4).await);
    assert_eq!(stream.next().await.unwrap().unwrap(), entries[0]);
    fixture.store.save_vote(&leading(2)).await.unwrap();
    assert!(matches!(stream.next().await, Some(Err(LeaderBoundedStreamError::LeaderChanged(_)))));
    assert!(stream.next().await.is_none());
}

#[test]
fn log_store_futures_are_send() {
    fn check<T: Send>(_: impl Future<Output = T> + Send) {}
    let Fixture { dir: _dir, mut store } = fixture();
    check(store.wait_synced());
    check(store.save_vote(&leading(1)));
}

/// Copies a directory recursively. The copy of an open database lacks its in-memory buffers, as after a crash.
fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
