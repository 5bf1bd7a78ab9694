//! The limits of an input. They apply before and while it is parsed, because a parsed input takes many times its size in memory.

use crate::InputError;

/// The largest export by default. It is held in memory, to be checked before anything is written.
const ARCHIVE_BYTES_MAX_DEFAULT: u64 = 256 << 20;
/// The lines of an export by default.
const ARCHIVE_LINES_MAX_DEFAULT: usize = 2_000_000;
/// The largest directory by default.
const DIRECTORY_BYTES_MAX_DEFAULT: u64 = 64 << 20;
/// The largest file in another format by default.
const INPUT_BYTES_MAX_DEFAULT: u64 = 8 << 20;
/// The values of such a file, or the entries of a directory, by default.
const VALUES_MAX_DEFAULT: usize = 200_000;
/// The values that an edit may add to a document. All its changes must fit one revision.
const ADDED_VALUES_MAX: usize = 50_000;
/// The length for which a key counts once more. Each key repeats the names above it, so keys can be far larger than their file.
const KEY_BYTES_PER_VALUE: usize = 256;

/// The size that an input may have, and the values that have been counted against it. Each pass over the input has its own copy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    pub(crate) bytes_max: u64,
    count_max: usize,
    count: usize,
}

impl Budget {
    /// For a text that this program has written, or that is bounded as a stored value is.
    pub(crate) const UNLIMITED: Self = Self { bytes_max: u64::MAX, count_max: usize::MAX, count: 0 };

    pub(crate) fn of_archive(bytes_max: Option<u64>) -> Self {
        Self::new(bytes_max, ARCHIVE_BYTES_MAX_DEFAULT, ARCHIVE_LINES_MAX_DEFAULT)
    }

    pub(crate) fn of_directory(bytes_max: Option<u64>) -> Self {
        Self::new(bytes_max, DIRECTORY_BYTES_MAX_DEFAULT, VALUES_MAX_DEFAULT)
    }

    pub(crate) fn of_file(bytes_max: Option<u64>) -> Self {
        Self::new(bytes_max, INPUT_BYTES_MAX_DEFAULT, VALUES_MAX_DEFAULT)
    }

    /// For an edit of this text, which has these keys. However large the text is, it stays within the limits itself.
    pub(crate) fn of_edit<'a>(text: &str, keys: impl Iterator<Item = &'a String>) -> Self {
        // In every format, each value starts or ends with one of these.
        let values = text.bytes().filter(|byte| matches!(byte, b'\n' | b',' | b'.' | b'[' | b'{')).count();
        let long_keys: usize = keys.map(|key| key.len() / KEY_BYTES_PER_VALUE).sum();
        Self {
            // UTF-16 and CRLF make the same text larger.
            bytes_max: INPUT_BYTES_MAX_DEFAULT + 4 * text.len() as u64,
            count_max: ADDED_VALUES_MAX + 2 * values + long_keys,
            count: 0,
        }
    }

    /// A larger size than the default raises the count by the same factor, rounded up.
    fn new(bytes_max: Option<u64>, bytes_default: u64, count_default: usize) -> Self {
        let bytes_max = bytes_max.unwrap_or(bytes_default);
        let factor = usize::try_from(bytes_max.div_ceil(bytes_default)).unwrap_or(usize::MAX).max(1);
        Self { bytes_max, count_max: count_default.saturating_mul(factor), count: 0 }
    }

    /// Counts things of a kind, such as "values".
    pub(crate) const fn spend(&mut self, count: usize, kind: &'static str) -> Result<(), InputError> {
        self.count += count;
        if self.count > self.count_max { Err(InputError::TooMany(self.count_max, kind)) } else { Ok(()) }
    }

    pub(crate) const fn spend_on_key(&mut self, key: &str) -> Result<(), InputError> {
        self.spend(1 + key.len() / KEY_BYTES_PER_VALUE, "keys, or fewer that are very long")
    }
}
