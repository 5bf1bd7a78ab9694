//! Derives from the acknowledged operations the events that each watcher must have received, and compares them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::lockers::{self, LockerGrant};
use super::watchers::{Received, WatchTarget};
use super::writers::{KeyEffect, KeyWrite, WriteOutcome};

/// A watcher did not receive exactly the expected events.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct DeliveryViolation(String);

/// The complete record of a run.
pub(super) struct RunRecord {
    pub(super) written: Vec<KeyWrite>,
    /// The keys and values at the end.
    pub(super) state: BTreeMap<String, String>,
    pub(super) acked_grants: Vec<LockerGrant>,
    pub(super) received: Vec<Received>,
    /// The final revision.
    pub(super) last: u64,
}

/// Counts of the checked operations and events.
#[derive(Debug)]
pub(super) struct CheckSummary {
    pub(super) watchers: usize,
    pub(super) writes: usize,
    pub(super) unknown: usize,
    pub(super) grants: usize,
    pub(super) changes: usize,
    pub(super) resumptions: usize,
}

impl fmt::Display for CheckSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { watchers, writes, unknown, grants, changes, resumptions } = self;
        write!(
            f,
            "{watchers} watchers received {changes} changes and resumed {resumptions} times; {writes} writes and {grants} grants \
             acknowledged, {unknown} writes without an outcome"
        )
    }
}

/// The effects on keys, by revision and then by key.
type KeyHistory = BTreeMap<u64, BTreeMap<String, KeyEffect>>;

impl RunRecord {
    /// Compares the events of each watcher with the history.
    ///
    /// # Errors
    /// [`DeliveryViolation`] names the first difference; any other error means that the run is inconclusive.
    pub(super) fn check(&self) -> Result<CheckSummary> {
        for received in &self.received {
            // A stream that failed permanently has missed the remaining events.
            if let Some(why) = &received.broken {
                return Err(DeliveryViolation(format!("{}: {why}", received.name)).into());
            }
            let arrived = self.last <= received.up_to || received.is_over;
            ensure!(arrived, "{} is at {} of {}", received.name, received.up_to, self.last);
            in_order(received)?;
        }
        self.check_keys()?;
        self.check_locks()?;
        let writes = self.written.iter().filter(|written| written.outcome != WriteOutcome::Unknown).count();
        Ok(CheckSummary {
            watchers: self.received.len(),
            writes,
            unknown: self.written.len() - writes,
            grants: self.acked_grants.len(),
            changes: self
                .received
                .iter()
                .flat_map(|received| &received.revisions)
                .map(|(_, changes)| changes.len())
                .sum(),
            resumptions: self.received.iter().map(|received| received.resumptions).sum(),
        })
    }

    fn check_keys(&self) -> Result<()> {
        let history = self.history()?;
        for received in &self.received {
            let WatchTarget::Keys(prefixes) = &received.target else { continue };
            let mine =
                |key: &str| prefixes.is_empty() || prefixes.iter().any(|prefix| key.starts_with(prefix));
            let mut expected = Vec::new();
            for (revision, effects) in history.range(received.since + 1..=self.last) {
                let effects = effects.iter().filter(|(key, _)| mine(key));
                let effects: Vec<_> = effects.map(|(key, effect)| (key.clone(), effect.clone())).collect();
                if !effects.is_empty() {
                    expected.push((*revision, effects));
                }
            }
            let mut actual = Vec::new();
            for (revision, changes) in
                received.revisions.iter().filter(|(revision, _)| *revision <= self.last)
            {
                actual.push((*revision, changes.iter().map(effect).collect::<Result<Vec<_>>>()?));
            }
            same(received, &expected, &actual)?;
        }
        self.check_state(&history)
    }

    /// Builds the history from the acknowledged writes, and the writes of unknown outcome that a watcher saw.
    fn history(&self) -> Result<KeyHistory> {
        let mut history = KeyHistory::new();
        let mut open: BTreeSet<(String, KeyEffect)> = BTreeSet::new();
        let mut open_deletes: BTreeMap<&str, Vec<Option<u64>>> = BTreeMap::new();
        for KeyWrite { key, effect, outcome } in &self.written {
            match (outcome, effect) {
                (WriteOutcome::At(revision), _) => {
                    let twice = history.entry(*revision).or_default().insert(key.clone(), effect.clone());
                    ensure!(twice.is_none(), "two writes of {key} were acknowledged at {revision}");
                }
                (WriteOutcome::AtIfThere(revision), _) => {
                    open_deletes.entry(key).or_default().push(Some(*revision))
                }
                (WriteOutcome::Unknown, KeyEffect::Put(_)) => {
                    open.insert((key.clone(), effect.clone()));
                }
                (WriteOutcome::Unknown, KeyEffect::Delete) => open_deletes.entry(key).or_default().push(None),
            }
        }
        for received in
            self.received.iter().filter(|received| matches!(received.target, WatchTarget::Keys(_)))
        {
            for (revision, changes) in &received.revisions {
                for change in changes {
                    let (key, effect) = effect(change)?;
                    if history.get(revision).and_then(|effects| effects.get(&key)) == Some(&effect) {
                        continue;
                    }
                    // Each write takes effect at most once.
                    let was_tried = match &effect {
                        KeyEffect::Put(_) => open.remove(&(key.clone(), effect.clone())),
                        KeyEffect::Delete => take_delete(open_deletes.get_mut(key.as_str()), *revision),
                    };
                    if !was_tried {
                        let why = format!(
                            "{} received {change} at {revision}, which no client wrote",
                            received.name
                        );
                        return Err(DeliveryViolation(why).into());
                    }
                    history.entry(*revision).or_default().insert(key, effect);
                }
            }
        }
        Ok(history)
    }

