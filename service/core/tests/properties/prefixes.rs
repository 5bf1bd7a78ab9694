//! Histories with batches, prefix rollbacks and messages: they match the model, and so do the reads of a prefix's history.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::domain::{BatchOutcome, Change, Rejection, Success};
use holdfast_core::testing::{KEYS, Model, history_with_batches};
use holdfast_core::{ConfigKey, NamespaceName, Revision};

use crate::batching::boundaries_change_nothing;
use crate::cases::{HISTORY_LENGTH, History, cases, for_each_of};
use crate::comparison::{equals_model, rows_stay_sound};
use crate::hashes::the_kept_hash_is_that_of_the_rows;
use crate::replica::Replica;

const PREFIX: &str = "app";

fn history(seed: u64) -> History {
    history_with_batches(seed, HISTORY_LENGTH)
}

#[test]
#[ignore = "slow: make test-all"]
fn batches_and_prefix_rollbacks_equal_the_model() {
    for_each_of(cases() / 4, history, |seed, log| equals_model(Replica::new(), seed, log));
}

#[test]
fn notes_keep_the_invariants_and_the_state_hash_for_any_batches() {
    for_each_of(cases() / 10, history, |seed, log| {
        rows_stay_sound(Replica::new(), log)?;
        boundaries_change_nothing(seed, log)?;
        the_kept_hash_is_that_of_the_rows(seed, log)
    });
}

#[test]
fn the_histories_reach_every_result_of_a_batch() {
    let mut seen = BTreeSet::new();
    for seed in 0..10 {
        let mut model = Model::default();
        for (leader, proposal) in history(seed) {
            match model.apply(leader, &proposal).outcome {
                Ok(Success::Batch(BatchOutcome {
                    revision,
                    created,
                    updated,
                    deleted,
                    unchanged,
                    skipped,
                })) => {
                    let counts =
                        [u64::from(revision.is_none()), created, updated, deleted, unchanged, skipped];
                    seen.extend((0..counts.len()).filter(|at| counts[*at] > 0));
                }
                Err(Rejection::PrefixChanged { .. }) => drop(seen.insert(6)),
                Ok(_) | Err(_) => {}
            }
        }
    }
    assert_eq!(seen.len(), 7, "{seen:?}");
}

/// Compares the history of the prefix with the events, and its diffs with the model. Every page has one item.
fn reads_agree(log: &History) -> Result<(), Box<dyn std::error::Error>> {
    let mut replica = Replica::new();
    let mut model = Model::default();
    let namespace = NamespaceName::default_namespace();
    let mut expected: BTreeMap<Revision, ([u64; 3], String)> = BTreeMap::new();
    for (leader, proposal) in log {
        let _ = model.apply(*leader, proposal);
        for event in replica.apply(*leader, proposal)?.events {
            let (of, key, kind) = if let Change::ConfigPut { namespace, item } = event.change {
                (namespace, item.key, usize::from(item.version > 1))
            } else if let Change::ConfigDeleted { namespace, key, .. } = event.change {
                (namespace, key, 2)
            } else {
                continue;
            };
            if of == namespace && key.as_str().starts_with(PREFIX) {
                let message = proposal.command.annotation().map(|annotation| annotation.message.clone());
                expected.entry(event.revision).or_insert(([0; 3], message.unwrap_or_default())).0[kind] += 1;
            }
        }
    }
    let view = replica.view();
    let mut listed = Vec::new();
    let mut before = None;
    loop {
        let page = view.prefix_history(&namespace, PREFIX, before, 1)?;
        let items = page.items.into_iter();
        listed.extend(items.map(|it| (it.revision, ([it.created, it.updated, it.deleted], it.note.message))));
        before = page.next;
        if before.is_none() {
            break;
        }
    }
    let expected: Vec<_> = expected.split_off(&model.compacted.next()).into_iter().rev().collect();
    if listed != expected {
        return Err(format!("the history is {listed:?}, not {expected:?}").into());
    }

    let keys: BTreeSet<_> = KEYS
        .into_iter()
        .filter(|key| key.starts_with(PREFIX))
        .map(ConfigKey::new)
        .collect::<Result<_, _>>()?;
    let revisions = || expected.iter().map(|(revision, _)| *revision).take(6).chain([model.compacted]);
    for pair in revisions().flat_map(|from| revisions().map(move |to| [from, to])) {
        let mut listed = Vec::new();
        let mut after = None;
        loop {
            let page = view.config_diff(&namespace, PREFIX, pair, after.as_ref(), 1)?;
            let diffs = page.items.into_iter();
            listed.extend(diffs.map(|diff| {
                (diff.key, [diff.from, diff.to].map(|it| it.map(|it| (it.value, it.content_type))))
            }));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        let contents =
            |key| pair.map(|at| model.config_at(&namespace, key, at).map(|it| (it.value, it.content_type)));
        let differing =
            keys.iter().map(|key| (key.clone(), contents(key))).filter(|(_, [from, to])| from != to);
        if !differing.eq(listed.iter().cloned()) {
            return Err(format!("the diff of {pair:?} is {listed:?}").into());
        }
    }
    Ok(())
}

#[test]
fn the_history_and_the_diffs_of_a_prefix_agree_with_the_events_and_the_model() {
    for_each_of(cases() / 4, history, |_, log| reads_agree(log).map_err(|error| error.to_string()));
}
