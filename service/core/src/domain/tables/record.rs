//! Row values. Each has a format byte and a checksum over table, key and payload, so that neither a
//! corrupt row nor a row under the wrong key is ever taken for valid state.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use crate::domain::tables::key::KeyRange;
use crate::domain::{Fault, Row, Table, Tables};

/// The newest format that this build reads, along with all older ones. The meta row is the exception: its format is the
/// cluster's level, which [`Machine::load`](crate::domain::Machine::load) checks.
pub const FORMAT: u8 = 1;
/// The format of the first cluster level. Only a cluster of a higher level may write a newer one.
const FORMAT_FIRST: u8 = 1;

/// The format byte and the checksum.
const HEADER_BYTES: usize = 5;
/// Most rows fit a buffer of this size.
const COVERED_BYTES: usize = 1 << 10;

/// Encodes records. It reuses one buffer, so that each record is allocated at its exact size.
#[derive(Debug, Default)]
pub(crate) struct RecordEncoder {
    growing: Vec<u8>,
}

impl RecordEncoder {
    /// Encodes a record for a table and key: format, CRC-32C (little-endian), postcard payload.
    pub(crate) fn seal<R: Serialize>(&mut self, table: Table, key: &[u8], record: &R) -> Vec<u8> {
        self.seal_as(FORMAT_FIRST, table, key, record)
    }

    /// [`Self::seal`] with the given format byte.
    pub(crate) fn seal_as<R: Serialize>(
        &mut self,
        format: u8,
        table: Table,
        key: &[u8],
        record: &R,
    ) -> Vec<u8> {
        // All that the checksum covers is contiguous, because each call to compute it costs as much as a small row.
        let covered = &mut self.growing;
        covered.clear();
        covered.reserve(COVERED_BYTES);
        covered.push(table.number());
        covered.extend_from_slice(key);
        covered.push(format);
        postcard::to_io(record, &mut *covered).expect("a record holds only plain data");
        [&[format][..], &crc32c::crc32c(covered).to_le_bytes(), &covered[key.len() + 2..]].concat()
    }
}

/// The bytes of one record.
#[cfg(test)]
pub(crate) fn seal<R: Serialize>(table: Table, key: &[u8], record: &R) -> Vec<u8> {
    RecordEncoder::default().seal(table, key, record)
}

/// Verifies the bytes that were read at `key` of `table`, and returns their payload.
pub(crate) fn verify<'b>(table: Table, key: &[u8], bytes: &'b [u8]) -> Result<&'b [u8], Fault> {
    let damaged = |what| Fault::damaged(table, key, what);
    let (format, rest) = bytes.split_first().ok_or_else(|| damaged("it is empty"))?;
    if *format > FORMAT && table != Table::Meta {
        return Err(Fault::NewerFormat { table, found: *format, known: FORMAT });
    }
    let (stored, payload) = rest.split_first_chunk::<4>().ok_or_else(|| damaged("it is too short"))?;
    if u32::from_le_bytes(*stored) != checksum(table, key, *format, payload) {
        return Err(damaged("checksum mismatch"));
    }
    Ok(payload)
}

/// Verifies and decodes the bytes that were read at `key` of `table`.
pub(crate) fn open<R: DeserializeOwned>(table: Table, key: &[u8], bytes: &[u8]) -> Result<R, Fault> {
    let damaged = |what| Fault::damaged(table, key, what);
    match postcard::take_from_bytes(verify(table, key, bytes)?) {
        Ok((record, [])) => Ok(record),
        Ok((_, _)) => Err(damaged("trailing bytes after the value")),
        Err(_) => Err(damaged("cannot decode the value")),
    }
}

/// Returns the first byte of a row's payload, without verifying it. That of an enum is its variant.
pub(crate) fn tag(bytes: &[u8]) -> Option<u8> {
    bytes.get(HEADER_BYTES).copied()
}

/// Decodes a last field that the rows of earlier levels lack. It must not be written while it has its default value.
#[expect(clippy::unnecessary_wraps, reason = "serde requires this signature")]
pub(crate) fn appended<'de, D: Deserializer<'de>, F: Deserialize<'de> + Default>(
    rest: D,
) -> Result<F, D::Error> {
    // The checksum has been verified, so the only possible error is the end of the row.
    Ok(F::deserialize(rest).unwrap_or_default())
}

/// The checksum that the value of a row carries; 0 if it is too short for one.
#[must_use]
pub fn carried_checksum(bytes: &[u8]) -> u32 {
    bytes.split_first_chunk::<HEADER_BYTES>().map_or(0, |([_, carried @ ..], _)| u32::from_le_bytes(*carried))
}

/// Computes the checksum of a row, and returns whether the stored one matches.
pub(crate) fn actual_checksum(table: Table, key: &[u8], bytes: &[u8]) -> (u32, bool) {
    let Some(([format, ..], payload)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return (checksum(table, key, 0, bytes), false);
    };
    let actual = checksum(table, key, *format, payload);
    (actual, carried_checksum(bytes) == actual)
}