    /// Checks that the last effect on each key matches the final state, so that no write was hidden from all watchers.
    fn check_state(&self, history: &KeyHistory) -> Result<()> {
        let mut state = BTreeMap::new();
        for (key, effect) in history.values().flatten() {
            match effect {
                KeyEffect::Put(value) => drop(state.insert(key.clone(), value.clone())),
                KeyEffect::Delete => drop(state.remove(key)),
            }
        }
        if state != self.state {
            let of = |a: &BTreeMap<String, String>, b: &BTreeMap<String, String>| -> Vec<String> {
                a.iter()
                    .filter(|(key, value)| b.get(*key) != Some(value))
                    .map(|(k, v)| format!("{k}={v}"))
                    .collect()
            };
            let received = of(&state, &self.state);
            let there = of(&self.state, &state);
            return Err(DeliveryViolation(format!(
                "the watchers received {received:?}, the store has {there:?}"
            ))
            .into());
        }
        Ok(())
    }

    fn check_locks(&self) -> Result<()> {
        let mut by_lock: BTreeMap<usize, BTreeMap<u64, Vec<Value>>> = BTreeMap::new();
        for received in &self.received {
            let WatchTarget::Lock(lock) = received.target else { continue };
            for (revision, changes) in &received.revisions {
                by_lock.entry(lock).or_default().entry(*revision).or_insert_with(|| changes.clone());
            }
        }
        for received in &self.received {
            let WatchTarget::Lock(lock) = received.target else { continue };
            let all =
                by_lock.get(&lock).into_iter().flat_map(|all| all.range(received.since + 1..=self.last));
            let expected: Vec<_> = all.map(|(revision, changes)| (*revision, changes.clone())).collect();
            let actual: Vec<_> =
                received.revisions.iter().filter(|(revision, _)| *revision <= self.last).cloned().collect();
            same(received, &expected, &actual)?;
        }
        for LockerGrant { lock, claim, session, token } in &self.acked_grants {
            let at = by_lock.get(lock).and_then(|all| all.get(token)).into_iter().flatten();
            let granted = at.filter(|change| change["op"] == "granted" && change["fencing_token"] == *token);
            let received =
                granted.filter(|change| change["claim"] == **claim && change["session"] == **session);
            if received.count() != 1 {
                return Err(
                    DeliveryViolation(format!("no watcher saw that {claim} was granted {token}")).into()
                );
            }
        }
        self.check_sessions(&by_lock)
    }

