//! The size and SHA-256 of a backup as it is stored, that is, after encryption.

use std::io::{self, Read};

use sha2::{Digest, Sha256};

/// The size and SHA-256 of the bytes seen so far.
#[derive(Debug, Clone, Default)]
pub struct Checksum {
    size: u64,
    hash: Sha256,
}

impl Checksum {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.size += bytes.len() as u64;
        self.hash.update(bytes);
    }

    /// Returns the number of bytes.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Returns the SHA-256 as `sha256sum` prints it.
    pub fn sha256(&self) -> String {
        hex::encode(self.hash.clone().finalize())
    }
}

/// A reader that computes a [`Checksum`], and fails at the end of the input if it is not the expected one.
pub struct ChecksumReader<R> {
    source: R,
    expected: Option<String>,
    /// The checksum of the bytes read so far.
    pub checksum: Checksum,
}

impl<R> ChecksumReader<R> {
    /// Wraps `source`. `expected` is a SHA-256 in hexadecimal.
    pub fn new(source: R, expected: Option<String>) -> Self {
        Self { source, expected, checksum: Checksum::default() }
    }
}

impl<R: Read> Read for ChecksumReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.checksum.update(&buffer[..count]);
        if let Some(expected) = self.expected.as_ref().filter(|_| count == 0 && !buffer.is_empty()) {
            let actual = self.checksum.sha256();
            if !actual.eq_ignore_ascii_case(expected) {
                return Err(io::Error::other(format!("its SHA-256 is {actual}, but {expected} is expected")));
            }
        }
        Ok(count)
    }
}
