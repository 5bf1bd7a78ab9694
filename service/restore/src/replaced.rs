//! The duties that a restore takes over from the directory that it replaces: to wait for its leases, to stay above its revisions, and to
//! retire the clusters that it was retiring. The backup can be older than all of them.

use std::path::Path;

use holdfast_core::Revision;
use holdfast_core::domain::{Contact, Predecessor, Replacement, Succession};
use holdfast_raft::{self as raft, Legacy, OldLeases};
use holdfast_runtime::tls::AccessMode;
use holdfast_storage::data_dir::{Occupant, replaced_by_restore};

use crate::{OldCluster, RestoreRequest, Survivor, url_like};

/// All that is known of the data that a new cluster replaces.
#[derive(Debug, Default)]
pub(crate) struct ReplacedData {
    pub(crate) leases: OldLeases,
    /// Its cluster, and that of the copy.
    pub(crate) clusters: Vec<OldCluster>,
    predecessors: Vec<Predecessor>,
    pub(crate) revision: Option<Revision>,
    /// Whether there is data of which nothing is known.
    pub(crate) is_unreadable: bool,
    /// Whether another key would make it readable.
    pub(crate) lacks_key: bool,
}

/// Returns whether a directory has the data of a cluster, or has replaced such data and was never started.
pub(crate) fn has_served(data_dir: &Path) -> bool {
    matches!(Occupant::of(data_dir), Ok(Some(Occupant::Node(node))) if node.cluster_id.is_some())
        || (matches!(Occupant::of(data_dir), Ok(Some(Occupant::Restored(..))))
            && replaced_by_restore(data_dir).is_some())
}

impl ReplacedData {
    /// Reads it, before the restore locks the directory. Blocks.
    pub(crate) fn of(request: &RestoreRequest<'_>) -> Self {
        let mut replaced = Self::default();
        if request.replace {
            replaced.read(request);
        }
        replaced
    }

    /// Returns the data of a survivor, which is also the copy.
    pub(crate) fn of_survivor(cluster: OldCluster) -> Self {
        Self { clusters: vec![cluster], ..Self::default() }
    }

    /// Returns all clusters that a new one with this first revision and mode must retire, besides the copy's `own` predecessors.
    pub(crate) fn to_retire(
        &self,
        own: Vec<Predecessor>,
        first: Revision,
        mode: AccessMode,
    ) -> Vec<Predecessor> {
        let mut all = [own, self.predecessors.clone()].concat();
        for old in &self.clusters {
            // A record of a forced switch has the secret and the CA.
            let known = all.iter().filter(|it| it.cluster_id == old.id && it.outranked_below.is_some());
            let known = known.max_by_key(|it| it.outranked_below);
            let (replacement, mut contact) = known
                .map_or((Replacement::Restored, Contact::default()), |it| {
                    (it.replacement, it.contact.clone())
                });
            let scheme = if mode.is_secure() { "https" } else { "http" };
            for api in old.addresses() {
                let url = match &contact.endpoints[..] {
                    [] => format!("{scheme}://{api}"),
                    endpoints => url_like(endpoints, api),
                };
                if !contact.endpoints.contains(&url) {
                    contact.endpoints.push(url);
                }
            }
            all.push(Predecessor {
                cluster_id: old.id.clone(),
                replacement,
                contact,
                outranked_below: Some(first),
            });
        }
        all
    }

    fn read(&mut self, request: &RestoreRequest<'_>) {
        match Occupant::of(request.data_dir) {
            Ok(Some(Occupant::Node(node))) if node.cluster_id.is_some() => {
                let survivor = Survivor::open(request, &node).ok();
                self.lacks_key = survivor.is_none()
                    && request.replaced_states().any(|state| state.unlock(&request.old_keys).is_err());
                self.clusters.extend(survivor.as_ref().map(Survivor::cluster));
                self.add(survivor.and_then(|survivor| survivor.legacy().ok()));
            }
            Ok(Some(Occupant::Restored(..))) => {
                let legacy = legacy_of_restored(request);
                let kept = replaced_by_restore(request.data_dir);
                if legacy.is_some() || kept.is_none() {
                    self.add(legacy);
                }
                // The earlier restore may have had no quiet period, or the wrong key. Its repetition must do no worse than a first one.
                if let Some(data_dir) = &kept {
                    self.read(&RestoreRequest { data_dir, ..request.clone() });
                }
            }
            Ok(Some(Occupant::Unusable(_))) | Err(_) => self.add(None),
            Ok(Some(Occupant::Node(_)) | None) => {}
        }
    }

    fn add(&mut self, legacy: Option<Legacy>) {
        let Some(Legacy { leases, succession, revision }) = legacy else {
            self.is_unreadable = true;
            return;
        };
        self.leases = self.leases.clone().with(leases);
        self.predecessors.extend(predecessors_with_rivals(&succession));
        self.revision = self.revision.max(Some(revision));
    }
}

/// Returns the predecessors for a restored cluster. That forgets the standbys, which may be other successors of a cluster that did
/// not hand over, so their addresses join those of that cluster.
pub(crate) fn predecessors_with_rivals(succession: &Succession) -> Vec<Predecessor> {
    let mut predecessors = succession.predecessors.clone();
    for old in predecessors.iter_mut().filter(|old| old.replacement != Replacement::Planned) {
        let endpoints = &mut old.contact.endpoints;
        if endpoints.is_empty() {
            continue;
        }
        for api in succession.standbys.iter().filter_map(|standby| standby.api.as_ref()) {
            let url = url_like(endpoints, api);
            if !endpoints.contains(&url) {
                endpoints.push(url);
            }
        }
    }
    predecessors
}

/// Reads a directory that was never started, and so has one state and no log.
fn legacy_of_restored(request: &RestoreRequest<'_>) -> Option<Legacy> {
    let state = request.replaced_states().next()?.unlock(&request.old_keys).ok()?;
    let succession = raft::stored_succession(&state).ok()?;
    Some(Legacy {
        leases: raft::old_leases(&state).ok()?,
        succession: Succession::clone(&succession),
        revision: raft::revision_of(&state).ok()?,
    })
}
