//! Tests the notices of a single node: every revision has one, and none is large.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use holdfast_core::domain::{Change, Command, EtcdCommand, EtcdOp, EtcdPut, EtcdTxn, LEVEL, Settings};
use holdfast_core::testing::{COMMAND_KINDS, command_kind, history_with_every_command};
use holdfast_core::{ConfigKey, Member, NamespaceName, Revision};
use holdfast_peer::{PeerIdentity, PeerPool};
use holdfast_storage::data_dir::{DataDir, ExpectedIdentity};
use tempfile::TempDir;

use super::APPLY_BYTES_MAX;
use crate::{Notice, RaftConfig, StartedRaft, start};

/// Starts a cluster of one node, and waits until it leads.
pub(crate) async fn single_node(dir: &TempDir) -> StartedRaft {
    let data = Arc::new(DataDir::open(dir.path(), "n", &ExpectedIdentity::default()).unwrap());
    let node = data.identity().node_id;
    let pool =
        PeerPool::new(PeerIdentity { tls: None, node, software: String::new(), keys: None }, Arc::default());
    let config = RaftConfig {
        heartbeat_ms: 100,
        election_ms_min: 400,
        election_ms_max: 800,
        snapshot_entries: 1_000,
        snapshot_bytes: 64 << 20,
        keep_entries: 1_000,
    };
    let started = start(data, &config, pool, Arc::default()).await.unwrap();
    started.handle.initialize(Member::default()).await.unwrap();
    let mut status = started.handle.watch_status();
    let leads = status.wait_for(|now| now.leading.is_some() && now.membership.is_settled());
    drop(tokio::time::timeout(Duration::from_secs(30), leads).await.unwrap().unwrap());
    started
}

#[tokio::test]
async fn every_command_notifies_of_its_revision_without_a_later_entry() {
    let dir = TempDir::new().unwrap();
    let StartedRaft { handle, mut notices, .. } = single_node(&dir).await;
    let mut notified = Revision::ZERO;
    let mut kinds = BTreeSet::new();
    let mut without_events = 0;
    // One history can lack a rare kind.
    for (_, proposal) in (1..=3).flat_map(|seed| history_with_every_command(seed, 2_400)) {
        if matches!(proposal.command, Command::Found { .. }) && kinds.len() == COMMAND_KINDS.len() {
            break;
        }
        let kind = command_kind(&proposal.command);
        // The history can record a standby, whose call a bare handle would wait for.
        handle.note_takeover();
        let applied = match handle.propose(proposal.command, None).await {
            // While the history has the cluster retired, such a command does not enter the log.
            Err(crate::ProposeError::Retired) => continue,
            applied => applied.unwrap(),
        };
        without_events += usize::from(notified < applied.revision && applied.events.is_empty());
        while let Ok(Notice::Applied { revision, .. }) = notices.try_recv() {
            notified = revision;
        }
        assert_eq!(notified, applied.revision, "{kind}");
        kinds.insert(kind);
        handle.raise_level(LEVEL).await.unwrap();
    }
    assert!(COMMAND_KINDS.iter().all(|kind| kinds.contains(kind)) && without_events > 0);
    handle.shutdown().await;
}

#[tokio::test]
async fn small_entries_that_copy_large_values_are_not_applied_in_one_batch() {
    const VALUE_BYTES: usize = 1 << 20;
    const COPIES: usize = 24;
    let dir = TempDir::new().unwrap();
    let StartedRaft { handle, mut notices, .. } = single_node(&dir).await;
    let put = |value| {
        let put = EtcdPut { key: ConfigKey::new("key").unwrap(), value, lease: Some(0), prev_kv: false };
        let namespace = NamespaceName::default_namespace();
        let txn = EtcdTxn::of(EtcdOp::Put(put));
        handle.propose(Command::Etcd(EtcdCommand::Txn { namespace, txn }), None)
    };
    let writes = async {
        let found =
            Command::Found { cluster_id: "c".to_owned(), history_id: 1, settings: Settings::default() };
        handle.found(found, holdfast_core::domain::FLOOR).await.unwrap();
        put(Some(Bytes::from(vec![7; VALUE_BYTES]))).await.unwrap().outcome.unwrap();
        for applied in join_all((0..COPIES).map(|_| put(None))).await {
            applied.unwrap().outcome.unwrap();
        }
    };
    let batches = async {
        let mut puts = 0;
        while puts <= COPIES {
            let Some(Notice::Applied { events, .. }) = notices.recv().await else { panic!("no notice") };
            let batch =
                events.iter().filter(|event| matches!(event.change, Change::ConfigPut { .. })).count();
            assert!(batch * VALUE_BYTES <= APPLY_BYTES_MAX, "{batch} values in one batch");
            puts += batch;
        }
    };
    tokio::join!(writes, batches);
    handle.shutdown().await;
}
