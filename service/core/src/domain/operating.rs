//! The operating state: whether the cluster has handed over to a successor, and until when it waits for the leases of a
//! predecessor.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::sessions::session::Session;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::tables::record;
use crate::domain::{
    Command, Fault, HandOver, Outcome, Rejection, SessionSpec, Success, SuccessionCommand, Table, Tables,
    TakeOver, View,
};
use crate::limits::{KEY_TTL_SESSION_NAME, PAGE_ROWS_MAX, RAISED_REVISION_MAX};
use crate::{LogTime, Revision, SessionId};

/// The row of [`Table::OperatingState`]. The default, an active cluster, has none.
///
/// The two parts are independent, so that a retirement and its end cannot shorten a quiet period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatingState {
    /// Whether the state is frozen, because a successor may continue from it.
    pub is_retired: bool,
    /// No session is created before this time.
    pub quiet_until: LogTime,
}

/// An administrator's change of the whole cluster. Add variants only at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperatingCommand {
    /// Freezes the state.
    Retire,
    /// Ends a retirement, unless the cluster has a successor.
    Resume,
    /// Replaces the quiet period by one that lasts this long from now. Zero ends it.
    Quiet { period_ms: u64 },
    /// Makes every later revision and fencing token higher than this one.
    RaiseRevision { revision: Revision },
}

impl Command {
    /// Returns whether a retired cluster applies it. None of these changes the result of a read.
    #[must_use]
    pub fn works_when_retired(&self) -> bool {
        matches!(
            self.inner(),
            Self::Tick
                | Self::SetEncryptionKey { .. }
                | Self::Operate(OperatingCommand::Retire | OperatingCommand::Resume)
                | Self::Succession(SuccessionCommand::HandOver(_) | SuccessionCommand::TakeOver(_))
        )
    }

    /// Returns whether it can retire the cluster.
    #[must_use]
    pub fn retires(&self) -> bool {
        matches!(
            self.inner(),
            Self::Operate(OperatingCommand::Retire)
                | Self::Succession(SuccessionCommand::HandOver(HandOver { may_retire: true, .. }))
        )
    }

    /// Returns whether it is a forced takeover. That has no events, so whatever follows the state must read it again.
    #[must_use]
    pub fn begins_history(&self) -> bool {
        matches!(
            self.inner(),
            Self::Succession(SuccessionCommand::TakeOver(TakeOver { forced: Some(_), .. }))
        )
    }
}

impl SessionSpec {
    /// Returns the parameters of a session that has only a TTL.
    #[must_use]
    pub const fn with_ttl(ttl_ms: u64) -> Self {
        Self { ttl_ms, name: String::new(), labels: BTreeMap::new(), lock_delay_ms: 0 }
    }

    /// Returns how long after its last keepalive a session can keep others from its locks. One that only lets a key expire has no
    /// client, and so excludes nobody.
    #[must_use]
    pub fn exclusion_ms(&self) -> u64 {
        if self.name == KEY_TTL_SESSION_NAME {
            return 0;
        }
        self.ttl_ms.saturating_add(self.lock_delay_ms)
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns the cluster's operating state.
    pub fn operating_state(&self) -> Result<OperatingState, Fault> {
        Ok(record::read(self.tables(), Table::OperatingState, &[])?.unwrap_or_default())
    }

    /// Returns the live session with the longest [`SessionSpec::exclusion_ms`]. It reads all sessions.
    pub fn longest_session(&self) -> Result<Option<(SessionId, SessionSpec)>, Fault> {
        let mut longest: Option<(SessionId, SessionSpec)> = None;
        let mut range = KeyRange::all();
        loop {
            let rows = record::rows(self.tables(), Table::Session, &range, PAGE_ROWS_MAX)?;
            for (row, value) in &rows {
                let Session { spec, .. } = record::open(Table::Session, row, value)?;
                if longest.as_ref().map_or(0, |(_, other)| other.exclusion_ms()) < spec.exclusion_ms() {
                    longest = Some((KeyReader::new(Table::Session, row).last_session()?, spec));
                }
            }
            let Some((last, _)) = rows.last() else { return Ok(longest) };
            range = range.after(last.clone());
        }
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn operate(&mut self, command: OperatingCommand) -> Result<Outcome, Fault> {
        let mut state = *self.operating;
        match command {
            OperatingCommand::Retire => state.is_retired = true,
            OperatingCommand::Resume => {
                if let Some(rejection) = self.check_no_successor() {
                    return Ok(Err(rejection));
                }
                state.is_retired = false;
            }
            OperatingCommand::Quiet { period_ms: 0 } => state.quiet_until = LogTime::ZERO,
            OperatingCommand::Quiet { period_ms } => state.quiet_until = self.meta.time.after_ms(period_ms),
            OperatingCommand::RaiseRevision { revision } => {
                self.meta.revision = self.meta.revision.max(revision.min(Revision::new(RAISED_REVISION_MAX)));
            }
        }
        self.set_operating_state(state)?;
        Ok(Ok(Success::Done))
    }

    pub(crate) fn set_operating_state(&mut self, state: OperatingState) -> Result<(), Fault> {
        if std::mem::replace(self.operating, state) == state {
            return Ok(());
        }
        let row = Some(state).filter(|state| *state != OperatingState::default());
        self.set_row(Table::OperatingState, Vec::new(), row)
    }

    /// Returns the rejection of a new session during the quiet period.
    pub(crate) fn check_quiet_period(&self) -> Option<Rejection> {
        let remaining_ms = self.operating.quiet_until.ms_since(self.meta.time);
        (remaining_ms > 0).then_some(Rejection::Quiet { remaining_ms })
    }
}
