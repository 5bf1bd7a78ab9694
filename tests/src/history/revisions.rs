//! Checks that the store has one revision counter: a later effect never gets an older revision.

use std::collections::BTreeMap;

use crate::history::{Call, CallResult, ClaimName, History, LockName, Rule, Violation};

/// The effect that a revision belongs to. Two different effects never share one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RevisionSource<'h> {
    Write(u64),
    Grant(&'h LockName, &'h ClaimName),
}

struct RevisionObservation<'h> {
    operation: usize,
    invoked_ns: u64,
    completed_ns: u64,
    revision: u64,
    /// Whether this operation caused the effect, and did not just observe it.
    made: bool,
    effect: RevisionSource<'h>,
}

/// Checks that each effect has one revision and each revision one effect, and that an effect requested after a response
/// has a higher revision than that response reported.
pub fn check_revisions(history: &History) -> Vec<Violation> {
    let observations = observations(history);
    let mut violations = shared_revisions(&observations);
    violations.extend(backward_revisions(&observations));
    violations
}

fn observations(history: &History) -> Vec<RevisionObservation<'_>> {
    let mut observations = Vec::new();
    for (operation, op) in history.operations.iter().enumerate() {
        let (Some(answer), Some(completed_ns)) = (op.answer(), op.completed_ns()) else { continue };
        let (effect, revision, made) = match (&op.call, answer) {
            (Call::Read { .. }, CallResult::Item { value, mod_revision }) => {
                (RevisionSource::Write(value.0), *mod_revision, false)
            }
            (Call::Write { value, .. }, CallResult::Written { mod_revision }) => {
                (RevisionSource::Write(value.0), *mod_revision, true)
            }
            // An acquire may replay an older grant, so only the first request for a claim counts as its cause.
            (Call::Acquire { lock, claim, .. }, CallResult::Held { token }) => {
                let is_only_request = !history.operations.iter().enumerate().any(|(other, earlier)| {
                    other != operation
                        && earlier.invoked_ns <= op.invoked_ns
                        && matches!(&earlier.call, Call::Acquire { lock: l, claim: c, .. } if l == lock && c == claim)
                });
                (RevisionSource::Grant(lock, claim), *token, is_only_request)
            }
            _ => continue,
        };
        let invoked_ns = op.invoked_ns;
        observations.push(RevisionObservation {
            operation,
            invoked_ns,
            completed_ns,
            revision,
            made,
            effect,
        });
    }
    observations
}

fn shared_revisions(observations: &[RevisionObservation<'_>]) -> Vec<Violation> {
    let mut by_effect: BTreeMap<&RevisionSource<'_>, &RevisionObservation<'_>> = BTreeMap::new();
    let mut by_revision: BTreeMap<u64, &RevisionObservation<'_>> = BTreeMap::new();
    let mut violations = Vec::new();
    for observation in observations {
        let first = *by_effect.entry(&observation.effect).or_insert(observation);
        if first.revision != observation.revision {
            // A claim with two tokens is reported under L8.
            if let RevisionSource::Write(value) = observation.effect {
                violations.push(Violation {
                    rule: Rule::Revisions,
                    operations: vec![first.operation, observation.operation],
                    why: format!(
                        "value {value} has two revisions, {} and {}",
                        first.revision, observation.revision
                    ),
                });
            }
        }
        let owner = *by_revision.entry(observation.revision).or_insert(observation);
        let both_grants = matches!(
            (&owner.effect, &observation.effect),
            (RevisionSource::Grant(..), RevisionSource::Grant(..))
        );
        if owner.effect != observation.effect && !both_grants {
            violations.push(Violation {
                rule: Rule::Revisions,
                operations: vec![owner.operation, observation.operation],
                why: format!("two effects share revision {}", observation.revision),
            });
        }
    }
    violations
}

fn backward_revisions(observations: &[RevisionObservation<'_>]) -> Vec<Violation> {
    let mut by_completion: Vec<&RevisionObservation<'_>> = observations.iter().collect();
    by_completion.sort_by_key(|observation| observation.completed_ns);
    let mut made: Vec<&RevisionObservation<'_>> =
        observations.iter().filter(|observation| observation.made).collect();
    made.sort_by_key(|observation| observation.invoked_ns);
    let mut completed = by_completion.into_iter().peekable();
    let mut highest: Option<&RevisionObservation<'_>> = None;
    let mut violations = Vec::new();
    for observation in made {
        while let Some(earlier) = completed.next_if(|earlier| earlier.completed_ns < observation.invoked_ns) {
            if highest.is_none_or(|highest| highest.revision < earlier.revision) {
                highest = Some(earlier);
            }
        }
        let Some(highest) = highest else { continue };
        let both_grants = matches!(
            (&highest.effect, &observation.effect),
            (RevisionSource::Grant(..), RevisionSource::Grant(..))
        );
        if observation.revision <= highest.revision && highest.effect != observation.effect && !both_grants {
            violations.push(Violation {
                rule: Rule::Revisions,
                operations: vec![highest.operation, observation.operation],
                why: format!(
                    "revision {} was created after revision {} had been acknowledged",
                    observation.revision, highest.revision
                ),
            });
        }
    }
    violations
}
