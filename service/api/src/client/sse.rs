//! An incremental parser of server-sent events (`text/event-stream`, WHATWG HTML §9.2.6).
//!
//! It is stricter than a browser. Invalid UTF-8, an oversized frame and a line that is not a field end the
//! stream, because each of them shows that the peer is not a Holdfast server.

use std::{collections::VecDeque, mem};

/// The largest frame that is read. A revision holds 2 MiB of values at most, which base64 and escapes can multiply.
pub(crate) const FRAME_BYTES_MAX: usize = 64 << 20;

/// One event, with its fields unparsed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct SseFrame {
    /// Field `event`; empty when it was not sent.
    pub(crate) event: String,
    /// Field `id`.
    pub(crate) id: Option<String>,
    /// The `data` fields, joined by line feeds.
    pub(crate) data: String,
}

/// The reason why an event stream is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StreamFault {
    /// A line is not valid UTF-8.
    #[error("a line is not valid UTF-8")]
    NotText,
    /// A line is neither a comment nor of the form `name: value`.
    #[error("unknown field")]
    UnknownField,
    /// An event exceeds the client's size limit.
    #[error("an event is larger than {FRAME_BYTES_MAX} bytes")]
    TooLarge,
    /// An event has no type. Events of a type that this version does not know are skipped.
    #[error("unknown event type")]
    UnknownEvent,
    /// An event's id is missing, is malformed, or does not match the revision in its data.
    #[error("an event id is missing, malformed or does not match the event's revision")]
    Id,
    /// The initial state is missing, was not requested, or has parts with different revisions.
    #[error("the initial state is missing, unexpected or inconsistent")]
    State,
}

/// Splits a byte stream into frames.
#[derive(Debug, Default)]
pub(crate) struct SseParser {
    /// The incomplete current line.
    line: Vec<u8>,
    /// The incomplete current frame.
    frame: SseFrame,
    /// Whether the frame has a `data` field.
    has_data: bool,
    /// The size of the current frame so far, in bytes.
    frame_bytes: usize,
    /// Whether the last byte was CR, so that a following LF belongs to the same line end.
    after_return: bool,
    /// Whether the first line has ended. Only that line can have a byte order mark.
    begun: bool,
}

impl SseParser {
    /// Parses the next bytes and appends the frames that they complete.
    ///
    /// # Errors
    /// [`StreamFault`], after which the parser must not be used.
    pub(crate) fn push(&mut self, bytes: &[u8], frames: &mut VecDeque<SseFrame>) -> Result<(), StreamFault> {
        for &byte in bytes {
            let second_half_of_line_end = byte == b'\n' && mem::take(&mut self.after_return);
            self.after_return = byte == b'\r';
            match byte {
                b'\n' if second_half_of_line_end => {}
                b'\n' | b'\r' => {
                    let line = mem::take(&mut self.line);
                    frames.extend(self.end_line(&line)?);
                }
                other => {
                    self.frame_bytes += 1;
                    if self.frame_bytes > FRAME_BYTES_MAX {
                        return Err(StreamFault::TooLarge);
                    }
                    self.line.push(other);
                }
            }
        }
        Ok(())
    }

    /// Returns whether a frame is incomplete. A comment does not start a frame.
    pub(crate) fn is_within_frame(&self) -> bool {
        self.has_data
            || self.frame != SseFrame::default()
            || self.line.first().is_some_and(|first| *first != b':')
    }

