//! The operating state: whether the cluster has handed over to a successor, and until when it waits for the leases of a
//! predecessor.

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::sessions::session::Session;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::tables::record;
use crate::domain::{Command, Fault, Outcome, Rejection, SessionSpec, Success, Table, Tables, View};
use crate::limits::{PAGE_ROWS_MAX, RAISED_REVISION_MAX};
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
    /// Ends a retirement.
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
        )
    }
}

impl SessionSpec {
    /// Returns how long after its last keepalive a session can keep others from its locks.
    #[must_use]
    pub const fn exclusion_ms(&self) -> u64 {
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
                if longest.as_ref().is_none_or(|(_, other)| other.exclusion_ms() < spec.exclusion_ms()) {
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
            OperatingCommand::Resume => state.is_retired = false,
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
