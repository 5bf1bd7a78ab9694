//! The bytes of an upload that wait for the store: in memory, and beyond a limit in a temporary file.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::{Bytes, BytesMut};

/// The size of each part but the last. S3 allows 10,000 parts.
pub(crate) const PART_BYTES: usize = 8 << 20;
/// The most complete parts that wait in memory.
const MEMORY_PARTS_MAX: usize = 7;

enum Part {
    Memory(Bytes),
    File { offset: u64 },
}

/// A queue that takes bytes, and returns parts.
pub(crate) struct Backlog {
    parts: VecDeque<Part>,
    /// The bytes after the last complete part.
    rest: BytesMut,
    folder: PathBuf,
    /// It has no name, so it ends with the process.
    file: Option<File>,
    file_bytes: u64,
}

impl Backlog {
    /// Returns an empty queue, which creates its file in `folder` when it needs one.
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { parts: VecDeque::new(), rest: BytesMut::new(), folder, file: None, file_bytes: 0 }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.rest.extend_from_slice(bytes);
        while self.rest.len() >= PART_BYTES {
            let part = self.rest.split_to(PART_BYTES).freeze();
            // Without a usable file the queue is full, which only a slow store turns into a failure.
            let stored =
                if self.parts_in_memory() < MEMORY_PARTS_MAX { None } else { self.store(&part).ok() };
            self.parts.push_back(stored.unwrap_or(Part::Memory(part)));
        }
    }

    /// Removes the first part, which is short if no complete one waits.
    pub(crate) fn pop(&mut self) -> io::Result<Bytes> {
        let offset = match self.parts.pop_front() {
            None => return Ok(self.rest.split().freeze()),
            Some(Part::Memory(part)) => return Ok(part),
            Some(Part::File { offset }) => offset,
        };
        let mut part = vec![0; PART_BYTES];
        self.file.as_ref().expect("it stays until its last part is read").read_exact_at(&mut part, offset)?;
        if self.parts_in_memory() == self.parts.len() {
            self.file = None;
            self.file_bytes = 0;
        }
        Ok(part.into())
    }

    /// Undoes a [`pop`](Self::pop).
    pub(crate) fn put_back(&mut self, part: Bytes) {
        self.parts.push_front(Part::Memory(part));
    }

    pub(crate) fn has_part(&self) -> bool {
        !self.parts.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.rest.is_empty()
    }

    /// Returns whether further bytes must wait, because the file cannot be written.
    pub(crate) fn is_full(&self) -> bool {
        self.parts_in_memory() > MEMORY_PARTS_MAX
    }

    fn parts_in_memory(&self) -> usize {
        self.parts.iter().filter(|part| matches!(part, Part::Memory(_))).count()
    }

    fn store(&mut self, part: &[u8]) -> io::Result<Part> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.folder)?),
        };
        let offset = self.file_bytes;
        file.write_all_at(part, offset)?;
        self.file_bytes += part.len() as u64;
        Ok(Part::File { offset })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_usable_folder_it_becomes_full_and_loses_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let mut backlog = Backlog::new(folder.path().join("missing"));
        for number in 0..8 {
            assert!(!backlog.is_full());
            backlog.push(&vec![number; PART_BYTES]);
        }
        assert!(backlog.is_full());
        for number in 0..8 {
            assert!(backlog.pop().unwrap() == vec![number; PART_BYTES]);
            assert!(!backlog.is_full());
        }
        assert!(backlog.is_empty());
    }
}