/// Whether a row is intact, but of a table or format that this build does not know. `number` is that of its table.
pub(crate) fn is_newer(number: u8, key: &[u8], bytes: &[u8]) -> bool {
    let Some(([format, ..], payload)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return false };
    let is_unknown = Table::of_number(number).is_none_or(|table| *format > FORMAT && table != Table::Meta);
    let covered = [&[number][..], key, &[*format], payload];
    is_unknown && covered.into_iter().fold(0, crc32c::crc32c_append) == carried_checksum(bytes)
}

/// Returns the checksum of a table and key, which seeds the checksum of the row.
pub(crate) fn key_checksum(table: Table, key: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&[table.number()]), key)
}

fn checksum(table: Table, key: &[u8], format: u8, payload: &[u8]) -> u32 {
    let checksum = crc32c::crc32c_append(key_checksum(table, key), &[format]);
    crc32c::crc32c_append(checksum, payload)
}

/// Reads and decodes a row, if it exists.
pub(crate) fn read<R: DeserializeOwned>(
    tables: &impl Tables,
    table: Table,
    key: &[u8],
) -> Result<Option<R>, Fault> {
    tables.get(table, key)?.map(|bytes| open(table, key, &bytes)).transpose()
}

/// The first rows of a range.
pub(crate) fn rows(
    tables: &impl Tables,
    table: Table,
    range: &KeyRange,
    limit: usize,
) -> Result<Vec<Row>, Fault> {
    tables.range(table, range.from(), range.to(), limit)
}

/// Visits the rows of a range while `visit` returns `true`. See [`Tables::scan`].
pub(crate) fn scan<E: From<Fault>>(
    tables: &impl Tables,
    table: Table,
    range: &KeyRange,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, E>,
) -> Result<(), E> {
    let mut failure = None;
    tables.scan(table, range.from(), range.to(), &mut |row, value| {
        visit(row, value).map_err(|error| failure = Some(error)) == Ok(true)
    })?;
    failure.map_or(Ok(()), Err)
}

impl Fault {
    /// Creates the fault for a corrupt row.
    pub(crate) fn damaged(table: Table, key: &[u8], what: &'static str) -> Self {
        Self::Damaged { table, key: key.escape_ascii().to_string(), what }
    }
}

#[cfg(test)]
mod tests {
    use super::{FORMAT, open, seal};
    use crate::domain::{Fault, Table};

    const KEY: &[u8] = b"default";

    #[test]
    fn a_record_opens_where_it_was_sealed_and_nowhere_else() {
        let bytes = seal(Table::Lock, KEY, &(7_u64, "text".to_owned()));
        assert_eq!(open::<(u64, String)>(Table::Lock, KEY, &bytes).unwrap(), (7, "text".to_owned()));
        assert!(open::<(u64, String)>(Table::Claim, KEY, &bytes).is_err());
        assert!(open::<(u64, String)>(Table::Lock, b"other", &bytes).is_err());
    }

    #[test]
    fn every_single_bit_error_is_noticed() {
        let sealed = seal(Table::Lock, KEY, &(7_u64, "text".to_owned()));
        for at in 0..sealed.len() * 8 {
            let mut bytes = sealed.clone();
            bytes[at / 8] ^= 1 << (at % 8);
            assert!(open::<(u64, String)>(Table::Lock, KEY, &bytes).is_err(), "bit {at}");
        }
        for length in 0..sealed.len() {
            assert!(open::<(u64, String)>(Table::Lock, KEY, &sealed[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn damage_names_the_row() {
        let mut bytes = seal(Table::Lock, b"a\0b", &7_u64);
        *bytes.last_mut().unwrap() ^= 1;
        let fault = open::<u64>(Table::Lock, b"a\0b", &bytes).unwrap_err();
        assert_eq!(fault.to_string(), "row a\\x00b of table Lock is damaged: checksum mismatch");
    }

    #[test]
    fn a_newer_format_is_refused_by_name() {
        let mut bytes = seal(Table::Lock, KEY, &7_u64);
        bytes[0] = FORMAT + 1;
        let fault = open::<u64>(Table::Lock, KEY, &bytes).unwrap_err();
        assert_eq!(fault, Fault::NewerFormat { table: Table::Lock, found: FORMAT + 1, known: FORMAT });
    }

    #[test]
    fn a_record_of_another_shape_is_damage() {
        let bytes = seal(Table::Lock, KEY, &(7_u64, 8_u64));
        let fault = open::<u64>(Table::Lock, KEY, &bytes).unwrap_err();
        assert_eq!(fault, Fault::damaged(Table::Lock, KEY, "trailing bytes after the value"));
    }
}
