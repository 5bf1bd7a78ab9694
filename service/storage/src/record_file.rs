//! Reads RocksDB's record files (write-ahead logs and the MANIFEST), and distinguishes a torn last write from damage.
//!
//! The format (`db/log_format.h` of RocksDB): a file is a series of 32 KiB blocks. A record is split into fragments that do
//! not cross blocks. Each fragment has a header of masked CRC-32C (4 bytes), length (2) and type (1); the checksum covers
//! type and payload. Fewer than 7 bytes at the end of a block are padding.
//!
//! Until a write is synced, its sectors reach the disk in any order, and those that did not read as zeros. So the first
//! invalid fragment counts as torn if all of these hold:
//!
//! 1. It is cut short by the end of the file, or one of its sectors is zero.
//! 2. No other length or type, and no single flipped bit, would make it valid.
//! 3. Nothing shows a later write, which would suggest that this one had been synced.

use std::ops::Range;

pub(super) const BLOCK: usize = 32 * 1024;
pub(super) const SECTOR: usize = 512;
const HEADER: usize = 7;

const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// RocksDB stores a checksum rotated and increased by this.
const MASK_DELTA: u32 = 0xa282_ead8;
/// The CRC-32C polynomial, bit-reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// The guarantees of a file's writer about its records.
#[derive(Clone, Copy)]
pub(super) struct WriterGuarantees {
    /// No record ends with a zero byte, so trailing zeros were never written.
    pub(super) ends_nonzero: bool,
    /// Whether a record is only ever synced along with another one, and so is no evidence of a later write.
    pub(super) is_passive: fn(&[u8]) -> bool,
}

/// The first place where a file is not valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InvalidRecord {
    /// The end of the valid records.
    pub(super) valid_len: usize,
    /// The start of the invalid fragment.
    pub(super) offset: usize,
    /// Why it does not count as a torn write; `None` if it does.
    pub(super) damage: Option<&'static str>,
}

/// A valid record.
pub(super) struct FileRecord {
    /// Its position in the file, with headers.
    pub(super) span: Range<usize>,
    pub(super) payload: Vec<u8>,
}

/// A fragment as its header describes it. It may be invalid.
#[derive(Debug, Clone, Copy)]
struct Fragment {
    start: usize,
    end: usize,
    kind: u8,
    masked_checksum: u32,
}

impl Fragment {
    const fn block_end(self) -> usize {
        (self.start / BLOCK + 1) * BLOCK
    }

    const fn checksum(self) -> u32 {
        self.masked_checksum.wrapping_sub(MASK_DELTA).rotate_left(15)
    }

    fn checksum_of(self, payload: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(&[self.kind]), payload)
    }
}

/// The content of a record file.
#[derive(Clone, Copy)]
pub(super) struct RecordFile<'a>(pub(super) &'a [u8]);

