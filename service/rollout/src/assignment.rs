//! The release that a consumer should have, by any node's own state, and the wait for a change of it.

use std::ops::DerefMut;

use holdfast_api::releases::ConsumerReport;
use holdfast_core::Revision;
use holdfast_error::Result;
use tokio::sync::watch;

use crate::consumer::hash;
use crate::places::{self, PLACES_MAX, Places};
use crate::{PrefixId, Rollouts};

/// The place of a consumer in this node's state.
pub struct Assigned {
    pub revision: u64,
    pub name: String,
    /// The pause of the rollout, if that has reached the consumer.
    pub pause_ms: Option<u64>,
    /// Whether the rollout has reached the consumer, and a new leader would not yet give it a place.
    pub lacks_place: bool,
}

impl Rollouts {
    /// Returns the release that a consumer should have.
    pub fn assigned(&self, (namespace, prefix): &PrefixId, report: &ConsumerReport) -> Result<Assigned> {
        Ok(self.raft.read(|view| {
            let releases = view.releases(namespace, prefix)?;
            let cohort = view.rollout_progress(namespace, prefix)?.unwrap_or_default().cohort;
            let rank = hash(&report.name);
            let revision = places::assigned(&releases, &cohort, rank, report).unwrap_or_default();
            let rollout = releases.rollout.as_ref().filter(|rollout| rollout.release == revision);
            let places = Places::from(&cohort);
            let is_unfixed = rollout.is_some_and(|rollout| places.step < rollout.begun);
            let has_room = places.holders.len() < PLACES_MAX;
            Ok(Assigned {
                revision: revision.as_u64(),
                name: releases.get(revision).map(|release| release.name.clone()).unwrap_or_default(),
                pause_ms: rollout.map(|rollout| rollout.pause_ms),
                lacks_place: is_unfixed && has_room && !report.once && !places.holders.contains(&rank),
            })
        })?)
    }

    /// Subscribes to the revision of the last change to the releases of a prefix.
    pub fn subscribe<'a>(
        &'a self,
        id: &'a PrefixId,
    ) -> impl DerefMut<Target = watch::Receiver<Revision>> + 'a {
        // No releases have this revision, so the first update always wakes the subscriber.
        let unknown = || watch::Sender::new(Revision::MAX);
        let changes = self.waiters.lock().entry(id.clone()).or_insert_with(unknown).subscribe();
        scopeguard::guard(changes, move |changes| {
            // The lock keeps another report from subscribing between the check and the removal.
            let mut waiters = self.waiters.lock();
            drop(changes);
            if waiters.get(id).is_some_and(watch::Sender::is_closed) {
                waiters.remove(id);
            }
        })
    }

    /// Wakes the reports whose releases have changed. Runs for the life of the node.
    pub async fn wake_consumers(&self) {
        let mut changes = self.raft.watch_releases();
        while changes.changed().await.is_ok() {
            let ids: Vec<_> = self.waiters.lock().keys().cloned().collect();
            for id in ids {
                // A failed read stops the node.
                if let Ok(releases) = self.raft.read(|view| view.releases(&id.0, &id.1))
                    && let Some(sender) = self.waiters.lock().get(&id)
                {
                    sender.send_if_modified(|known| {
                        std::mem::replace(known, releases.revision) != releases.revision
                    });
                }
                tokio::task::consume_budget().await;
            }
        }
    }
}
