//! The administrator replaces a cluster without a handover: rightly, by mistake, and while the old one is only cut off.

use std::io::{Cursor, Read};
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use holdfast_api::operating::{OperatingChange, OperatingRequest};
use holdfast_api::query::{ReadQuery, SnapshotQuery};
use holdfast_api::succession::SwitchCheck;
use holdfast_core::domain::RestoreKind;
use holdfast_core::{NamespaceName, Revision};
use holdfast_restore::{RestoreEncryption, RestoreError, RestoreRequest, Survivor, restore};
use holdfast_storage::data_dir::Occupant;
use rand::{random_bool, random_range};
use tokio::time::sleep;

use super::{Active, Regions, switch_request};
use crate::os::{self, CLIENTS, HostId, secs};
use crate::scenario::faults::{Fault, FaultKind};
use crate::scenario::liveness::eventually;
use crate::settings::{pick, random_ms};
use crate::workloads::{NAMESPACE, unique_id};

/// A host that belongs to no cluster.
const DRILL: HostId = 9;
/// Longer than the leases of the applications.
const LEASES_END: Duration = secs(30);

/// The data from which a command makes a cluster.
#[derive(Clone)]
enum Source {
    Backup(Arc<[u8]>),
    Copy(Arc<[u8]>),
    Survivor,
}

impl Regions {
    pub(super) async fn replace(&self, old: &Active, standbys: [HostId; 2]) {
        let backup = self.back_up(old).await;
        let source = pick(&[Source::Backup(Arc::clone(&backup)), Source::Survivor]);
        if old.hosts.len() >= 3 {
            self.check_refused(pick(&old.hosts), source.clone(), "beside the other members").await;
        }
        self.drill(old, backup).await;
        match random_range(0..4) {
            0 => {
                self.switch_calmly(standbys).await;
                self.check_refused(pick(&old.hosts), source, "beside the successor").await;
            }
            1 => self.switch_behind_partition(old, standbys).await,
            _ => self.restore_after_disaster(old, source).await,
        }
    }

    async fn back_up(&self, active: &Active) -> Arc<[u8]> {
        eventually("a backup", secs(60), async || {
            let mut backup = self.admin(&active.hosts).back_up(&SnapshotQuery::default()).await?.value;
            let mut bytes = Vec::new();
            while let Some(chunk) = backup.chunk().await? {
                bytes.extend(chunk);
            }
            Ok(bytes.into())
        })
        .await
    }

    /// Runs `restore` or `recover` with its defaults, on a host whose node is held down.
    async fn run(&self, host: HostId, source: Source) -> Result<(), RestoreError> {
        tracing::info!("RESTORE on n{host}");
        let command = move |data_dir: &std::path::Path| {
            let request = RestoreRequest {
                data_dir,
                replace: !matches!(source, Source::Copy(_)),
                revision_min: Revision::ZERO,
                is_move: false,
                name: None,
                etcd_namespace: NamespaceName::default_namespace(),
                encryption: RestoreEncryption::Unspecified,
                old_keys: Default::default(),
                kind: match source {
                    Source::Backup(_) => RestoreKind::Backup,
                    Source::Copy(_) => RestoreKind::Copy,
                    Source::Survivor => RestoreKind::Recovery,
                },
                quiet: None,
                ignore: Vec::new(),
                gives_up_successor: false,
            };
            if let Source::Backup(bytes) | Source::Copy(bytes) = &source {
                let open = || Ok(Box::new(Cursor::new(Arc::clone(bytes))) as Box<dyn Read>);
                return restore(&open, &request, |_, _| ()).map(drop);
            }
            let Some(Occupant::Node(node)) = Occupant::of(data_dir)? else { panic!("a member has data") };
            Survivor::open(&request, &node).expect("intact data").rebuild(&request).map(drop)
        };
        self.cluster.run_offline(host, command).await
    }

    async fn check_refused(&self, host: HostId, source: Source, place: &str) {
        let _stopped = Fault::begin(self.cluster, FaultKind::Kill, vec![host]);
        let result = self.run(host, source).await;
        check!(
            "succession",
            matches!(result, Err(RestoreError::Objection(_))),
            "a restore {place} gave {result:?}"
        );
    }

    /// A client that has used a copy can still use its source.
    async fn drill(&self, source: &Active, backup: Arc<[u8]>) {
        self.run(DRILL, Source::Copy(backup)).await.expect("nothing refuses a copy");
        self.cluster.start_node(DRILL);
        let replaced = eventually("the copy's start", secs(30), async || {
            Ok(self.admin(&[DRILL]).succession().await?.value.predecessors)
        });
        let replaced = replaced.await;
        check!("succession", replaced.is_empty(), "a copy has replaced {replaced:?}");
        check!("succession", self.active().await.id == source.id, "a copy has ended its source");
        // Nothing restarts it.
        os::with(|kernel| {
            kernel.kill(self.cluster.node(DRILL).id);
            kernel.wipe(DRILL);
        });
    }

