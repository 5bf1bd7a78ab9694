//! The sizes of the entries in the log, for limits in bytes.

use std::collections::VecDeque;

/// A running total of entry sizes. Positions outside the log count as its nearest end.
#[derive(Debug, Default)]
pub struct EntrySizes {
    /// The index of the first entry.
    first: u64,
    /// The total before the first entry.
    base: u64,
    /// The total up to and including each entry.
    totals: VecDeque<u64>,
}

impl EntrySizes {
    /// The bytes of all entries after `index`; of the whole log for `None`.
    pub fn bytes_after(&self, index: Option<u64>) -> u64 {
        self.total(self.totals.len()) - self.total(self.count_up_to(index))
    }

    /// The size of the largest entry after `index`.
    pub fn largest_after(&self, index: Option<u64>) -> u64 {
        let counts = self.count_up_to(index)..self.totals.len();
        counts.map(|count| self.total(count + 1) - self.total(count)).max().unwrap_or(0)
    }

    /// The lowest index to purge up to so that the entries left up to `last` have at most `bytes`; `None` if they do already.
    pub fn purge_point(&self, last: u64, bytes: u64) -> Option<u64> {
        let excess = self.total(self.count_up_to(Some(last))).saturating_sub(bytes);
        (self.base < excess).then(|| self.first + self.totals.partition_point(|total| *total < excess) as u64)
    }

    /// Adds the entry that follows the last one, or the first entry of an empty log.
    pub(super) fn push(&mut self, index: u64, bytes: usize) {
        if self.totals.is_empty() {
            self.first = index;
        }
        self.totals.push_back(self.total(self.totals.len()) + bytes as u64);
    }

    pub(super) fn truncate_after(&mut self, index: Option<u64>) {
        self.totals.truncate(self.count_up_to(index));
    }

    /// Removes the entries up to `index`, and returns their bytes.
    pub(super) fn purge(&mut self, index: u64) -> u64 {
        let count = self.count_up_to(Some(index));
        let bytes = self.total(count) - self.base;
        self.totals.drain(..count);
        self.first += count as u64;
        self.base += bytes;
        bytes
    }

    fn count_up_to(&self, index: Option<u64>) -> usize {
        let count = index.map_or(0, |index| index.saturating_add(1).saturating_sub(self.first));
        usize::try_from(count).unwrap_or(usize::MAX).min(self.totals.len())
    }

    /// The total up to and including the first `count` entries.
    fn total(&self, count: usize) -> u64 {
        count.checked_sub(1).map_or(self.base, |last| self.totals[last])
    }
}

#[cfg(test)]
mod tests {
    use super::EntrySizes;

    #[test]
    fn sizes_follow_appends_truncations_and_purges() {
        let mut sizes = EntrySizes::default();
        for (index, bytes) in (5..).zip([1, 10, 100, 1_000]) {
            sizes.push(index, bytes);
        }
        assert_eq!(
            [None, Some(2), Some(6), Some(99)].map(|at| sizes.bytes_after(at)),
            [1_111, 1_111, 1_100, 0]
        );
        let points = [111, 110, 109, 100, 99].map(|bytes| sizes.purge_point(7, bytes));
        assert_eq!(points, [None, Some(5), Some(6), Some(6), Some(7)]);
        sizes.truncate_after(Some(7));
        assert_eq!((sizes.purge(5), sizes.bytes_after(None)), (1, 110));
        assert_eq!((sizes.purge_point(7, 110), sizes.purge_point(7, 100)), (None, Some(6)));
        assert_eq!(sizes.purge(20), 110);
        sizes.push(21, 7);
        assert_eq!((sizes.bytes_after(Some(20)), sizes.purge_point(21, 0)), (7, Some(21)));
    }
}
