//! Gives places to consumers: when a step begins, and when one falls vacant.

use std::collections::BTreeSet;

use holdfast_core::domain::RolloutStep;

use super::{Decision, Judge, Occupancy, Situation, Tally};
use crate::consumer::{CONSUMER_TTL, Consumer};
use crate::fleet::Named;
use crate::places::{Gate, PLACES_MAX, Places};

impl Judge<'_> {
    /// A first step can begin before the leader knows all consumers. Those that get the release meanwhile will have places.
    pub(super) fn note_receivers(&self) -> Option<Decision> {
        let Situation { rollout, places, .. } = *self.situation;
        let received = self.names.iter().filter(|(_, named)| named.has_received()).map(|(rank, _)| *rank);
        let holders = fill(places.holders.clone(), received, PLACES_MAX);
        let is_due = places.step < rollout.begun && holders != places.holders;
        is_due.then(|| Decision::SetPlaces(Places { holders, ..places.clone() }))
    }

    /// Returns the places of a step, unless it selects no consumer. They include those of the earlier steps.
    pub(super) fn fix_places(&self, number: usize) -> Option<Places> {
        let Situation { rollout, places, .. } = *self.situation;
        let step = rollout.steps.get(number - 1)?;
        let has_begun = number == rollout.begun;
        let is_in_fleet = |named: &Named<'_>| named.is_present() || (has_begun && named.has_received());
        let fleet =
            BTreeSet::from_iter(self.names.iter().filter(|(_, it)| is_in_fleet(it)).map(|(rank, _)| *rank));
        let kept = BTreeSet::from_iter(
            places.holders.iter().copied().filter(|rank| has_begun || fleet.contains(rank)),
        );
        let mut rank_max = places.rank_max;
        let (selected, count) = match *step {
            RolloutStep::Percent(percent @ ..100) => {
                let count = (fleet.len() * usize::from(percent)).div_ceil(100);
                rank_max = rank_max.max(fleet.iter().take(count).skip(PLACES_MAX).next_back().copied());
                (Vec::from_iter(fleet.iter().copied()), count.min(PLACES_MAX))
            }
            RolloutStep::Percent(_) | RolloutStep::Labels(_) => {
                let selects = |it: &Consumer| rollout.selects(step, &self.cohort, it.rank, &it.report.labels);
                let is_selected =
                    |rank: &u64| self.names[rank].present().chain([self.names[rank].last]).any(selects);
                (Vec::from_iter(fleet.iter().copied().filter(is_selected)), PLACES_MAX)
            }
        };
        if selected.is_empty() && (kept.is_empty() || places.step > 0) {
            return None;
        }

        let holders = fill(kept, selected.into_iter(), count);
        let is_first = places.fleet == 0;
        let smallest = if is_first { fleet.len() } else { places.fleet.min(fleet.len()) };
        // Pods that surge in a restart, or that an autoscaler has added, may soon go again.
        let growth = if number == rollout.steps.len() { fleet.len() - smallest } else { 0 };
        Some(Places {
            step: number,
            gate: Gate::Testing,
            rank_max,
            elders: if is_first {
                fleet.iter().copied().take(PLACES_MAX).collect()
            } else {
                places.elders.clone()
            },
            has_passed_to_elder: false,
            fleet: smallest,
            spare: (holders.len() * growth / fleet.len().max(1)).min(holders.len() / 2),
            holders,
        })
    }

    /// Gives the vacant places to other consumers.
    pub(super) fn pass_on(&self, open: &[(u64, Occupancy)], tally: &mut Tally) -> Places {
        let Situation { rollout, places, trial, .. } = *self.situation;
        let is_share = |step: &RolloutStep| matches!(step, RolloutStep::Percent(..100));
        let may_move = rollout.steps.iter().take(rollout.begun).any(is_share);
        let is_free = |named: &&Named<'_>| {
            !places.holders.contains(&named.last.rank)
                && named.present().any(|it| may_move || self.is_reached(it))
        };
        let (elders, newcomers): (Vec<_>, Vec<_>) =
            self.names.values().filter(is_free).partition(|it| self.is_elder(it));
        let mut elders = elders.into_iter();
        let mut newcomers = newcomers.into_iter();

        let mut changed = places.clone();
        for &(rank, place) in open {
            let holder = self.names.get(&rank);
            let is_gone = !holder.is_some_and(Named::is_present);
            // One that was ill before the release never passes a check.
            let is_stuck =
                holder.is_some_and(|it| self.is_elder(it) && it.is_stuck_for(trial.pause.max(CONSUMER_TTL)));
            // One that restarts under its name has this long to come back.
            let is_overdue =
                holder.is_none_or(|it| CONSUMER_TTL <= it.last.silence(trial.listens_since, trial.now));
            let successor = if is_gone && holder.is_some_and(|it| !it.has_received()) {
                // It had gone unnoticed when the step began, so it was no place.
                let next = newcomers.next().or_else(|| elders.next());
                if next.is_none() && changed.holders.len() > 1 {
                    changed.holders.remove(&rank);
                    // Nor was its replacement growth.
                    changed.spare = changed.spare.saturating_sub(1);
                }
                next
            } else if is_gone || is_stuck {
                newcomers.next().or_else(|| {
                    let elder =
                        elders.next().filter(|_| !changed.has_passed_to_elder && (is_overdue || is_stuck))?;
                    changed.has_passed_to_elder = true;
                    Some(elder)
                })
            } else {
                None
            };
            if let Some(successor) = successor {
                changed.holders.remove(&rank);
                changed.holders.insert(successor.last.rank);
                tally.places.insert(
                    successor.last.rank,
                    Occupancy { offset: place.vacancies - successor.departures(), ..place },
                );
            }
        }
        changed
    }

    /// Returns whether a consumer ran before the rollout. Beyond the sample, only one that this leader saw starting did not.
    fn is_elder(&self, named: &Named<'_>) -> bool {
        let Situation { places, trial, .. } = self.situation;
        let rank = named.last.rank;
        if places.elders.len() < PLACES_MAX || Some(&rank) <= places.elders.last() {
            return places.elders.contains(&rank);
        }
        named.last.name_seen_since <= trial.began.max(trial.listens_since + CONSUMER_TTL)
    }
}

/// Adds ranks until there are `count`.
fn fill(mut ranks: BTreeSet<u64>, more: impl Iterator<Item = u64>, count: usize) -> BTreeSet<u64> {
    for rank in more {
        if ranks.len() < count {
            ranks.insert(rank);
        }
    }
    ranks
}