    fn end_line(&mut self, line: &[u8]) -> Result<Option<SseFrame>, StreamFault> {
        let mut line = std::str::from_utf8(line).map_err(|_| StreamFault::NotText)?;
        if !mem::replace(&mut self.begun, true) {
            line = line.strip_prefix('\u{feff}').unwrap_or(line);
        }
        if line.is_empty() {
            self.frame_bytes = 0;
            let frame = mem::take(&mut self.frame);
            // A block without data is not an event.
            return Ok(mem::take(&mut self.has_data).then_some(frame));
        }
        let (name, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match name {
            // A comment, which does not count toward the size of the next frame.
            "" => self.frame_bytes -= line.len(),
            "event" => value.clone_into(&mut self.frame.event),
            "id" => self.frame.id = Some(value.to_owned()),
            "data" => {
                if mem::replace(&mut self.has_data, true) {
                    self.frame.data.push('\n');
                }
                self.frame.data.push_str(value);
            }
            // The reconnect delay for browsers. This client has its own backoff.
            "retry" => {}
            // A field that a newer server may add.
            _ if name.len() < line.len() && name.bytes().all(is_name_byte) => {}
            _ => return Err(StreamFault::UnknownField),
        }
        Ok(None)
    }
}

const fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(event: &str, id: Option<&str>, data: &str) -> SseFrame {
        SseFrame { event: event.to_owned(), id: id.map(ToOwned::to_owned), data: data.to_owned() }
    }

    fn parse<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<SseFrame>, StreamFault> {
        let mut parser = SseParser::default();
        let mut frames = VecDeque::new();
        for piece in pieces {
            parser.push(piece, &mut frames)?;
        }
        Ok(frames.into())
    }

    const STREAM: &str = "\u{feff}: hello\n\nid: a-1\nevent: change\ndata: {\"größe\":\ndata:1}\n\n\
        event:progress\r\ndata: x\r\nid:a-2\r\n\r\nretry: 5\rdata\rdata:  y\r\rid: a-3\nevent: lost\n\ndata: z\n\n\
        data: never ends\n";

    fn expected() -> Vec<SseFrame> {
        vec![
            frame("change", Some("a-1"), "{\"größe\":\n1}"),
            frame("progress", Some("a-2"), "x"),
            frame("", None, "\n y"),
            frame("", None, "z"),
        ]
    }

    #[test]
    fn frames_do_not_depend_on_chunk_boundaries() {
        let bytes = STREAM.as_bytes();
        for cut in 0..=bytes.len() {
            assert_eq!(parse([&bytes[..cut], &bytes[cut..]]), Ok(expected()), "cut at {cut}");
        }
        assert_eq!(parse(bytes.chunks(1)), Ok(expected()));
    }

    #[test]
    fn every_line_end_of_the_format_ends_a_line() {
        for end in ["\n", "\r\n", "\r"] {
            let text = STREAM.replace("\r\n", "\n").replace('\r', "\n").replace('\n', end);
            let bytes = text.as_bytes();
            for cut in 0..=bytes.len() {
                assert_eq!(parse([&bytes[..cut], &bytes[cut..]]), Ok(expected()), "{end:?} cut at {cut}");
            }
        }
    }

    #[test]
    fn a_comment_is_no_frame_and_does_not_begin_one() {
        let mut parser = SseParser::default();
        let mut frames = VecDeque::new();
        parser.push(b": alive\n\n: alive", &mut frames).unwrap();
        assert!(frames.is_empty() && !parser.is_within_frame());
        parser.push(b"\nda", &mut frames).unwrap();
        assert!(parser.is_within_frame());
        parser.push(b"ta: 1\n", &mut frames).unwrap();
        assert!(parser.is_within_frame());
        parser.push(b"\n", &mut frames).unwrap();
        assert_eq!((frames.len(), parser.is_within_frame()), (1, false));
    }

    #[test]
    fn invalid_utf8_non_fields_and_oversized_frames_are_rejected() {
        assert_eq!(parse([&b"data: \xff\n\n"[..]]), Err(StreamFault::NotText));
        assert_eq!(parse([&b"<html>\n"[..]]), Err(StreamFault::UnknownField));
        let endless = vec![b'a'; FRAME_BYTES_MAX + 1];
        assert_eq!(parse([&endless[..]]), Err(StreamFault::TooLarge));
    }

    #[test]
    fn comments_do_not_count_toward_the_frame_size() {
        let comment = [&b":"[..], &vec![b'a'; FRAME_BYTES_MAX / 4], b"\n"].concat();
        let text = [comment.as_slice(), &comment, &comment, &comment, &comment, b"data: 1\n\n"];
        assert_eq!(parse(text), Ok(vec![frame("", None, "1")]));
    }
}
