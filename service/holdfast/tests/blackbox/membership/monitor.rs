//! Monitors the memberships that the nodes report: each change affects one voter, and completes before the next starts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::cluster::{ClusterView, MemberRole, NodeId};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::membership::admin::MembershipAdmin;

/// Pause between two reads of a node's view.
const PERIOD: Duration = Duration::from_millis(40);

/// The voter sets of a membership: one, or two in a joint configuration.
type VoterSets = Vec<BTreeSet<NodeId>>;

/// Polls all nodes until it is finished. A node that is down does not delay the polling of the others.
#[derive(Debug)]
pub(super) struct MembershipMonitor {
    polling: JoinSet<BTreeMap<u64, VoterSets>>,
    stop: CancellationToken,
}

impl MembershipMonitor {
    pub(super) fn watch(admin: &MembershipAdmin, nodes: usize) -> Self {
        let mut polling = JoinSet::new();
        let stop = CancellationToken::new();
        for index in 0..nodes {
            let admin = admin.clone();
            let stopped = stop.clone();
            polling.spawn(async move {
                let mut seen = BTreeMap::new();
                while stopped.run_until_cancelled(tokio::time::sleep(PERIOD)).await.is_some() {
                    // Skip a node that is down.
                    if let Ok(view) = admin.view(index).await {
                        seen.extend(voter_sets(&view));
                    }
                }
                seen
            });
        }
        Self { polling, stop }
    }

    /// Stops polling and checks the observed memberships. Returns their number.
    pub(super) async fn finish(mut self) -> Result<usize> {
        self.stop.cancel();
        let mut seen = BTreeMap::new();
        while let Some(polled) = self.polling.join_next().await {
            seen.extend(polled.context("the membership monitor panicked")?);
        }
        check_changes(&seen)?;
        Ok(seen.len())
    }
}

/// The membership in a node's view, with the log index of its entry.
fn voter_sets(view: &ClusterView) -> Option<(u64, VoterSets)> {
    let index = view.membership_log_id.as_ref()?.rsplit('-').next()?.parse().ok()?;
    let voters = view.members.iter().filter(|member| member.role == MemberRole::Voter);
    let sets = match &view.joint {
        Some(joint) => joint.iter().map(|set| set.iter().copied().collect()).collect(),
        None => vec![voters.map(|member| member.id).collect()],
    };
    Some((index, sets))
}

fn check_changes(seen: &BTreeMap<u64, VoterSets>) -> Result<()> {
    let differ = |one: &BTreeSet<NodeId>, other: &BTreeSet<NodeId>| one.symmetric_difference(other).count();
    for (index, sets) in seen {
        let [old, new] = sets.as_slice() else { continue };
        ensure!(differ(old, new) == 1, "the change in entry {index} is of more than one voter: {sets:?}");
    }
    for (before, after) in seen.values().zip(seen.values().skip(1)) {
        let (Some(after_first), Some(left)) = (after.first(), before.last()) else { continue };
        // If a new leader overwrote a change, its old set applies again. Polling may also miss both entries of one
        // change.
        let follows = before.contains(after_first) || differ(left, after_first) <= 1;
        ensure!(follows, "{after:?} follows {before:?}: two changes at once");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use holdfast_api::cluster::NodeId;

    use super::check_changes;

    fn verdict(memberships: &[&[&[u64]]]) -> bool {
        let set = |ids: &&[u64]| ids.iter().map(|id| NodeId(*id)).collect::<BTreeSet<_>>();
        let sets = memberships.iter().map(|sets| sets.iter().map(set).collect());
        check_changes(&(0..).zip(sets).collect::<BTreeMap<_, _>>()).is_ok()
    }

    #[test]
    fn only_sequential_single_voter_changes_pass() {
        assert!(verdict(&[&[&[1]], &[&[1], &[1, 2]], &[&[1, 2]], &[&[1, 2], &[1, 2, 3]], &[&[1, 2, 3]]]));
        assert!(verdict(&[&[&[1]], &[&[1, 2]], &[&[1, 2, 3]]]), "their first entries were missed");
        assert!(verdict(&[&[&[1], &[1, 2]], &[&[1]]]), "another leader overwrote it");
        assert!(!verdict(&[&[&[1], &[1, 2, 3]]]), "two voters in one change");
        assert!(!verdict(&[&[&[1], &[1, 2]], &[&[1, 2, 3, 4]]]), "two changes at once");
    }
}
