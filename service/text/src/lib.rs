//! Reads text files in the encodings that editors use, for command-line tools.
//!
//! The encoding is UTF-8 or UTF-16, with or without a byte order mark. Lines end with LF, CRLF or CR.

use std::io::{self, BufReader, Bytes, Chain, Cursor, Read};

/// The error returned when a file cannot be read as text. It never quotes the file, which may hold secrets.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TextError {
    /// Reading failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The file exceeds this number of bytes.
    #[error("file is larger than {0} bytes")]
    TooLarge(u64),
    /// The line with this number exceeds [`LINE_BYTES_MAX`].
    #[error("line {0} is longer than {LINE_BYTES_MAX} bytes")]
    LineTooLong(usize),
    /// The line with this number is in another encoding, or is binary data.
    #[error("line {0} is not UTF-8 or UTF-16 text; save the file as UTF-8")]
    Encoding(usize),
    /// The file is a gzip archive.
    #[error("file is compressed; decompress it with gunzip")]
    Compressed,
}

/// The longest line, in bytes. It fits the largest value as a JSON string in UTF-16.
pub const LINE_BYTES_MAX: usize = 20 << 20;

#[derive(Debug, Clone, Copy)]
enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

/// An iterator over the lines of a file, without their line ends, each with its number from 1.
#[derive(Debug)]
pub struct Lines<R> {
    bytes: Bytes<BufReader<Chain<Cursor<Vec<u8>>, R>>>,
    encoding: Encoding,
    bytes_max: u64,
    bytes_read: u64,
    number: usize,
    follows_cr: bool,
}

impl<R: Read> Lines<R> {
    /// Detects the encoding of `source`. Iteration fails once more than `bytes_max` bytes have been read.
    ///
    /// # Errors
    /// [`TextError`] if the start of the file cannot be read or is not text.
    pub fn new(mut source: R, bytes_max: u64) -> Result<Self, TextError> {
        let mut start = Vec::new();
        source.by_ref().take(2).read_to_end(&mut start)?;
        let encoding = match start[..] {
            [0x1f, 0x8b] => return Err(TextError::Compressed),
            [0xff, 0xfe] | [1..=0x7f, 0] => Encoding::Utf16Le,
            [0xfe, 0xff] | [0, 1..=0x7f] => Encoding::Utf16Be,
            _ => Encoding::Utf8,
        };
        let bytes = BufReader::new(Cursor::new(start).chain(source)).bytes();
        Ok(Self { bytes, encoding, bytes_max, bytes_read: 0, number: 0, follows_cr: false })
    }

    fn next_line(&mut self) -> Result<Option<String>, TextError> {
        let (cr, lf): (&[u8], &[u8]) = match self.encoding {
            Encoding::Utf8 => (b"\r", b"\n"),
            Encoding::Utf16Le => (b"\r\0", b"\n\0"),
            Encoding::Utf16Be => (b"\0\r", b"\0\n"),
        };
        self.number += 1;
        let mut line = Vec::new();
        while let Some(byte) = self.bytes.next() {
            let byte = byte?;
            line.push(byte);
            self.bytes_read += 1;
            if self.bytes_read > self.bytes_max {
                return Err(TextError::TooLarge(self.bytes_max));
            }
            if line.len() > LINE_BYTES_MAX {
                return Err(TextError::LineTooLong(self.number));
            }
            if byte > b'\r'
                || !line.len().is_multiple_of(lf.len())
                || !(line.ends_with(cr) || line.ends_with(lf))
            {
                continue;
            }
            let ends_crlf = self.follows_cr && line == lf;
            self.follows_cr = line.ends_with(cr);
            line.truncate(line.len() - lf.len());
            if !ends_crlf {
                return self.decode(line).map(Some);
            }
        }
        if line.is_empty() { Ok(None) } else { self.decode(line).map(Some) }
    }

    fn decode(&self, line: Vec<u8>) -> Result<String, TextError> {
        let utf16 = |unit: fn([u8; 2]) -> u16| {
            let (units, rest) = line.as_chunks();
            let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
            text.ok().filter(|_| rest.is_empty())
        };
        let text = match self.encoding {
            Encoding::Utf16Le => utf16(u16::from_le_bytes),
            Encoding::Utf16Be => utf16(u16::from_be_bytes),
            // A comment in a legacy code page does no harm.
            Encoding::Utf8 if line.trim_ascii_start().starts_with(b"#") => {
                Some(String::from_utf8_lossy(&line).into_owned())
            }
            Encoding::Utf8 => String::from_utf8(line).ok(),
        };
        let mut text = text.filter(|text| !text.contains('\0')).ok_or(TextError::Encoding(self.number))?;
        // Concatenated files have a byte order mark at the start of later lines too.
        text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
        Ok(text)
    }
}

