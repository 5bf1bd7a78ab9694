//! A temporary file that only this process can read, for copies of data that may have to stay off the disks.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use chacha20::ChaCha20;
use chacha20::cipher::{KeyIvInit as _, StreamCipher as _, StreamCipherSeek as _};

/// A file whose bytes are encrypted with a random key that is only in memory. It is written once, from start to end, so no part of
/// the key stream is used twice.
pub struct PrivateFile {
    file: Arc<File>,
    key: [u8; 32],
    /// The position of the next read or write.
    position: u64,
}

impl PrivateFile {
    /// Takes an empty file.
    #[must_use]
    pub fn new(file: File) -> Self {
        Self { file: Arc::new(file), key: rand::random(), position: 0 }
    }

    /// Returns a reader of all that was written.
    #[must_use]
    pub fn reader(&self) -> impl Read + use<> {
        Self { file: Arc::clone(&self.file), key: self.key, position: 0 }
    }

    /// Returns the number of bytes that were written.
    #[must_use]
    pub const fn written(&self) -> u64 {
        self.position
    }

    /// Fills `bytes` from an offset.
    pub fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(bytes, offset)?;
        self.apply_key_stream(bytes, offset)
    }

    fn apply_key_stream(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let too_large = || io::Error::other("a temporary file is limited to 256 GiB");
        let mut cipher = ChaCha20::new(&self.key.into(), &[0; 12].into());
        cipher.try_seek(offset).map_err(|_| too_large())?;
        cipher.try_apply_keystream(bytes).map_err(|_| too_large())
    }
}

impl Write for PrivateFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut encrypted = bytes.to_vec();
        self.apply_key_stream(&mut encrypted, self.position)?;
        self.file.write_all_at(&encrypted, self.position)?;
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for PrivateFile {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(bytes, self.position)?;
        self.apply_key_stream(&mut bytes[..read], self.position)?;
        self.position += read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::PrivateFile;

    #[test]
    fn the_disk_has_no_plaintext_and_every_offset_reads_back() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let mut file = PrivateFile::new(named.reopen().unwrap());
        let text = b"a secret value, ".repeat(100);
        text.chunks(70).for_each(|chunk| file.write_all(chunk).unwrap());

        let stored = std::fs::read(named.path()).unwrap();
        assert!(stored.len() == text.len() && !stored.windows(6).any(|bytes| bytes == b"secret"));
        let mut whole = Vec::new();
        file.reader().read_to_end(&mut whole).unwrap();
        assert_eq!(whole, text);
        let mut part = [0; 100];
        file.read_exact_at(&mut part, 333).unwrap();
        assert_eq!(part, text[333..433]);
    }
}
