//! The budget of one read of the state. It counts at the tables, so no query can exceed it or outlive its request.

use std::cell::Cell;
use std::ops::Bound;

use holdfast_core::domain::{FailureKind, Fault, Row, RowVisitor, Table, Tables, View};
use holdfast_raft::StateReader;
use tokio_util::sync::CancellationToken;

use crate::pacing::{self, Timer};

/// The rows that a read may examine on an async worker. A larger one starts again on a blocking thread.
const INLINE_ROWS_MAX: usize = 1_280;
/// The bytes that it may read there.
const INLINE_BYTES_MAX: usize = 4 << 20;
/// The rows and bytes on a busy worker: enough for one key, lock or session.
const BUSY_ROWS_MAX: usize = 32;
const BUSY_BYTES_MAX: usize = 64 << 10;
/// The memory that a decoded row takes besides its bytes.
const ROW_BYTES: usize = 128;
/// The rows of a scan that are counted at a time.
const SCANNED_ROWS_PER_CHECK: usize = 64;

/// The work that one read may still do.
#[derive(Debug)]
pub struct Meter {
    rows: Cell<usize>,
    bytes: Cell<usize>,
    cancelled: Option<CancellationToken>,
    is_exceeded: Cell<bool>,
    _timer: Option<Timer>,
}

/// Tables whose reads fail once their [`Meter`] has run out.
#[derive(Debug)]
pub struct Metered<'a, T = StateReader<'a>> {
    tables: &'a T,
    meter: &'a Meter,
}

impl Meter {
    pub const fn new(rows: usize, bytes: usize) -> Self {
        Self {
            rows: Cell::new(rows),
            bytes: Cell::new(bytes),
            cancelled: None,
            is_exceeded: Cell::new(false),
            _timer: None,
        }
    }

    /// Returns the budget of a read on an async worker. Drop it as soon as the read ends.
    pub fn inline() -> Self {
        let (rows, bytes) = if pacing::is_busy() {
            (BUSY_ROWS_MAX, BUSY_BYTES_MAX)
        } else {
            (INLINE_ROWS_MAX, INLINE_BYTES_MAX)
        };
        Self { _timer: Some(Timer::start()), ..Self::new(rows, bytes) }
    }

    /// Returns the budget of a read that limits its own size.
    pub const fn unlimited() -> Self {
        Self::new(usize::MAX, usize::MAX)
    }

    /// Also ends the read when its request is cancelled.
    pub fn until(self, cancelled: &CancellationToken) -> Self {
        Self { cancelled: Some(cancelled.clone()), ..self }
    }

    /// Returns whether a read failed because of this budget.
    pub const fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }

    /// Passes a view that counts against this budget to `read`.
    pub fn read<T: Tables, R>(
        &self,
        view: &View<'_, T>,
        read: impl FnOnce(&View<'_, Metered<'_, T>>) -> R,
    ) -> R {
        read(&View::new(&Metered { tables: view.tables(), meter: self }))
    }

    fn take(&self, table: Table, rows: usize, bytes: usize) -> Result<(), Fault> {
        // A read passes over these indexes of all namespaces, and keeps nothing of them.
        let bytes = if matches!(table, Table::ConfigChange | Table::Superseded) {
            0
        } else {
            bytes + rows * ROW_BYTES
        };
        self.spend(table, rows, bytes)
    }

    fn spend(&self, table: Table, rows: usize, bytes: usize) -> Result<(), Fault> {
        let is_cancelled = self.cancelled.as_ref().is_some_and(CancellationToken::is_cancelled);
        let left = self.rows.get().checked_sub(rows).zip(self.bytes.get().checked_sub(bytes));
        let Some((rows, bytes)) = left.filter(|_| !is_cancelled && !self.is_exceeded()) else {
            self.is_exceeded.set(true);
            let reason = "the read is cancelled or over its budget".to_owned();
            return Err(Fault::Read { table, reason, kind: FailureKind::Nothing });
        };
        self.rows.set(rows);
        self.bytes.set(bytes);
        Ok(())
    }

    /// Reads at most one row more than the budget has left. An empty range costs a seek too.
    fn take_range(
        &self,
        table: Table,
        limit: usize,
        read: impl FnOnce(usize) -> Result<Vec<Row>, Fault>,
    ) -> Result<Vec<Row>, Fault> {
        let rows = read(limit.min(self.rows.get().saturating_add(1)))?;
        self.take(table, rows.len().max(1), rows.iter().map(|(key, value)| key.len() + value.len()).sum())?;
        Ok(rows)
    }
}

