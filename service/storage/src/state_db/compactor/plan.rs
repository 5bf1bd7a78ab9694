//! Divides a compaction into steps that each need the space of a few files.
//!
//! A flushed file spans all keys, so RocksDB merges it with a whole level at once, and frees nothing until it has written that
//! level again. Here such a file is first cut where the files below it begin. Each piece then overlaps one file of each level, and
//! moves down by itself.
//!
//! ```text
//!   level 0 ── cut ──▶ level 1 ──▶ level 2, while level 0 has more ──▶ the next level with files ──▶ … ──▶ the last level
//! ```
//!
//! RocksDB checks each step and completes its inputs, so a wrong choice costs space or time, but no data.

use std::collections::BTreeSet;

use holdfast_rocksdb::TableFile;

use super::{Compaction, Files};
use crate::LAST_LEVEL;

/// One compaction of RocksDB.
pub(super) struct Step<'a> {
    /// The files that it moves or rewrites, all of one level.
    pub(super) own: Vec<&'a TableFile>,
    /// The files of the output level that it merges them with.
    pub(super) merged: Vec<&'a TableFile>,
    pub(super) level: i32,
    /// Whether its files end where those of lower levels begin.
    pub(super) is_cut: bool,
}

/// The work that is left of a compaction. The files change between its steps, so each step is chosen from the current ones.
pub(super) struct Plan<'a> {
    request: &'a Compaction,
    /// A file that has only newer rows is left alone. Otherwise the work would not end under writes.
    last_sequence: u64,
    rewritten: BTreeSet<String>,
    skipped: BTreeSet<String>,
    file_bytes: u64,
}

pub(super) fn size<'a>(files: impl IntoIterator<Item = &'a TableFile>) -> u64 {
    files.into_iter().map(|file| file.bytes).sum()
}

/// Returns whether two files could become one. No file below level 0 spans two tables.
pub(super) fn can_merge(one: &TableFile, other: &TableFile) -> bool {
    one.level > 0 && one.level == other.level && one.first_key.first() == other.first_key.first()
}

impl<'r> Plan<'r> {
    pub(super) fn new(request: &'r Compaction, files: &[TableFile], file_bytes: u64) -> Self {
        let is_rewritten = |file: &&TableFile| match &request.rewritten {
            Files::All => true,
            Files::WithDeletions => file.deletions > 0,
            Files::Named(names) => names.contains(&file.name),
        };
        Self {
            request,
            last_sequence: files.iter().map(|file| file.newest_sequence).max().unwrap_or(0),
            rewritten: files.iter().filter(is_rewritten).map(|file| file.name.clone()).collect(),
            skipped: BTreeSet::new(),
            file_bytes,
        }
    }

    /// Leaves the files of a step where they are.
    pub(super) fn skip(&mut self, step: &Step<'_>) {
        self.skipped.extend(step.own.iter().map(|file| file.name.clone()));
    }

    /// Chooses the next step, which exceeds `budget` only if it cannot be divided.
    pub(super) fn next<'a>(&self, files: &'a [TableFile], budget: u64) -> Option<Step<'a>> {
        self.next_move(files, budget).or_else(|| self.next_rewrite(files, budget))
    }

    fn is_open(&self, file: &TableFile) -> bool {
        !self.skipped.contains(&file.name)
    }

    fn must_move(&self, file: &TableFile) -> bool {
        let mut ranges = self.request.ranges.iter();
        file.level < LAST_LEVEL
            && file.oldest_sequence <= self.last_sequence
            && self.is_open(file)
            && ranges.any(|range| *range.start() <= file.last_key && file.first_key <= *range.end())
    }

    fn next_move<'a>(&self, files: &'a [TableFile], budget: u64) -> Option<Step<'a>> {
        let of_level = |level: i32| files.iter().filter(move |file| file.level == level);
        let mut flushed: Vec<_> = of_level(0).rev().filter(|file| self.must_move(file)).collect();
        if flushed.is_empty() {
            let first = files.iter().position(|file| self.must_move(file))?;
            let below = files.iter().map(|file| file.level).find(|level| files[first].level < *level);
            let own = files[first..].iter().take_while(|file| self.must_move(file));
            return self.move_to(below.unwrap_or(LAST_LEVEL), own, files, budget);
        }

        // Level 1 is emptied first, because the cut would merge all of it.
        let pieces = of_level(1).filter(|file| self.is_open(file));
        if let Some(step) = self.move_to(2, pieces, files, budget) {
            return Some(step);
        }
        // A file that did not fit by itself may shrink with the newer ones, which RocksDB cannot move without it.
        let takes_all = of_level(0).any(|file| !self.is_open(file));
        while flushed.len() > 1 && budget < size(flushed.iter().copied()) && !takes_all {
            flushed.pop();
        }
        Some(Step { own: flushed, merged: Vec::new(), level: 1, is_cut: true })
    }

    /// Moves the first of the `candidates` to `level`, with as many of its neighbors as fit. If it overlaps too much by itself, the
    /// step only cuts it.
    fn move_to<'a>(
        &self,
        level: i32,
        mut candidates: impl Iterator<Item = &'a TableFile>,
        files: &'a [TableFile],
        budget: u64,
    ) -> Option<Step<'a>> {
        let first = candidates.next()?;
        let lower: Vec<_> = files.iter().filter(|file| file.level == level).collect();
        let start = lower.partition_point(|file| file.last_key < first.first_key);
        let end_of = |last: &TableFile| lower.partition_point(|file| file.first_key <= last.last_key);
        let lower_bytes = |last: &TableFile| size(lower[start..end_of(last)].iter().copied());
        let mut own = vec![first];
        let mut range = start..end_of(first);
        let can_be_cut = range.len() > 1 && first.first_key < lower[range.end - 1].first_key;
        if can_be_cut && budget < first.bytes + lower_bytes(first) {
            return Some(Step { own, merged: Vec::new(), level: first.level, is_cut: true });
        }

        for next in candidates.take_while(|next| can_merge(first, next)) {
            if budget < size(own.iter().copied()) + next.bytes + lower_bytes(next) {
                break;
            }
            own.push(next);
            range.end = end_of(next);
        }
        // Otherwise each compaction would leave more small files.
        let is_small = |file: &&TableFile| {
            file.first_key.first() == first.first_key.first() && file.bytes < self.file_bytes / 4
        };
        range.start -= usize::from(lower[..range.start].last().is_some_and(is_small));
        range.end += usize::from(lower.get(range.end).is_some_and(is_small));
        Some(Step { own, merged: lower[range].to_vec(), level, is_cut: true })
    }

    fn next_rewrite<'a>(&self, files: &'a [TableFile], budget: u64) -> Option<Step<'a>> {
        let is_due = |file: &TableFile| self.rewritten.contains(&file.name) && self.is_open(file);
        let mut due = files.iter().skip_while(|file| !is_due(file));
        let first = due.next()?;
        let mut own = vec![first];
        for next in due.take_while(|next| is_due(next) && can_merge(first, next)) {
            if budget < size(own.iter().copied()) + next.bytes {
                break;
            }
            own.push(next);
        }
        Some(Step { own, merged: Vec::new(), level: first.level, is_cut: false })
    }
}
