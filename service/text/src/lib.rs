//! Reads text files in the encodings that editors use, for command-line tools.
//!
//! A file is UTF-8, unless a byte order mark says that it is UTF-16. Lines end with LF, CRLF or CR. Anything else is refused, because
//! a guess or a replacement character would change a value silently.

use std::borrow::Cow;
use std::io::{self, BufRead as _, BufReader, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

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
    #[error("line {0} is not UTF-8 text; save the file as UTF-8, or unpack it if it is compressed")]
    Encoding(usize),
}

/// The longest line of [`Lines`], in bytes. It fits the largest value as a JSON string.
pub const LINE_BYTES_MAX: usize = 20 << 20;
/// The part of a file that is decoded at once.
const CHUNK_BYTES: usize = 64 << 10;

/// An iterator over the lines of a file, without their line ends, each with its number from 1. It ends after an error.
pub struct Lines<R> {
    chunks: Chunks<R>,
    /// The decoded text, of which the part before `start` has been returned.
    text: String,
    start: usize,
    number: usize,
}

impl<R: Read> Lines<R> {
    /// Starts to read `source`. Iteration fails once more than `bytes_max` bytes have been read.
    pub fn new(source: R, bytes_max: u64) -> Self {
        Self { chunks: Chunks::new(source, bytes_max), text: String::new(), start: 0, number: 0 }
    }

    fn next_line(&mut self) -> Result<Option<String>, TextError> {
        self.number += 1;
        let mut line = String::new();
        loop {
            let rest = &self.text[self.start..];
            let end = rest.find('\n');
            line.push_str(&rest[..end.unwrap_or(rest.len())]);
            if line.len() > LINE_BYTES_MAX {
                return Err(TextError::LineTooLong(self.number));
            } else if line[line.len() - end.unwrap_or(rest.len())..].contains('\0') {
                return Err(TextError::Encoding(self.number));
            } else if let Some(end) = end {
                self.start += end + 1;
                return Ok(Some(line));
            }
            let Some(text) = self.chunks.next()? else { return Ok(None) };
            self.text = text;
            self.start = 0;
        }
    }
}

impl<R: Read> Iterator for Lines<R> {
    type Item = Result<(usize, String), TextError>;

    fn next(&mut self) -> Option<Self::Item> {
        let line = self.next_line();
        if !matches!(line, Ok(Some(_))) {
            self.start = self.text.len();
            self.chunks.is_finished = true;
        }
        line.transpose().map(|line| Ok((self.number, line?)))
    }
}

/// Reads a file of at most `bytes_max` bytes. Every line of the result ends with LF.
///
/// # Errors
/// [`TextError`] if the file cannot be read, is too large or is not text.
pub fn read(source: impl Read, bytes_max: u64) -> Result<String, TextError> {
    let mut chunks = Chunks::new(source, bytes_max);
    let mut text = String::new();
    while let Some(chunk) = chunks.next()? {
        text.push_str(&chunk);
        if let Some(at) = chunk.find('\0') {
            let before = &text[..text.len() - chunk.len() + at];
            return Err(TextError::Encoding(before.matches('\n').count() + 1));
        }
    }
    Ok(text)
}

/// Decodes a stored value as its readers will see it. Unlike [`read`], it changes no line end and drops only the first byte order mark.
#[must_use]
pub fn decode_exactly(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    (!is_malformed && !text.contains('\0')).then_some(text)
}

/// The decoder. Its text has only LF as a line end, also after the last line, and NUL in place of malformed bytes, so that one check
/// refuses both.
struct Chunks<R> {
    source: BufReader<R>,
    decoder: Decoder,
    bytes_max: u64,
    bytes_read: u64,
    /// Whether the text so far ends with CR, to which a following LF belongs.
    follows_cr: bool,
    is_at_line_start: bool,
    is_finished: bool,
}

impl<R: Read> Chunks<R> {
    fn new(source: R, bytes_max: u64) -> Self {
        Self {
            source: BufReader::with_capacity(CHUNK_BYTES, source),
            // It follows a byte order mark.
            decoder: UTF_8.new_decoder(),
            bytes_max,
            bytes_read: 0,
            follows_cr: false,
            is_at_line_start: true,
            is_finished: false,
        }
    }