impl<'a, T: Tables> Metered<'a, T> {
    /// Returns a view of the same state without the budget.
    pub const fn unmetered(&self) -> View<'a, T> {
        View::new(self.tables)
    }
}

impl<T: Tables> Tables for Metered<'_, T> {
    /// Counts only the rows: the visitor limits what it keeps.
    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        visit: &mut RowVisitor<'_>,
    ) -> Result<(), Fault> {
        let mut rows = 1;
        self.tables.scan(table, from, to, &mut |key, value| {
            rows += 1;
            (rows < SCANNED_ROWS_PER_CHECK || self.meter.spend(table, std::mem::take(&mut rows), 0).is_ok())
                && visit(key, value)
        })?;
        self.meter.spend(table, rows, 0)
    }

    fn inspect(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.meter.spend(table, 1, 0)?;
        self.tables.inspect(table, key)
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let value = self.tables.get(table, key)?;
        self.meter.take(table, 1, key.len() + value.as_ref().map_or(0, Vec::len))?;
        Ok(value)
    }

    fn range(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        self.meter.take_range(table, limit, |limit| self.tables.range(table, from, to, limit))
    }

    fn range_back(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        self.meter.take_range(table, limit, |limit| self.tables.range_back(table, from, to, limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every table has five rows of 1,000 bytes.
    struct FiveRows;

    impl Tables for FiveRows {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
            Ok(Some(vec![0; 1_000]))
        }

        fn range(&self, _: Table, _: Bound<&[u8]>, _: Bound<&[u8]>, limit: usize) -> Result<Vec<Row>, Fault> {
            Ok(vec![(Vec::new(), vec![0; 1_000]); limit.min(5)])
        }

        fn range_back(
            &self,
            table: Table,
            from: Bound<&[u8]>,
            to: Bound<&[u8]>,
            limit: usize,
        ) -> Result<Vec<Row>, Fault> {
            self.range(table, from, to, limit)
        }
    }

    fn list(meter: &Meter) -> Option<usize> {
        let all = Bound::Unbounded;
        let rows = Metered { tables: &FiveRows, meter }.range(Table::Session, all, all, usize::MAX);
        assert_eq!(rows.is_err(), meter.is_exceeded());
        rows.ok().map(|rows| rows.len())
    }

    #[test]
    fn a_read_is_whole_or_fails() {
        let bytes = 5 * (1_000 + ROW_BYTES);
        assert_eq!(list(&Meter::new(5, bytes)), Some(5));
        assert_eq!(list(&Meter::new(4, bytes)), None);
        assert_eq!(list(&Meter::new(5, bytes - 1)), None);
        let meter = Meter::new(9, usize::MAX);
        assert_eq!([list(&meter), list(&meter)], [Some(5), None]);
    }

    #[test]
    fn a_read_ends_with_its_request() {
        let cancelled = CancellationToken::new();
        let meter = Meter::unlimited().until(&cancelled);
        assert_eq!(list(&meter), Some(5));
        cancelled.cancel();
        assert_eq!(list(&meter), None);
    }

    #[test]
    fn after_a_slow_read_only_small_ones_stay_on_the_worker() {
        let fits = |rows| Meter::inline().take(Table::Session, rows, 0).is_ok();
        assert!(fits(1_000));
        pacing::make_busy();
        assert_eq!((fits(10), fits(1_000)), (true, false));
    }
}
