//! Encodes rows into the parts of a backup. Holds one part in memory at a time.

use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::format::{BackupTrailer, FIRST_LINE, HEADER_BYTES, Manifest, PartHeader, PartKind};

/// A part of rows ends with the row that makes it as long as this.
const ROWS_BYTES: usize = 256 << 10;

/// A backup that is being written.
pub struct Packer {
    /// The current part: space for its header, then its rows.
    part: Vec<u8>,
    /// The number of bytes emitted.
    at: u64,
    /// The checksum of those.
    hash: Sha256,
    rows: u64,
    bytes: u64,
}

impl Packer {
    /// Begins a backup, and returns its first bytes.
    pub fn begin(manifest: &Manifest) -> (Self, Bytes) {
        let at = FIRST_LINE.len() as u64;
        let hash = Sha256::new_with_prefix(FIRST_LINE);
        let mut packer = Self { part: empty_part(), at, hash, rows: 0, bytes: 0 };
        let manifest = packer.close(PartKind::Manifest, json_part(manifest));
        (packer, [FIRST_LINE, &manifest[..]].concat().into())
    }

    /// Adds a row, whose key is above that of the row before. Returns a part when it is full.
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> Option<Bytes> {
        for piece in [key, value] {
            let length = u32::try_from(piece.len()).expect("a row is far smaller than 4 GiB");
            self.part.extend_from_slice(&length.to_le_bytes());
            self.bytes += u64::from(length);
        }
        self.part.extend_from_slice(key);
        self.part.extend_from_slice(value);
        self.rows += 1;
        (self.part.len() >= HEADER_BYTES + ROWS_BYTES).then(|| self.close_rows())
    }

    /// Ends the backup, and returns its last bytes.
    pub fn finish(mut self) -> Bytes {
        let mut last = Vec::new();
        if self.part.len() > HEADER_BYTES {
            last.extend_from_slice(&self.close_rows());
        }
        let end = BackupTrailer {
            rows: self.rows,
            bytes: self.bytes,
            sha256: hex::encode(self.hash.clone().finalize()),
        };
        last.extend_from_slice(&self.close(PartKind::End, json_part(&end)));
        last.into()
    }

    fn close_rows(&mut self) -> Bytes {
        let part = std::mem::replace(&mut self.part, empty_part());
        self.close(PartKind::Rows, part)
    }

    /// Fills in the header of a part, and counts the part as emitted.
    fn close(&mut self, kind: PartKind, mut part: Vec<u8>) -> Bytes {
        let header = PartHeader::of(kind, &part[HEADER_BYTES..]).to_bytes(self.at);
        part[..HEADER_BYTES].copy_from_slice(&header);
        self.at += part.len() as u64;
        self.hash.update(&part);
        part.into()
    }
}

/// Returns a part with space for its header.
fn empty_part() -> Vec<u8> {
    vec![0; HEADER_BYTES]
}

fn json_part(body: &impl serde::Serialize) -> Vec<u8> {
    let mut part = empty_part();
    serde_json::to_writer(&mut part, body).expect("plain data serializes into memory");
    part
}
