//! Lets the next entries carry the commit index to a follower, instead of a message of its own.
//!
//! After each commit, openraft sends every follower an append without entries. While writes follow each other closely, that
//! doubles the number of messages, and the next entries wait for its response. It is then held back for a moment, unless a
//! request on a follower is known to wait for the commit.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use holdfast_core::NodeId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Handle;
use crate::types::AppendEntriesRequest;

/// When a commit index is held back, and for how long.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Holding {
    /// Writes follow each other closely if the last two appends were less than this apart.
    dense_interval: Duration,
    hold_max: Duration,
}

impl Holding {
    pub(crate) const DEFAULT: Self =
        Self { dense_interval: Duration::from_millis(5), hold_max: Duration::from_millis(1) };
}

/// The commit indexes that followers must learn at once.
#[derive(Debug, Default)]
pub(crate) struct UrgentCommits {
    all: Option<u64>,
    by_follower: BTreeMap<NodeId, u64>,
}

impl UrgentCommits {
    fn of(&self, follower: NodeId) -> Option<u64> {
        self.all.max(self.by_follower.get(&follower).copied())
    }
}

/// The requests to one follower.
struct Appends<S> {
    requests: stream::Fuse<S>,
    holding: Holding,
    follower: NodeId,
    urgent: watch::Receiver<UrgentCommits>,
    /// The commit index of the previous request.
    announced: Option<u64>,
    last_entries: Option<Instant>,
    is_dense: bool,
}

/// Drops each request without entries that another request follows soon. The later one has the same or a newer commit index.
pub(crate) fn coalesce(
    requests: impl Stream<Item = AppendEntriesRequest> + Unpin + Send,
    follower: NodeId,
    urgent: watch::Receiver<UrgentCommits>,
    holding: Holding,
) -> impl Stream<Item = AppendEntriesRequest> + Send {
    let appends = Appends {
        requests: requests.fuse(),
        holding,
        follower,
        urgent,
        announced: None,
        last_entries: None,
        is_dense: false,
    };
    stream::unfold(appends, |mut appends| async move { Some((appends.next().await?, appends)) })
}

impl<S: Stream<Item = AppendEntriesRequest> + Unpin> Appends<S> {
    async fn next(&mut self) -> Option<AppendEntriesRequest> {
        let mut request = self.requests.next().await?;
        let until = Instant::now() + self.holding.hold_max;
        while request.entries.is_empty() && self.is_dense {
            let announced = self.announced;
            let follower = self.follower;
            tokio::select! {
                biased;
                next = self.requests.next() => match next {
                    Some(next) => request = next,
                    None => break,
                },
                () = async { drop(self.urgent.wait_for(|urgent| announced < urgent.of(follower)).await) } => break,
                () = tokio::time::sleep_until(until) => break,
            }
        }
        if !request.entries.is_empty() {
            let now = Instant::now();
            self.is_dense =
                self.last_entries.replace(now).is_some_and(|last| now < last + self.holding.dense_interval);
        }
        self.announced = request.leader_commit.map(|committed| committed.index);
        Some(request)
    }
}

impl Handle {
    /// Tells the followers at once that the entries applied here are committed, because a request waits for that there.
    pub fn announce_commit(&self) {
        self.announce_commit_to_all(self.applied().index);
    }

    /// Does the same for the entry that is about to be proposed, so that the followers apply it while the leader does.
    pub fn announce_next_commit(&self) {
        self.announce_commit_to_all(
            self.applied().index.map(|applied| applied + self.proposals_pending() as u64 + 1),
        );
    }

    fn announce_commit_to_all(&self, index: Option<u64>) {
        self.inner
            .urgent_commit
            .send_if_modified(|UrgentCommits { all, .. }| std::mem::replace(all, index.max(*all)) < index);
    }

