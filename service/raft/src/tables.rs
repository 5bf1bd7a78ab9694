//! The core's tables over the state database: a row's key on disk is its table's number, then its key.

use std::cell::RefCell;
use std::ops::{Bound, ControlFlow};

use holdfast_core::domain::{self, Changes, Fault, Row, Table, Tables};
pub(super) use holdfast_storage::state_db::RAFT_ROWS;
use holdfast_storage::state_db::{StateDb, StateView};
use holdfast_storage::sticky_error::StorageError;

/// Most keys fit a buffer of this size.
const KEY_BYTES: usize = 128;

/// The tables at one moment.
pub struct StateReader<'a> {
    view: &'a StateView<'a>,
}

impl<'a> StateReader<'a> {
    /// The tables of a view.
    pub(super) fn new(view: &'a StateView<'a>) -> Self {
        Self { view }
    }
}

/// The current tables, without a snapshot. Only for the single writer, because no other task changes them while it
/// reads.
pub(super) struct LiveReader<'a> {
    state: &'a StateDb,
    /// Reused between lookups to avoid allocations.
    key_buffer: RefCell<Vec<u8>>,
}

impl<'a> LiveReader<'a> {
    /// The tables of a state.
    pub(super) fn new(state: &'a StateDb) -> Self {
        Self { state, key_buffer: RefCell::new(Vec::with_capacity(KEY_BYTES)) }
    }
}

fn fault(table: Table, error: &StorageError) -> Fault {
    Fault::Read { table, reason: error.to_string(), kind: holdfast_storage::failure::kind_of(error) }
}

fn row_key(table: Table, key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(1 + key.len());
    put_row_key(&mut full, table, key);
    full
}

fn put_row_key(to: &mut Vec<u8>, table: Table, key: &[u8]) {
    to.push(table.number());
    to.extend_from_slice(key);
}

/// The first key at or after a lower bound.
fn start(table: Table, from: Bound<&[u8]>) -> Vec<u8> {
    match from {
        Bound::Included(key) => row_key(table, key),
        Bound::Excluded(key) => successor(row_key(table, key)),
        Bound::Unbounded => vec![table.number()],
    }
}

/// The first key beyond an upper bound.
fn end(table: Table, to: Bound<&[u8]>) -> Vec<u8> {
    match to {
        Bound::Included(key) => successor(row_key(table, key)),
        Bound::Excluded(key) => row_key(table, key),
        Bound::Unbounded => vec![table.number() + 1],
    }
}

/// The smallest key above `key`.
fn successor(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

/// The callback of a database scan.
type RowVisitor<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

/// Adapts a visitor of the core to a database scan.
fn within_table(mut visit: impl FnMut(&[u8], &[u8]) -> bool) -> impl FnMut(&[u8], &[u8]) -> ControlFlow<()> {
    move |key, value| if visit(&key[1..], value) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

/// Returns up to `limit` rows of a range. `scan` receives the inclusive start key and the exclusive end key.
fn range(
    table: Table,
    from: Bound<&[u8]>,
    to: Bound<&[u8]>,
    limit: usize,
    scan: impl FnOnce(&[u8], &[u8], &mut RowVisitor<'_>) -> Result<(), StorageError>,
) -> Result<Vec<Row>, Fault> {
    let mut rows = Vec::new();
    if limit == 0 {
        return Ok(rows);
    }
    let mut visit = |key: &[u8], value: &[u8]| {
        rows.push((key[1..].to_vec(), value.to_vec()));
        if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    scan(&start(table, from), &end(table, to), &mut visit).map_err(|error| fault(table, &error))?;
    Ok(rows)
}

impl Tables for StateReader<'_> {
    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        visit: &mut domain::RowVisitor<'_>,
    ) -> Result<(), Fault> {
        self.view
            .scan(&start(table, from), &end(table, to), within_table(visit))
            .map_err(|error| fault(table, &error))
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.view.get(&row_key(table, key)).map_err(|error| fault(table, &error))
    }

    fn range(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        range(table, from, to, limit, |start, end, visit| self.view.scan(start, end, visit))
    }

    fn range_back(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        range(table, from, to, limit, |start, end, visit| self.view.scan_back(start, end, visit))
    }
}

impl Tables for LiveReader<'_> {
    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        visit: &mut domain::RowVisitor<'_>,
    ) -> Result<(), Fault> {
        self.state
            .scan(&start(table, from), &end(table, to), within_table(visit))
            .map_err(|error| fault(table, &error))
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let mut key_buffer = self.key_buffer.borrow_mut();
        key_buffer.clear();
        put_row_key(&mut key_buffer, table, key);
        self.state.get(&key_buffer).map_err(|error| fault(table, &error))
    }

    fn range(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        range(table, from, to, limit, |start, end, visit| self.state.scan(start, end, visit))
    }

    fn range_back(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        range(table, from, to, limit, |start, end, visit| self.state.scan_back(start, end, visit))
    }
}

/// Converts a batch's changes to database rows, in key order.
pub(super) fn rows(changes: Changes) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
    changes.into_iter().map(|((table, key), value)| (row_key(table, &key), value))
}

/// Like [`rows`], without an allocation for each.
pub(super) fn for_each_row(changes: Changes, mut visit: impl FnMut(&[u8], Option<&[u8]>)) {
    let mut full = Vec::with_capacity(KEY_BYTES);
    for ((table, key), value) in changes {
        full.clear();
        put_row_key(&mut full, table, &key);
        visit(&full, value.as_deref());
    }
}