    fn next(&mut self) -> Result<Option<String>, TextError> {
        if self.is_finished {
            return Ok(None);
        }
        let bytes = match self.source.fill_buf() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(Some(String::new())),
            filled => filled?,
        };
        self.is_finished = bytes.is_empty();
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        let mut text = String::with_capacity(capacity.expect("a chunk is small"));
        let (result, length) =
            self.decoder.decode_to_string_without_replacement(bytes, &mut text, self.is_finished);
        self.source.consume(length);
        self.bytes_read += length as u64;
        if self.bytes_read > self.bytes_max {
            return Err(TextError::TooLarge(self.bytes_max));
        }
        if matches!(result, DecoderResult::Malformed(..)) {
            text.push('\0');
        }
        Ok(Some(self.with_plain_line_ends(text)))
    }

    /// Also drops a byte order mark at the start of a line, which is where `cat` leaves it when it joins files.
    fn with_plain_line_ends(&mut self, mut text: String) -> String {
        if !text.is_empty() {
            if std::mem::replace(&mut self.follows_cr, text.ends_with('\r')) && text.starts_with('\n') {
                text.remove(0);
            }
            if self.is_at_line_start && text.starts_with('\u{feff}') {
                text.remove(0);
            }
        }
        // A search for one byte is much faster than a replacement.
        if text.contains('\r') {
            text = text.replace("\r\n", "\n").replace('\r', "\n");
        }
        if text.contains('\u{feff}') {
            text = text.replace("\n\u{feff}", "\n");
        }
        if !text.is_empty() {
            self.is_at_line_start = text.ends_with('\n');
        }
        if self.is_finished && !self.is_at_line_start {
            text.push('\n');
        }
        text
    }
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

    /// A pipe that delivers one byte at a time.
    struct Drip<'a>(&'a [u8]);

    impl Read for Drip<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn lines(source: impl Read) -> Result<String, TextError> {
        Lines::new(source, u64::MAX).map(|line| Ok(line?.1 + "\n")).collect()
    }

    /// Reads a file in every way, which must all agree.
    fn outcome(bytes: &[u8]) -> Result<String, String> {
        let [first, others @ ..] =
            [read(bytes, 1_000), read(Drip(bytes), 1_000), lines(bytes), lines(Drip(bytes))]
                .map(|read| read.map_err(|error| error.to_string()));
        assert!(others.iter().all(|other| *other == first), "{bytes:?}: {first:?}, {others:?}");
        first
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        for end in ["\n", "\r\n", "\r"] {
            for text in [TEXT, TEXT.trim_end()] {
                let plain = text.replace('\n', end);
                let marked = format!("\u{feff}{plain}");
                let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
                for bytes in [plain.as_bytes(), marked.as_bytes(), &little, &big] {
                    assert_eq!(outcome(bytes).as_deref(), Ok(TEXT), "{bytes:?}");
                }
            }
        }
        assert_eq!(outcome(b"").as_deref(), Ok(""));
    }

    #[test]
    fn joined_files_lose_their_byte_order_marks() {
        let joined = "\u{feff}a\r\n\u{feff}b\u{feff}\n";
        assert_eq!(outcome(joined.as_bytes()).as_deref(), Ok("a\nb\u{feff}\n"));
    }

    #[test]
    fn anything_else_is_refused_with_its_line_and_the_remedy() {
        for (what, bytes, line) in [
            ("Latin-1", &b"a\nM\xfcller\n"[..], 2),
            ("Latin-1 in a comment", b"a\r\nb\r# M\xfcller\n", 3),
            ("a character that is cut off", b"a\n\xc3", 2),
            ("NUL", b"a\nb\0\n", 2),
            ("UTF-16 without a mark", b"a\0\n\0", 1),
            ("UTF-16 with an odd length", b"\xff\xfea\0\n\0b", 2),
            ("half of a surrogate pair", b"\xff\xfe\x3d\xd8a\0", 1),
            ("UTF-32", b"\xff\xfe\0\0a\0\0\0", 1),
            ("gzip", b"\x1f\x8b\x08", 1),
        ] {
            let expected = format!(
                "line {line} is not UTF-8 text; save the file as UTF-8, or unpack it if it is compressed"
            );
            assert_eq!(outcome(bytes), Err(expected), "{what}");
        }
    }

    #[test]
    fn endless_input_is_refused() {
        assert_eq!(message(io::repeat(b'\n'), 100), "file is larger than 100 bytes");
        assert!(message(io::repeat(0), u64::MAX).starts_with("line 1 is not UTF-8"));
        let mut lines = Lines::new(io::repeat(b'x'), u64::MAX);
        assert_eq!(lines.next().unwrap().unwrap_err().to_string(), "line 1 is longer than 20971520 bytes");
        assert!(lines.next().is_none());
    }

    #[test]
    fn comments_and_separators_are_not_entries() {
        let text = "####\n#revoked\n  # indented\n\n==========\n first\t# of the team\nsec#ond\n";
        assert_eq!(entries(text).collect::<Vec<_>>(), [(6, "first"), (7, "sec#ond")]);
    }
}
