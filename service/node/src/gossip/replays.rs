//! Finds out which messages came before, so that whoever records them can play nothing back.
//!
//! Of every sender the last numbers are remembered. Numbers begin anew with a process, whose generation beats the one before:
//! so a restart of the sender needs no agreement, and what its earlier processes said is refused. A message that others
//! overtook counts for a few seconds only: one that was never delivered here must not make a dead node look alive later.
//!
//! A node that was itself restarted has forgotten all that. Until a sender speaks to it again, messages of that sender's
//! process can be played back to it, each once; they tell nothing that the others do not know better.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_core::NodeId;
use holdfast_core::gossip::limits::NODES_MAX;

use crate::gossip::Dropped;
use crate::gossip::seal::Place;

/// Numbers of a sender that are told apart. It counts its messages to all nodes together.
const NUMBERS_MAX: usize = 1_024;
/// How long a message that another one overtook may still come.
const OVERTAKEN_MAX: Duration = Duration::from_secs(10);

/// What came from each node.
#[derive(Debug, Default)]
pub(super) struct Replays(BTreeMap<NodeId, Sender>);

/// What came from one node.
#[derive(Debug)]
struct Sender {
    /// The newest that came.
    newest: Place,
    at: Instant,
    /// Which of the last numbers came, each in the place of its remainder.
    came: Box<[bool]>,
}

impl Replays {
    /// Takes note of a message.
    ///
    /// # Errors
    /// [`Dropped::Replay`] or [`Dropped::TooOld`].
    pub(super) fn note(&mut self, from: NodeId, place: Place, now: Instant) -> Result<(), Dropped> {
        if let Some(sender) = self.0.get_mut(&from) {
            return sender.note(place, now);
        }
        if NODES_MAX <= self.0.len() {
            let silent = self.0.iter().min_by_key(|(_, sender)| sender.at).map(|(node, _)| *node);
            if let Some(node) = silent {
                self.0.remove(&node);
            }
        }
        self.0.insert(from, Sender::new(place, now));
        Ok(())
    }
}

impl Sender {
    fn new(place: Place, now: Instant) -> Self {
        let mut sender = Self { newest: place, at: now, came: vec![false; NUMBERS_MAX].into() };
        *sender.came(place.number) = true;
        sender
    }

    fn came(&mut self, number: u64) -> &mut bool {
        let numbers = self.came.len() as u64;
        let at = usize::try_from(number % numbers).expect("a remainder is smaller than a length");
        &mut self.came[at]
    }

    fn note(&mut self, place: Place, now: Instant) -> Result<(), Dropped> {
        if self.newest.generation < place.generation {
            *self = Self::new(place, now);
            return Ok(());
        }
        let numbers = self.came.len() as u64;
        let oldest = self.newest.number.saturating_sub(numbers - 1);
        if place.generation < self.newest.generation || place.number < oldest {
            return Err(Dropped::TooOld);
        }
        if self.newest.number < place.number {
            // Those in between have not come, whatever was in their places before.
            let skipped = (place.number - self.newest.number).min(numbers);
            for number in place.number - skipped + 1..=place.number {
                *self.came(number) = false;
            }
            (self.newest, self.at) = (place, now);
        } else if *self.came(place.number) {
            return Err(Dropped::Replay);
        } else if OVERTAKEN_MAX < now.saturating_duration_since(self.at) {
            return Err(Dropped::TooOld);
        }
        *self.came(place.number) = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use holdfast_core::NodeId;
    use holdfast_core::gossip::limits::NODES_MAX;

    use super::{NUMBERS_MAX, OVERTAKEN_MAX, Replays};
    use crate::gossip::Dropped;
    use crate::gossip::seal::Place;

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn place(generation: u64, number: u64) -> Place {
        Place { generation, number }
    }

    #[test]
    fn each_number_counts_once_in_whatever_order_it_comes() {
        let (mut replays, now) = (Replays::default(), Instant::now());
        let numbers = NUMBERS_MAX as u64;
        for number in [5, 7, 6, 3, 5 + numbers, 6 + numbers, 8] {
            assert_eq!(replays.note(node(1), place(1, number), now), Ok(()), "{number}");
            assert_eq!(replays.note(node(1), place(1, number), now), Err(Dropped::Replay), "{number}");
        }
        // 7 is the oldest that is still told apart.
        assert_eq!(replays.note(node(1), place(1, 7), now), Err(Dropped::Replay));
        assert_eq!(replays.note(node(1), place(1, 6), now), Err(Dropped::TooOld));
        assert_eq!(replays.note(node(1), place(1, u64::MAX), now), Ok(()));
        assert_eq!(replays.note(node(1), place(1, u64::MAX - 1), now), Ok(()));
        assert_eq!(replays.note(node(2), place(1, 7), now), Ok(()), "nodes count for themselves");
    }

    #[test]
    fn a_restarted_sender_begins_anew_and_its_past_is_over() {
        let (mut replays, now) = (Replays::default(), Instant::now());
        for (generation, number, noted) in [
            (1, 900, Ok(())),
            (2, 1, Ok(())),
            (2, 1, Err(Dropped::Replay)),
            (1, 901, Err(Dropped::TooOld)),
            (2, 2, Ok(())),
        ] {
            assert_eq!(replays.note(node(1), place(generation, number), now), noted, "{generation}/{number}");
        }
    }

    #[test]
    fn a_message_that_was_held_back_is_worth_nothing_after_a_while() {
        let (mut replays, now) = (Replays::default(), Instant::now());
        assert_eq!(replays.note(node(1), place(1, 4), now), Ok(()));
        assert_eq!(replays.note(node(1), place(1, 3), now + OVERTAKEN_MAX), Ok(()));
        let late = now + OVERTAKEN_MAX + Duration::from_millis(1);
        assert_eq!(replays.note(node(1), place(1, 2), late), Err(Dropped::TooOld));
        assert_eq!(replays.note(node(1), place(1, 5), late), Ok(()));
    }

    #[test]
    fn the_most_silent_sender_makes_room_for_a_new_one() {
        let (mut replays, now) = (Replays::default(), Instant::now());
        for id in 1..=NODES_MAX as u64 + 1 {
            let at = now + Duration::from_millis(id);
            assert_eq!(replays.note(node(id), place(1, 1), at), Ok(()));
        }
        assert_eq!(replays.0.len(), NODES_MAX);
        assert!(!replays.0.contains_key(&node(1)));
    }
}
