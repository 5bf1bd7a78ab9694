//! Reads backups and snapshots that a backup job has compressed.

use std::io::{self, Read};

use flate2::read::MultiGzDecoder;

const GZIP: &[u8] = b"\x1f\x8b";
/// The first bytes of the other formats, and the programs that unpack them to standard output.
const OTHERS: [(&[u8], &str); 5] = [
    (b"\x28\xb5\x2f\xfd", "zstd -dc"),
    (b"\xfd7zXZ", "xz -dc"),
    (b"BZh", "bzip2 -dc"),
    (b"PK\x03\x04", "unzip -p"),
    (b"\x04\x22\x4d\x18", "lz4 -dc"),
];
const TAR: (usize, &[u8]) = (257, b"ustar");

/// Returns the start of a file, and a reader of all of it.
pub(crate) fn peek(mut file: impl Read, bytes: usize) -> io::Result<(Vec<u8>, impl Read)> {
    let mut start = Vec::new();
    file.by_ref().take(bytes as u64).read_to_end(&mut start)?;
    Ok((start.clone(), io::Cursor::new(start).chain(file)))
}

/// Returns the contents of a file that may be gzipped.
pub(crate) fn decompress<'a>(file: impl Read + 'a) -> io::Result<impl Read + 'a> {
    let (start, file) = peek(file, GZIP.len())?;
    let file: Box<dyn Read> =
        if start == GZIP { Box::new(MultiGzDecoder::new(file)) } else { Box::new(file) };
    let (start, file) = peek(file, TAR.0 + TAR.1.len())?;
    let is_tar = start.get(TAR.0..) == Some(TAR.1) && !start.starts_with(super::format::FIRST_LINE);
    let other = OTHERS.iter().find(|(magic, _)| start.starts_with(magic)).map(|(_, program)| *program);
    match other.or(is_tar.then_some("tar -xOf")) {
        Some(program) => Err(io::Error::other(format!(
            "it is packed in another format than gzip; pipe `{program} FILE` into this command, with - as its file"
        ))),
        None => Ok(file),
    }
}