impl RecordFile<'_> {
    /// Checks every record.
    pub(super) fn first_invalid(self, rules: WriterGuarantees) -> Option<InvalidRecord> {
        let mut offset = 0;
        let mut record_start = None;
        while offset < self.0.len() {
            let valid_len = record_start.unwrap_or(offset);
            let Some(fragment) = self.valid_fragment(offset) else {
                return Some(InvalidRecord { valid_len, offset, damage: self.damage(offset, rules) });
            };
            record_start = match (fragment.kind, record_start) {
                (FULL, None) | (LAST, Some(_)) => None,
                (FIRST, None) | (MIDDLE, Some(_)) => Some(valid_len),
                _ => {
                    return Some(InvalidRecord {
                        valid_len,
                        offset,
                        damage: Some("record fragment is out of order"),
                    });
                }
            };
            offset = skip_padding(fragment.end);
        }
        record_start.map(|valid_len| InvalidRecord { valid_len, offset, damage: None })
    }

    /// The valid records that start at or after `offset`, skipping anything invalid between them.
    pub(super) fn records(self, offset: usize) -> impl Iterator<Item = FileRecord> {
        self.join(self.valid_fragments(offset))
    }

    /// The records from the one at `offset` on, up to the first that is invalid or incomplete.
    pub(super) fn leading_records(self, offset: usize) -> impl Iterator<Item = FileRecord> {
        let next = move |fragment: &Fragment| self.valid_fragment(skip_padding(fragment.end));
        self.join(std::iter::successors(self.valid_fragment(offset), next))
    }

    fn join(self, fragments: impl Iterator<Item = Fragment>) -> impl Iterator<Item = FileRecord> {
        let mut partial: Option<FileRecord> = None;
        fragments.filter_map(move |fragment| {
            let mut record = match fragment.kind {
                FULL | FIRST => FileRecord { span: fragment.start..fragment.end, payload: Vec::new() },
                _ => partial.take().filter(|record| record.span.end == fragment.start)?,
            };
            record.span.end = fragment.end;
            record.payload.extend_from_slice(self.payload(fragment)?);
            let is_complete = matches!(fragment.kind, FULL | LAST);
            partial = Some(record);
            partial.take_if(|_| is_complete)
        })
    }

    fn valid_fragments(self, mut offset: usize) -> impl Iterator<Item = Fragment> {
        std::iter::from_fn(move || {
            while offset + HEADER <= self.0.len() {
                // The type rules out most positions cheaply.
                if matches!(self.0[offset + HEADER - 1], FULL..=LAST)
                    && let Some(fragment) = self.valid_fragment(offset)
                {
                    offset = fragment.end;
                    return Some(fragment);
                }
                offset += 1;
            }
            None
        })
    }

    fn fragment(self, start: usize) -> Option<Fragment> {
        let [a, b, c, d, low, high, kind] = *self.0.get(start..)?.first_chunk::<HEADER>()?;
        let end = start + HEADER + usize::from(u16::from_le_bytes([low, high]));
        Some(Fragment { start, end, kind, masked_checksum: u32::from_le_bytes([a, b, c, d]) })
    }

    fn payload(&self, fragment: Fragment) -> Option<&[u8]> {
        self.0.get(fragment.start + HEADER..fragment.end).filter(|_| fragment.end <= fragment.block_end())
    }

    fn valid_fragment(self, start: usize) -> Option<Fragment> {
        let fragment = self.fragment(start).filter(|fragment| (FULL..=LAST).contains(&fragment.kind))?;
        (fragment.checksum_of(self.payload(fragment)?) == fragment.checksum()).then_some(fragment)
    }

    /// Why the invalid fragment at `offset` does not count as torn.
    fn damage(self, offset: usize, rules: WriterGuarantees) -> Option<&'static str> {
        let written = self.0.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let fragment = self.fragment(offset).filter(|_| offset + HEADER <= written)?;
        let fits_block = fragment.end <= fragment.block_end();
        let is_cut_short =
            fits_block && fragment.end > if rules.ends_nonzero { written } else { self.0.len() };
        if !is_cut_short && (!self.has_zero_sector(fragment) || self.is_one_bit_off(fragment)) {
            return Some(if fits_block {
                "checksum mismatch in a complete record"
            } else {
                "record length exceeds its block"
            });
        }
        if self.has_wrong_length_or_type(fragment) {
            return Some("invalid length or type in a complete record");
        }
        self.has_later_write(offset, written, rules).then_some("an incomplete record is followed by another")
    }

    /// The sector in which a write starts keeps its earlier content, so only the part from the fragment on is checked.
    fn has_zero_sector(self, fragment: Fragment) -> bool {
        let end = fragment.end.min(fragment.block_end()).min(self.0.len());
        (fragment.start / SECTOR..end.div_ceil(SECTOR)).any(|sector| {
            let range = (sector * SECTOR).max(fragment.start)..((sector + 1) * SECTOR).min(self.0.len());
            self.0[range].iter().all(|byte| *byte == 0)
        })
    }

    /// Values may contain zero sectors of their own, and a flipped bit beside those is still damage.
    fn is_one_bit_off(self, fragment: Fragment) -> bool {
        let Some(payload) = self.payload(fragment) else { return false };
        let checksum = fragment.checksum_of(payload);
        let masked = checksum.rotate_right(15).wrapping_add(MASK_DELTA);
        // A CRC is linear: flipping the nth bit from the end changes it by the nth value of this series.
        let step = |change: &u32| Some((change >> 1) ^ ((change & 1) * POLYNOMIAL));
        let mut changes = std::iter::successors(Some(POLYNOMIAL), step).take(8 * (payload.len() + 1));
        (masked ^ fragment.masked_checksum).is_power_of_two()
            || changes.any(|change| change == checksum ^ fragment.checksum())
    }

    /// Whether the checksum matches with another length, or with one bit of the type flipped.
    fn has_wrong_length_or_type(self, fragment: Fragment) -> bool {
        let rest = &self.0[fragment.start + HEADER..fragment.block_end().min(self.0.len())];
        let mut kinds = std::iter::once(fragment.kind).chain((0..8).map(|bit| fragment.kind ^ (1 << bit)));
        kinds.any(|kind| {
            let mut checksum = crc32c::crc32c(&[kind]);
            checksum == fragment.checksum()
                || rest.iter().any(|byte| {
                    checksum = crc32c::crc32c_append(checksum, &[*byte]);
                    checksum == fragment.checksum()
                })
        })
    }

    /// Whether the bytes from the invalid fragment at `offset` to `written` hold more than one record that is not passive.
    fn has_later_write(self, offset: usize, written: usize, rules: WriterGuarantees) -> bool {
        let mut end = written;
        for record in self.records(offset + 1).collect::<Vec<_>>().iter().rev() {
            if end <= skip_padding(record.span.end) && (rules.is_passive)(&record.payload) {
                end = record.span.start;
            }
        }
        let starts_record =
            |fragment: Fragment| fragment.start < end && matches!(fragment.kind, FULL | FIRST);
        let ends_early =
            |fragment: Fragment| matches!(fragment.kind, FULL | LAST) && skip_padding(fragment.end) < end;
        // Every block starts with a header, which is readable even if the rest of its fragment is not.
        let blocks = ((offset + 1).next_multiple_of(BLOCK)..end).step_by(BLOCK);
        self.fragment(offset).is_some_and(ends_early)
            || blocks.filter_map(|start| self.fragment(start)).any(|at| starts_record(at) || ends_early(at))
            || self.valid_fragments(offset + 1).any(starts_record)
    }
}

/// Where the fragment after one that ends at `end` starts.
const fn skip_padding(end: usize) -> usize {
    if BLOCK - end % BLOCK < HEADER { end.next_multiple_of(BLOCK) } else { end }
}