impl<R: Read> Iterator for Lines<R> {
    type Item = Result<(usize, String), TextError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_line().transpose().map(|line| Ok((self.number, line?)))
    }
}

/// Reads a file of at most `bytes_max` bytes. Every line of the result ends with LF.
///
/// # Errors
/// [`TextError`] if the file cannot be read, is too large or is not text.
pub fn read(source: impl Read, bytes_max: u64) -> Result<String, TextError> {
    Lines::new(source, bytes_max)?.map(|line| Ok(line?.1 + "\n")).collect()
}

/// Returns whether a line is blank or a `#` comment.
#[must_use]
pub fn is_ignored(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

/// Returns the keys or tokens of a file that has one per line, each with its line number.
///
/// Skips blank lines, comments, and separators such as `-----`. A comment may also follow an entry after white space.
pub fn entries(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines()).filter(|(_, line)| !is_ignored(line)).filter_map(|(number, line)| {
        let comment = line.match_indices('#').find(|(at, _)| line[..*at].ends_with(char::is_whitespace));
        let entry = comment.map_or(line, |(at, _)| &line[..at]).trim();
        entry.contains(char::is_alphanumeric).then_some((number, entry))
    })
}

/// The largest key or token file, in bytes.
pub const SECRET_BYTES_MAX: u64 = 16 << 10;

/// Reads a token file and returns its first entry, which is the one that clients send.
///
/// # Errors
/// [`TextError`] if the file cannot be read, is too large or is not text.
pub fn first_entry(source: impl Read) -> Result<Option<String>, TextError> {
    Ok(entries(&read(source, SECRET_BYTES_MAX)?).next().map(|(_, entry)| entry.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// U+010A, U+0A01 and U+0D0A contain the bytes of line ends in UTF-16.
    const TEXT: &str = "größe: 🔒\n\n\u{10a}\u{a01}\u{d0a}\u{100}\u{a01}\nend\n";

    fn message(source: impl Read, bytes_max: u64) -> String {
        read(source, bytes_max).unwrap_err().to_string()
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        for mark in ["", "\u{feff}"] {
            for end in ["\n", "\r\n", "\r"] {
                for text in [TEXT, TEXT.trim_end()] {
                    let saved = format!("{mark}{}", text.replace('\n', end));
                    let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
                    let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
                    for bytes in [saved.as_bytes(), &little, &big] {
                        // A pipe may deliver the first byte alone.
                        let source = bytes[..1].chain(&bytes[1..]);
                        assert_eq!(read(source, 1_000).unwrap(), TEXT, "{bytes:?}");
                    }
                }
            }
        }
        assert_eq!(read(&b""[..], 0).unwrap(), "");
    }

    #[test]
    fn other_encodings_are_refused_except_in_comments() {
        let second = "line 2 is not UTF-8 or UTF-16 text; save the file as UTF-8";
        assert_eq!(message(&b"a\nM\xfcller\n"[..], 100), second);
        assert_eq!(message(&b"a\0\n\0b"[..], 100), second);
        assert!(message(&b"\xff\xfe\0\0a\0\0\0"[..], 100).starts_with("line 1 is not UTF-8"), "UTF-32");
        assert!(message(&b"\x1f\x8b\x08"[..], 100).contains("gunzip"));
        assert_eq!(first_entry(&b"# M\xfcller\ntoken"[..]).unwrap().as_deref(), Some("token"));
    }

    #[test]
    fn endless_input_is_refused() {
        assert_eq!(message(io::repeat(b'\n'), 100), "file is larger than 100 bytes");
        assert_eq!(message(io::repeat(b'x'), u64::MAX), "line 1 is longer than 20971520 bytes");
    }

    #[test]
    fn comments_and_separators_are_not_entries() {
        let text = "####\n#revoked\n  # indented\n\n==========\n first\t# of the team\nsec#ond\n";
        assert_eq!(entries(text).collect::<Vec<_>>(), [(6, "first"), (7, "sec#ond")]);
    }
}
