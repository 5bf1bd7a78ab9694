//! Passes each applied event, in order, to the parts of the node that follow the state.

use std::sync::Arc;

use holdfast_raft::{Handle, Notice};
use holdfast_watch::{Feed, TreeFeed};
use tokio::sync::mpsc;

use crate::leases::Leases;
use crate::metrics::ActivityMetrics;
use crate::waits::Waits;

/// Those parts.
pub(crate) struct Subscribers {
    pub(crate) raft: Handle,
    pub(crate) leases: Leases,
    pub(crate) waits: Waits,
    pub(crate) feed: Feed,
    pub(crate) tree_feed: Arc<TreeFeed>,
    pub(crate) activity: Arc<ActivityMetrics>,
}

impl Subscribers {
    /// Follows the state and the leadership, for the life of the node.
    pub(crate) async fn follow(self, mut notices: mpsc::Receiver<Notice>) {
        let Self { raft, leases, waits, feed, tree_feed, activity } = self;
        let mut status = raft.watch_status();
        activity.reload();
        loop {
            tokio::select! {
                // Events first: a new leadership's deadlines are rebuilt from a state that is at least as new.
                biased;
                notice = notices.recv() => match notice {
                    Some(Notice::Applied { mut events, entries, revision }) => {
                        leases.on_events(&events, revision);
                        if waits.on_events(&events) {
                            raft.announce_commit();
                        }
                        activity.on_applied(&entries, &events);
                        // The tree feed goes first, because it removes the changes of trees from `events`.
                        tree_feed.push(&mut events, revision);
                        feed.push_if_watched(events, revision);
                    }
                    Some(Notice::Replaced) => {
                        waits.close_all();
                        // A snapshot has no events, so the deadlines are discarded. If this node leads, they are rebuilt below.
                        leases.lead(&raft, None);
                        waits.on_replaced();
                        tree_feed.replace(raft.revision());
                        feed.replace(raft.revision());
                        activity.reload();
                    }
                    None => return,
                },
                changed = status.changed() => if changed.is_err() { return },
            }
            let leading = status.borrow_and_update().leading;
            if leading != leases.leadership() {
                // The waits close before the rebuild, so that dropping them does not change the counts of the new deadlines.
                waits.close_all();
                leases.lead(&raft, leading);
            }
        }
    }
}