    /// Checks that the events of each session match those that the lock streams reported for it.
    fn check_sessions(&self, by_lock: &BTreeMap<usize, BTreeMap<u64, Vec<Value>>>) -> Result<()> {
        for received in &self.received {
            let WatchTarget::Session(number) = received.target else { continue };
            ensure!(received.is_over, "{} did not receive the session's end", received.name);
            let session = lockers::session(number);
            let mut expected: BTreeMap<u64, BTreeSet<(String, String, String)>> = BTreeMap::new();
            for (lock, all) in by_lock {
                for (revision, changes) in all.range(received.since + 1..) {
                    for change in changes.iter().filter(|change| change["session"] == *session) {
                        let entry = (lockers::lock(*lock), text(change, "op")?, text(change, "claim")?);
                        expected.entry(*revision).or_default().insert(entry);
                    }
                }
            }
            let mut actual: BTreeMap<u64, BTreeSet<(String, String, String)>> = BTreeMap::new();
            for (revision, changes) in &received.revisions {
                for change in changes.iter().filter(|change| change["op"] != "session-ended") {
                    let entry = (text(change, "lock")?, text(change, "op")?, text(change, "claim")?);
                    actual.entry(*revision).or_default().insert(entry);
                }
            }
            let expected: Vec<_> = expected.into_iter().collect();
            same(received, &expected, &actual.into_iter().collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

/// Checks that revisions strictly increase.
fn in_order(received: &Received) -> Result<(), DeliveryViolation> {
    let mut last = received.since;
    for (revision, _) in &received.revisions {
        if *revision <= last {
            return Err(DeliveryViolation(format!("{} received {revision} after {last}", received.name)));
        }
        last = *revision;
    }
    Ok(())
}

/// Fails with the first difference.
fn same<T: PartialEq + fmt::Debug>(
    received: &Received,
    expected: &[(u64, T)],
    actual: &[(u64, T)],
) -> Result<(), DeliveryViolation> {
    let first = expected.iter().zip(actual).position(|(expected, actual)| expected != actual);
    let first = first.or_else(|| (expected.len() != actual.len()).then(|| expected.len().min(actual.len())));
    match first {
        None => Ok(()),
        Some(at) => Err(DeliveryViolation(format!(
            "{} since {}: change {at} is {:?} and not {:?}, the one before {:?}; {} received, {} expected",
            received.name,
            received.since,
            actual.get(at),
            expected.get(at),
            at.checked_sub(1).and_then(|before| actual.get(before)),
            actual.len(),
            expected.len(),
        ))),
    }
}

/// Consumes a delete that may have taken effect at `revision`, and returns whether there was one.
fn take_delete(open: Option<&mut Vec<Option<u64>>>, revision: u64) -> bool {
    let Some(open) = open else { return false };
    let exact = open.iter().position(|at| *at == Some(revision));
    let found = exact.or_else(|| open.iter().position(Option::is_none));
    found.map(|at| open.swap_remove(at)).is_some()
}

fn text(change: &Value, name: &str) -> Result<String> {
    change[name].as_str().map(str::to_owned).with_context(|| format!("{change} has no {name}"))
}

fn effect(change: &Value) -> Result<(String, KeyEffect)> {
    let effect = match change["op"].as_str() {
        Some("put") => KeyEffect::Put(text(change, "value")?),
        Some("delete") => KeyEffect::Delete,
        _ => anyhow::bail!("{change} is no change of a key that is written here"),
    };
    Ok((text(change, "key")?, effect))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn put(key: &str, value: &str, outcome: WriteOutcome) -> KeyWrite {
        KeyWrite { key: key.to_owned(), effect: KeyEffect::Put(value.to_owned()), outcome }
    }

    fn received(since: u64, revisions: &[(u64, &str, &str)]) -> Received {
        let revisions = revisions.iter().map(|(revision, key, value)| {
            (*revision, vec![json!({"op": "put", "key": key, "value": value})])
        });
        Received {
            name: "w".to_owned(),
            target: WatchTarget::Keys(vec!["a".to_owned()]),
            since,
            revisions: revisions.collect(),
            up_to: 9,
            is_over: false,
            resumptions: 0,
            broken: None,
        }
    }

    fn checked(received: Vec<Received>) -> Result<CheckSummary> {
        let written = vec![
            put("a", "1", WriteOutcome::At(1)),
            put("b", "2", WriteOutcome::At(2)),
            put("a", "3", WriteOutcome::Unknown),
            put("a", "4", WriteOutcome::At(4)),
        ];
        let state = [("a", "4"), ("b", "2")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        RunRecord { written, state: state.into(), acked_grants: Vec::new(), received, last: 9 }.check()
    }

    #[test]
    #[ignore = "the long form of the watchers of upgrade, and those of the simulation: make soak"]
    fn a_watcher_that_received_everything_once_and_in_order_passes() {
        checked(vec![received(0, &[(1, "a", "1"), (4, "a", "4")]), received(1, &[(4, "a", "4")])]).unwrap();
        // A write of unknown outcome may have been applied, if all watchers agree.
        let seen = || received(0, &[(1, "a", "1"), (3, "a", "3"), (4, "a", "4")]);
        checked(vec![seen(), seen()]).unwrap();
    }

    #[test]
    #[ignore = "the long form of the watchers of upgrade, and those of the simulation: make soak"]
    fn gaps_duplicates_reordering_phantom_events_and_disagreement_are_detected() {
        let first = (1, "a", "1");
        let last = (4, "a", "4");
        for bad in [
            vec![received(0, &[first])],
            vec![received(0, &[last])],
            vec![received(0, &[first, first, last])],
            vec![received(0, &[last, first])],
            vec![received(0, &[first, (2, "b", "2"), last])],
            vec![received(0, &[first, last, (5, "a", "5")])],
            vec![received(0, &[first, (3, "a", "3"), last]), received(0, &[first, last])],
            vec![received(0, &[first, (2, "a", "3"), (3, "a", "3"), last])],
        ] {
            let failure = checked(bad).expect_err("a bad list passes");
            assert!(failure.is::<DeliveryViolation>(), "{failure:#}");
        }
    }
}