    /// Tells one follower of each commit up to `index` at once, because a request waits for that there. The entry need not
    /// exist yet.
    pub fn announce_commit_to(&self, follower: NodeId, index: u64) {
        self.inner.urgent_commit.send_if_modified(|urgent| {
            let urgent = urgent.by_follower.entry(follower).or_default();
            std::mem::replace(urgent, index.max(*urgent)) < index
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream::{self, BoxStream};
    use futures_util::{FutureExt, StreamExt};
    use holdfast_core::NodeId;
    use tokio::sync::{mpsc, watch};

    use super::{Duration, Holding, UrgentCommits, coalesce};
    use crate::types::{AppendEntriesRequest, Entry, Payload, Vote, log_id};

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn request(committed: u64, has_entry: bool) -> AppendEntriesRequest {
        let node = node(1);
        let entry =
            has_entry.then(|| Entry { log_id: log_id(1, node, committed + 1), payload: Payload::Blank });
        let committed = Some(log_id(1, node, committed));
        AppendEntriesRequest {
            vote: Vote::new_committed(1, node),
            prev_log_id: committed,
            entries: entry.into_iter().collect(),
            leader_commit: committed,
        }
    }

    const LONG: Duration = Duration::from_secs(3_600);

    /// The commit index of a request, and whether it has an entry.
    type Append = (u64, bool);

    /// Returns a function that offers a request, and the requests that are sent, after two appends.
    fn after_two_appends(
        urgent: &watch::Sender<UrgentCommits>,
        dense_interval: Duration,
        hold_max: Duration,
    ) -> (impl Fn(Append) + use<>, BoxStream<'static, Append>) {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let requests = stream::poll_fn(move |context| receiver.poll_recv(context));
        let sent = coalesce(requests, node(2), urgent.subscribe(), Holding { dense_interval, hold_max });
        let mut sent = sent.map(|sent| (sent.leader_commit.unwrap().index, !sent.entries.is_empty())).boxed();
        let offer = move |(committed, has_entry)| sender.send(request(committed, has_entry)).unwrap();
        for append in [(1, true), (2, false), (2, true)] {
            offer(append);
            assert_eq!(sent.next().now_or_never(), Some(Some(append)));
        }
        (offer, sent)
    }

    #[tokio::test]
    async fn a_held_commit_index_is_sent_with_the_next_entries_on_demand_or_at_the_end() {
        let urgent = watch::Sender::default();
        let (offer, mut sent) = after_two_appends(&urgent, LONG, LONG);
        offer((3, false));
        assert_eq!(sent.next().now_or_never(), None);
        offer((3, true));
        assert_eq!(sent.next().now_or_never(), Some(Some((3, true))));
        offer((4, false));
        assert_eq!(sent.next().now_or_never(), None);
        urgent.send_modify(|urgent| urgent.all = Some(4));
        assert_eq!(sent.next().now_or_never(), Some(Some((4, false))));
        offer((5, false));
        assert_eq!(sent.next().now_or_never(), None);
        drop(offer);
        assert_eq!(sent.collect::<Vec<_>>().now_or_never(), Some(vec![(5, false)]));
    }

    #[tokio::test]
    async fn a_commit_index_is_not_held_from_the_follower_that_waits_for_it() {
        let urgent = watch::Sender::<UrgentCommits>::default();
        let (offer, mut sent) = after_two_appends(&urgent, LONG, LONG);
        urgent.send_modify(|urgent| urgent.by_follower.extend([(node(2), 3), (node(3), 4)]));
        offer((3, false));
        assert_eq!(sent.next().now_or_never(), Some(Some((3, false))));
        offer((4, false));
        assert_eq!(sent.next().now_or_never(), None);
    }

    #[tokio::test]
    async fn a_commit_index_is_held_only_between_dense_writes_and_for_a_limited_time() {
        let urgent = watch::Sender::default();
        let (offer, mut sent) = after_two_appends(&urgent, Duration::ZERO, LONG);
        offer((3, false));
        assert_eq!(sent.next().now_or_never(), Some(Some((3, false))));
        let (offer, mut sent) = after_two_appends(&urgent, LONG, Duration::from_millis(1));
        offer((3, false));
        assert_eq!(sent.next().await, Some((3, false)));
    }
}
