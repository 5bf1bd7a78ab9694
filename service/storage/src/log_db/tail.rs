//! The end of the log in memory.

use std::collections::VecDeque;

use bytes::Bytes;

/// Replication and apply read the newest entries. This many bytes of them are cached outside RocksDB.
pub(super) const TAIL_CACHE_BYTES_MAX: usize = 32 << 20;
/// And at most this many, so that their memory is reused while it is still in the CPU cache.
const TAIL_CACHE_ROWS_MAX: usize = 1_024;

/// The newest entries, in memory. Invariant: `rows` are the entries from `start` to the last one of the log.
#[derive(Debug, Default)]
pub(super) struct TailCache {
    pub(super) start: u64,
    rows: VecDeque<Bytes>,
    pub(super) bytes: usize,
}

impl TailCache {
    pub(super) fn starting_at(start: u64) -> Self {
        Self { start, ..Self::default() }
    }

    fn end(&self) -> u64 {
        self.start + u64::try_from(self.rows.len()).unwrap_or(u64::MAX)
    }

    pub(super) fn append(&mut self, first: u64, rows: Vec<Bytes>) {
        if first != self.end() {
            *self = Self::starting_at(first);
        }
        self.bytes += rows.iter().map(Bytes::len).sum::<usize>();
        self.rows.extend(rows);
    }

    /// Drops the oldest rows beyond the limits, but none after `flushed`: the database may not have those yet.
    pub(super) fn evict(&mut self, flushed: Option<u64>) {
        while (self.bytes > TAIL_CACHE_BYTES_MAX || self.rows.len() > TAIL_CACHE_ROWS_MAX)
            && Some(self.start) <= flushed
        {
            self.drop_first();
        }
    }

    fn drop_first(&mut self) {
        if let Some(row) = self.rows.pop_front() {
            self.bytes -= row.len();
            self.start += 1;
        }
    }

    pub(super) fn truncate(&mut self, end: u64) {
        while end < self.end() && !self.rows.is_empty() {
            self.bytes -= self.rows.pop_back().map_or(0, |row| row.len());
        }
        self.start = self.start.min(end);
    }

    pub(super) fn purge(&mut self, start: u64) {
        while self.start < start && !self.rows.is_empty() {
            self.drop_first();
        }
        self.start = self.start.max(start);
    }

    /// `None` when the rows begin before the tail.
    pub(super) fn read(&self, start: u64, end: u64, bytes_max: usize) -> Option<Vec<(u64, Bytes)>> {
        let skip = usize::try_from(start.checked_sub(self.start)?).unwrap_or(usize::MAX);
        let mut rows = Vec::new();
        let mut bytes = 0;
        for (index, row) in (start..end).zip(self.rows.iter().skip(skip)) {
            if !rows.is_empty() && bytes_max <= bytes {
                break;
            }
            bytes += row.len();
            rows.push((index, row.clone()));
        }
        Some(rows)
    }
}
