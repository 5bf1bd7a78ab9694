//! The places of a rollout's step, as far as a new leader must know them.
//!
//! They are stored in a [`Cohort`], whose layout is frozen.

use std::collections::BTreeSet;

use holdfast_api::releases::ConsumerReport;
use holdfast_core::Revision;
use holdfast_core::domain::{Cohort, Releases, Rollout, RolloutStep};

/// The most places of a step. In a larger fleet they are a sample, because every report reads them.
pub(crate) const PLACES_MAX: usize = 256;
/// The counts share the lowest of a cohort's notes. The other notes are hashes, which are not that small.
const COUNTS_END: u64 = 1 << 40;
/// The position of each count in that number, and its length, in bits.
const STEP: (u32, u32) = (0, 8);
const GATE: (u32, u32) = (8, 2);
const SPARE: (u32, u32) = (10, 9);
const FLEET: (u32, u32) = (19, 21);

/// The state of a step in a manual rollout.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Gate {
    #[default]
    Testing,
    Passed,
    Continued,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Places {
    /// The number of the step that they are for, or 0.
    pub step: usize,
    pub gate: Gate,
    /// The rank of each place's consumer. A vacant place keeps that of its last one.
    pub(crate) holders: BTreeSet<u64>,
    /// A share with more consumers than places has all ranks up to this one.
    pub(crate) rank_max: Option<u64>,
    /// The lowest ranks of the consumers that ran before the rollout.
    pub(crate) elders: BTreeSet<u64>,
    /// Whether a place of this step has passed to such a consumer.
    pub(crate) has_passed_to_elder: bool,
    /// The smallest number of consumers at the start of a step, or 0.
    pub(crate) fleet: usize,
    /// The places that the step can do without because the fleet has grown since.
    pub(crate) spare: usize,
}

impl From<&Cohort> for Places {
    fn from(cohort: &Cohort) -> Self {
        let selected = Self { holders: cohort.ranks.clone(), rank_max: cohort.rank_max, ..Self::default() };
        // Notes that were stored at level 5 can lack the counts.
        let Some(counts) = cohort.notes.range(..COUNTS_END).next() else { return selected };
        let count = |(at, bits): (u32, u32)| usize::try_from(counts >> at & ((1 << bits) - 1)).unwrap_or(0);
        Self {
            step: count(STEP),
            gate: [Gate::Testing, Gate::Passed, Gate::Continued]
                .get(count(GATE))
                .copied()
                .unwrap_or_default(),
            elders: cohort.notes.range(COUNTS_END..).copied().collect(),
            has_passed_to_elder: cohort.flag,
            fleet: count(FLEET),
            spare: count(SPARE),
            ..selected
        }
    }
}

impl From<&Places> for Cohort {
    fn from(places: &Places) -> Self {
        let counts =
            [(STEP, places.step), (GATE, places.gate as usize), (SPARE, places.spare), (FLEET, places.fleet)];
        let counts =
            counts.into_iter().map(|((at, bits), count)| (count as u64).min((1 << bits) - 1) << at).sum();
        Self {
            ranks: places.holders.clone(),
            rank_max: places.rank_max,
            notes: places.elders.range(COUNTS_END..).copied().chain([counts]).collect(),
            flag: places.has_passed_to_elder,
        }
    }
}

/// Returns whether a rollout has reached a consumer. If a share has found no consumer that follows releases, it goes to the
/// programs that read their config once.
pub(crate) fn reaches(rollout: &Rollout, cohort: &Cohort, rank: u64, report: &ConsumerReport) -> bool {
    let has_share =
        rollout.steps.iter().take(rollout.begun).any(|step| matches!(step, RolloutStep::Percent(_)));
    let is_empty = cohort.ranks.is_empty() && rollout.rank.is_none();
    rollout.includes(cohort, rank, &report.labels) || (report.once && has_share && is_empty)
}

/// Returns the release that a consumer should have.
pub fn assigned(
    releases: &Releases,
    cohort: &Cohort,
    rank: u64,
    report: &ConsumerReport,
) -> Option<Revision> {
    let rollout = releases.rollout.as_ref().filter(|rollout| reaches(rollout, cohort, rank, report));
    rollout.map(|rollout| rollout.release).or(releases.current)
}
