//! Idempotency records: the first outcome of a request with an idempotency key, stored for its
//! retries.

use serde::{Deserialize, Serialize};

use crate::LogTime;
use crate::domain::entry::Entry;
use crate::domain::low_water_marks::Index;
use crate::domain::machine::OldestTimes;
use crate::domain::tables::key::KeyReader;
use crate::domain::{
    Fault, Meta, Outcome, Rejection, ReplayKey, Table, Tables, View, tables::key, tables::record,
};
use crate::limits::{DROPPED_PER_ENTRY_MAX, REPLAY_ANSWER_BYTES_MAX};

/// The idempotency record of a request, keyed by its scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replay {
    /// The hash of the request.
    pub(crate) fingerprint: [u8; 32],
    /// The time at which the request was applied.
    pub(crate) time: LogTime,
    /// Its key in the age index.
    pub(crate) sequence: u64,
    /// The encoded outcome; `None` if it was too large to store.
    pub(crate) answer: Option<Vec<u8>>,
}

/// A row of the age index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplayAge {
    /// The record's key.
    pub(crate) scope: [u8; 32],
    /// The time at which the request was applied.
    pub(crate) time: LogTime,
}

impl Replay {
    pub(crate) fn answer_bytes(&self) -> u64 {
        self.answer.as_ref().map_or(0, |answer| answer.len() as u64)
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns whether an idempotency key has a record, which may have expired.
    pub fn has_replay(&self, replay: &ReplayKey) -> Result<bool, Fault> {
        Ok(self.tables().get(Table::Replay, &key::replay(&replay.scope))?.is_some())
    }

    /// Returns the fingerprint in the record of a scope, which may have expired.
    pub fn replay_fingerprint(&self, scope: &[u8; 32]) -> Result<Option<[u8; 32]>, Fault> {
        let stored: Option<Replay> = record::read(self.tables(), Table::Replay, &key::replay(scope))?;
        Ok(stored.map(|stored| stored.fingerprint))
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Returns the outcome for a retried request, or `None` if the command must run.
    pub(crate) fn replayed(&self, replay: &ReplayKey) -> Result<Option<Outcome>, Fault> {
        if self.bugs().replay_reevaluated {
            return Ok(None);
        }
        let key = key::replay(&replay.scope);
        let Some(stored) = self.rows.read::<Replay>(Table::Replay, &key)? else {
            return Ok(None);
        };
        // An expired record can still exist, because each entry deletes only a few.
        if self.meta.settings.replay_ms <= self.meta.time.ms_since(stored.time) {
            return Ok(None);
        }
        if stored.fingerprint != replay.fingerprint {
            return Ok(Some(Err(Rejection::ReplayKeyReused)));
        }
        // The command has run, so it must not run again even though its response is gone.
        let Some(answer) = stored.answer else {
            return Ok(Some(Err(Rejection::ReplayAnswerNotKept)));
        };
        let damaged = |_| Fault::damaged(Table::Replay, &key, "cannot decode the stored response");
        postcard::from_bytes(&answer).map(Some).map_err(damaged)
    }

    /// Stores the outcome of a request, replacing an expired record of the same scope.
    pub(crate) fn remember(&mut self, replay: &ReplayKey, outcome: &Outcome) -> Result<Replay, Fault> {
        self.forget(&replay.scope)?;
        let answer = postcard::to_stdvec(outcome).expect("an outcome holds only plain data");
        let kept = answer.len() <= REPLAY_ANSWER_BYTES_MAX;
        let time = self.meta.time;
        let sequence = self.meta.counters.replay_next;
        let stored =
            Replay { fingerprint: replay.fingerprint, time, sequence, answer: kept.then_some(answer) };
        let counters = &mut self.meta.counters;
        counters.replay_next += 1;
        counters.replay_records += 1;
        counters.replay_bytes += stored.answer_bytes();
        self.rows.put(Table::Replay, key::replay(&replay.scope), &stored);
        self.rows.put(Table::ReplayAge, key::replay_age(sequence), &ReplayAge { scope: replay.scope, time });
        self.oldest.replay = self.oldest.replay.min(time);
        Ok(stored)
    }

    fn forget(&mut self, scope: &[u8; 32]) -> Result<(), Fault> {
        if let Some(stored) = self.rows.read::<Replay>(Table::Replay, &key::replay(scope))? {
            self.delete_replay(scope, stored.sequence, stored.answer_bytes());
            self.discharge_replay(&stored)?;
        }
        Ok(())
    }

    /// Deletes a record that exists. The caller removes it from its account.
    pub(crate) fn delete_replay(&mut self, scope: &[u8; 32], sequence: u64, answer_bytes: u64) {
        self.rows.delete(Table::Replay, key::replay(scope));
        self.rows.delete(Table::ReplayAge, key::replay_age(sequence));
        self.meta.counters.replay_records -= 1;
        self.meta.counters.replay_bytes -= answer_bytes;
    }

    /// Deletes the oldest records while there are too many, or they are too large or too old.
    pub(crate) fn drop_replays(&mut self) -> Result<(), Fault> {
        for _ in 0..DROPPED_PER_ENTRY_MAX {
            if !self.meta.is_replay_droppable(self.oldest.replay) {
                break;
            }
            let Some((key, value)) = self.rows.first(Index::Replays)? else {
                self.oldest.replay = OldestTimes::NEVER;
                break;
            };
            KeyReader::new(Table::ReplayAge, &key).number()?;
            let oldest: ReplayAge = record::open(Table::ReplayAge, &key, &value)?;
            self.oldest.replay = oldest.time;
            if self.meta.is_replay_droppable(oldest.time) {
                self.forget(&oldest.scope)?;
            }
        }
        Ok(())
    }
}

impl Meta {
    /// Returns whether the oldest idempotency record, which is from `time`, is due for deletion.
    pub(crate) fn is_replay_droppable(&self, time: LogTime) -> bool {
        let Self { settings, counters, .. } = self;
        let too_many = settings.replay_records_max < counters.replay_records
            || settings.replay_bytes_max < counters.replay_bytes;
        counters.replay_records > 0 && (too_many || settings.replay_ms <= self.time.ms_since(time))
    }
}
