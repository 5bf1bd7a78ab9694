//! Detects duplicate messages, so that recorded traffic cannot be replayed.
//!
//! The filter keeps a window of recent message numbers per sender. Numbers restart with each
//! process, which has a higher generation than its predecessor. A restart therefore needs no
//! coordination, and messages of earlier processes are rejected. A reordered message is accepted
//! only for a few seconds: one that was withheld must not make a dead node look alive later.
//!
//! A restarted node has empty windows. Until a sender contacts it again, messages of that sender's
//! current process can be replayed to it, once each. They carry nothing newer than what the other
//! nodes already know.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_core::NodeId;
use holdfast_core::gossip::limits::NODES_MAX;

use crate::DropReason;
use crate::seal::SequenceNumber;

/// Message numbers in a sender's window. A sender uses one sequence for all recipients.
const WINDOW_SIZE: usize = 1_024;
/// Time for which a message is still accepted after a later one arrived.
const REORDER_DELAY_MAX: Duration = Duration::from_secs(10);

/// The replay windows of all senders.
#[derive(Debug, Default)]
pub(crate) struct ReplayFilter(BTreeMap<NodeId, ReplayWindow>);

/// The replay window of one sender.
#[derive(Debug)]
struct ReplayWindow {
    /// The highest sequence number received.
    newest: SequenceNumber,
    at: Instant,
    /// Whether each number in the window was received, indexed by the number modulo the window
    /// size.
    received: Box<[bool]>,
}

impl ReplayFilter {
    /// Checks that a message is new, and records it.
    ///
    /// # Errors
    /// [`DropReason::Replay`] or [`DropReason::TooOld`].
    pub(crate) fn check(
        &mut self,
        from: NodeId,
        sequence: SequenceNumber,
        now: Instant,
    ) -> Result<(), DropReason> {
        if let Some(window) = self.0.get_mut(&from) {
            return window.check(sequence, now);
        }
        if self.0.len() >= NODES_MAX {
            let stalest = self.0.iter().min_by_key(|(_, window)| window.at).map(|(node, _)| *node);
            if let Some(node) = stalest {
                self.0.remove(&node);
            }
        }
        self.0.insert(from, ReplayWindow::new(sequence, now));
        Ok(())
    }
}

impl ReplayWindow {
    fn new(sequence: SequenceNumber, now: Instant) -> Self {
        let mut window = Self { newest: sequence, at: now, received: vec![false; WINDOW_SIZE].into() };
        *window.received(sequence.number) = true;
        window
    }

    fn received(&mut self, number: u64) -> &mut bool {
        let numbers = self.received.len() as u64;
        let at = usize::try_from(number % numbers).expect("a remainder is smaller than a length");
        &mut self.received[at]
    }

    fn check(&mut self, sequence: SequenceNumber, now: Instant) -> Result<(), DropReason> {
        if self.newest.generation < sequence.generation {
            *self = Self::new(sequence, now);
            return Ok(());
        }
        let numbers = self.received.len() as u64;
        let oldest = self.newest.number.saturating_sub(numbers - 1);
        if sequence.generation < self.newest.generation || sequence.number < oldest {
            return Err(DropReason::TooOld);
        }
        if self.newest.number < sequence.number {
            // Clear the slots of the skipped numbers, which still describe older messages.
            let skipped = (sequence.number - self.newest.number).min(numbers);
            for number in sequence.number - skipped + 1..=sequence.number {
                *self.received(number) = false;
            }
            self.newest = sequence;
            self.at = now;
        } else if *self.received(sequence.number) {
            return Err(DropReason::Replay);
        } else if now.saturating_duration_since(self.at) > REORDER_DELAY_MAX {
            return Err(DropReason::TooOld);
        }
        *self.received(sequence.number) = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use holdfast_core::NodeId;
    use holdfast_core::gossip::limits::NODES_MAX;

    use super::{REORDER_DELAY_MAX, ReplayFilter, WINDOW_SIZE};
    use crate::DropReason;
    use crate::seal::SequenceNumber;

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn sequence(generation: u64, number: u64) -> SequenceNumber {
        SequenceNumber { generation, number }
    }

    #[test]
    fn each_number_is_accepted_once_in_any_order() {
        let mut replay_filter = ReplayFilter::default();
        let now = Instant::now();
        let numbers = WINDOW_SIZE as u64;
        for number in [5, 7, 6, 3, 5 + numbers, 6 + numbers, 8] {
            assert_eq!(replay_filter.check(node(1), sequence(1, number), now), Ok(()), "{number}");
            assert_eq!(
                replay_filter.check(node(1), sequence(1, number), now),
                Err(DropReason::Replay),
                "{number}"
            );
        }
        // 7 is the oldest number in the window.
        assert_eq!(replay_filter.check(node(1), sequence(1, 7), now), Err(DropReason::Replay));
        assert_eq!(replay_filter.check(node(1), sequence(1, 6), now), Err(DropReason::TooOld));
        assert_eq!(replay_filter.check(node(1), sequence(1, u64::MAX), now), Ok(()));
        assert_eq!(replay_filter.check(node(1), sequence(1, u64::MAX - 1), now), Ok(()));
        assert_eq!(replay_filter.check(node(2), sequence(1, 7), now), Ok(()), "nodes count for themselves");
    }

    #[test]
    fn a_new_generation_resets_the_window_and_rejects_older_ones() {
        let mut replay_filter = ReplayFilter::default();
        let now = Instant::now();
        for (generation, number, expected) in [
            (1, 900, Ok(())),
            (2, 1, Ok(())),
            (2, 1, Err(DropReason::Replay)),
            (1, 901, Err(DropReason::TooOld)),
            (2, 2, Ok(())),
        ] {
            assert_eq!(
                replay_filter.check(node(1), sequence(generation, number), now),
                expected,
                "{generation}/{number}"
            );
        }
    }

    #[test]
    fn a_reordered_message_is_rejected_after_the_maximum_delay() {
        let mut replay_filter = ReplayFilter::default();
        let now = Instant::now();
        assert_eq!(replay_filter.check(node(1), sequence(1, 4), now), Ok(()));
        assert_eq!(replay_filter.check(node(1), sequence(1, 3), now + REORDER_DELAY_MAX), Ok(()));
        let late = now + REORDER_DELAY_MAX + Duration::from_millis(1);
        assert_eq!(replay_filter.check(node(1), sequence(1, 2), late), Err(DropReason::TooOld));
        assert_eq!(replay_filter.check(node(1), sequence(1, 5), late), Ok(()));
    }

    #[test]
    fn a_new_sender_evicts_the_least_recently_seen_one() {
        let mut replay_filter = ReplayFilter::default();
        let now = Instant::now();
        for id in 1..=NODES_MAX as u64 + 1 {
            let at = now + Duration::from_millis(id);
            assert_eq!(replay_filter.check(node(id), sequence(1, 1), at), Ok(()));
        }
        assert_eq!(replay_filter.0.len(), NODES_MAX);
        assert!(!replay_filter.0.contains_key(&node(1)));
    }
}