    /// Takes a lock for a script, which never renews it. Returns the end of its lease.
    async fn take_long_lease(&self, old: &Active, ttl: Duration) -> Duration {
        eventually("a long lease", secs(60), async || {
            let sent = os::now();
            let session = crate::workloads::request(serde_json::json!({ "ttl_ms": ttl.as_millis() }));
            self.admin(&old.hosts).put_session(&unique_id("script"), &session).await?;
            Ok(sent + ttl)
        })
        .await
    }

    fn cut_off(&self, hosts: &[HostId]) -> Fault {
        let others = self.hosts.iter().copied().filter(|host| !hosts.contains(host)).chain([CLIENTS]);
        let pairs =
            others.flat_map(|other| hosts.iter().flat_map(move |host| [(*host, other), (other, *host)]));
        Fault::cut(self.cluster, &Vec::from_iter(pairs))
    }

    /// All members but one are lost or cut off. They return during the quiet period.
    async fn restore_after_disaster(&self, old: &Active, source: Source) {
        let lease_end = self.take_long_lease(old, secs(pick(&[45, 600]))).await;
        // The survivor gets the lease.
        sleep(secs(2)).await;
        let host = pick(&old.hosts);
        let lost = Vec::from_iter(old.hosts.iter().copied().filter(|other| *other != host));
        let outage = if random_bool(0.5) {
            Fault::begin(self.cluster, FaultKind::PowerCut, lost.clone())
        } else {
            self.cut_off(&lost)
        };
        self.cluster.node(host).standby_of.clear();
        let stopped = Fault::begin(self.cluster, FaultKind::Kill, vec![host]);
        sleep(random_ms(0..5_000)).await;
        let result = self.run(host, source).await;
        check!("succession", result.is_ok(), "the restore of a lost cluster gave {result:?}");
        drop(stopped);
        self.wait_out(host, &lost, outage, lease_end).await;
    }

    /// The primary keeps its quorum, but nothing reaches it until the quiet period has begun.
    async fn switch_behind_partition(&self, old: &Active, [standby, _]: [HostId; 2]) {
        let lease_end = self.take_long_lease(old, secs(pick(&[45, 600]))).await;
        sleep(secs(2)).await;
        let partition = self.cut_off(&old.hosts);
        sleep(random_ms(2_000..5_000)).await;
        let mut request = switch_request(true);
        request.ignore.push(SwitchCheck::Newest);
        eventually("the forced switch", secs(60), async || {
            Ok(self.admin(&[standby]).switch_over(&request).await?)
        })
        .await;
        self.wait_out(standby, &old.hosts, partition, lease_end).await;
    }

    /// Checks the quiet period of the new cluster on `host`, ends the fault during it, and ends it once only the script's lease is left.
    async fn wait_out(&self, host: HostId, old_hosts: &[HostId], fault: Fault, lease_end: Duration) {
        let admin = self.admin(&[host]);
        eventually("the new cluster's service", secs(40), async || {
            Ok(admin.get_namespace(NAMESPACE, &ReadQuery::default()).await?)
        })
        .await;
        self.applications.wait_until_served().await;
        self.applications.excuse_lost_writes();
        let health =
            eventually("its status", secs(30), async || Ok(admin.cluster_health().await?.value)).await;
        let quiet = Duration::from_millis(health.operating.unwrap_or_default().quiet_remaining_ms);
        check!(
            "exclusion",
            lease_end <= os::now() + quiet + secs(1) || !self.cluster.settings.has_accurate_clocks(),
            "the quiet period ends in {quiet:?}, and an old lease at {lease_end:?}"
        );

        sleep(random_ms(0..10_000)).await;
        drop(fault);
        for old in old_hosts {
            eventually("the old cluster's end", secs(60), async || {
                let read = self.cluster.client_of(*old).get_namespace(NAMESPACE, &ReadQuery::default()).await;
                ensure!(read.is_err(), "n{old} serves");
                Ok(())
            })
            .await;
        }
        sleep(LEASES_END).await;
        let id = health.status.cluster.cluster_id.expect("it has served");
        let end = OperatingRequest::new(id, OperatingChange::EndQuietPeriod);
        eventually("the end of the quiet period", secs(30), async || {
            Ok(admin.change_operating_state(&end).await?)
        })
        .await;
    }
}
