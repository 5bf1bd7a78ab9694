//! The event log has exactly the events after its compacted revision, before and after it moves to chunks.

use holdfast_core::domain::{Change, Event, FLOOR, Fault, Level, Lineage, Proposal, invariants};
use holdfast_core::testing::Random;
use holdfast_core::{NodeId, Revision};

use crate::cases::{History, for_each_history};
use crate::hashes::the_kept_hash_is_that_of_the_rows;
use crate::replica::Replica;
use crate::restore::restore;

fn is_of_a_lock_or_session(event: &Event) -> bool {
    !matches!(
        event.change,
        Change::ConfigPut { .. }
            | Change::ConfigDeleted { .. }
            | Change::NamespaceCreated { .. }
            | Change::NamespaceDeleted { .. }
            | Change::SessionOwns { .. }
    )
}

/// Applies a history at level 1 and with a raised level, and returns the replica of the latter.
fn compare(log: &History, raised: &History, random: &mut Random) -> Result<Replica, Fault> {
    let mut old = Replica::new();
    let mut new = Replica::new();
    let mut events = Vec::new();
    for ((leader, proposal), (_, raised)) in log.iter().zip(raised) {
        let applied = new.apply(*leader, raised)?;
        let is_same = old.apply(*leader, proposal)?.events == applied.events
            && old.machine.meta().revision == applied.revision;
        events.extend(applied.events.into_iter().filter(is_of_a_lock_or_session));
        let meta = new.machine.meta();
        let compacted = meta.events_compacted_revision;
        events.retain(|event| event.revision > compacted);
        let after = Revision::new(compacted.as_u64() + random.below(20));
        let watched = new.view().logged_events(after, |_| true)?.events;
        assert!(
            watched.iter().eq(events.iter().filter(|event| event.revision > after)),
            "after {after}: {watched:?}"
        );
        let newest = new.view().newest_events(30, |event, _| Ok(Some(event)))?;
        assert!(newest.iter().eq(events.iter().rev().take(30)), "{newest:?}");
        // The levels differ in some results, such as those of rollbacks after a compaction.
        if !is_same {
            break;
        }
        assert_eq!(compacted, old.machine.meta().events_compacted_revision);
    }
    Ok(new)
}

#[test]
fn chunks_keep_and_drop_the_same_events_as_single_rows() {
    for_each_history(|seed, log| {
        let mut random = Random::new(seed);
        let at_levels = |raised_at| -> History {
            let level = |at| if at < raised_at { Level::FIRST } else { FLOOR };
            let entries = log.iter().cloned().enumerate();
            entries
                .map(|(at, (leader, proposal))| (leader, Proposal { level: level(at), ..proposal }))
                .collect()
        };
        let raised = at_levels(random.index(100));
        let mut replica =
            compare(&at_levels(log.len()), &raised, &mut random).map_err(|fault| fault.to_string())?;
        assert_eq!(invariants::check(&replica.tables), []);
        let revision = replica.machine.meta().revision.next();
        restore(
            &mut replica,
            &Lineage {
                also_replaces: None,
                earlier: Vec::new(),
                cluster_id: "restored".to_owned(),
                history_id: 2,
                revision,
                member: NodeId::new(1).unwrap(),
            },
        )?;
        assert_eq!(
            (replica.machine.meta().counters.events, invariants::check(&replica.tables)),
            (0, Vec::new())
        );
        the_kept_hash_is_that_of_the_rows(seed, &raised)
    });
}
