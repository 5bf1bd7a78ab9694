//! Repairs an invalid `:authority`, for which the HTTP/2 library would reset each call. etcd's Go client 3.5.0 sends
//! `#initially=[…]`. gRPC's C core, which Python uses, sends all addresses of its target, with commas and never compressed.
//!
//! The value is overwritten in place as it is read, with a valid one that decodes to no more characters. HPACK's table on
//! this side then keeps every entry that the client can refer to, under the same index. A connection whose first call
//! needs no repair is not examined further.

const PREFACE_BYTES: usize = 24;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;
/// The flags for padding and a priority, which that client never sends.
const OTHER_LAYOUT: u8 = 0x28;
const NAME: &[u8] = b":authority";

/// Follows the frames of a connection.
#[derive(Default)]
pub(crate) struct Frames {
    /// The part of the next frame header that has arrived.
    head: Vec<u8>,
    /// The rest of the current payload.
    left: usize,
    is_headers: bool,
    ends_headers: bool,
    fields: Fields,
}

/// Follows HPACK's representation of fields (RFC 7541, section 6), without decoding them.
#[derive(Default)]
struct Fields {
    /// The strings of the current field that are incomplete: 2 with its name, and 1 with only its value.
    strings: u8,
    /// The shift of the next byte of an integer, and whether that is a length.
    integer: Option<(u32, bool)>,
    length: usize,
    position: usize,
    is_huffman: bool,
    /// Whether all of the field so far is as in the invalid authority.
    matches: bool,
    /// Whether the rest of an uncompressed value is overwritten.
    is_past_valid: bool,
    has_repaired: bool,
}

impl Fields {
    fn read(&mut self, byte: &mut u8) {
        if let Some((shift, is_length)) = self.integer {
            self.integer = (*byte >= 0x80).then_some(((shift + 7).min(21), is_length));
            if !is_length {
                return;
            }
            self.length = self.length.saturating_add(usize::from(*byte & 0x7f) << shift);
        } else if self.position < self.length {
            self.read_text(byte);
            self.position += 1;
        } else if self.strings > 0 {
            self.is_huffman = *byte >= 0x80;
            self.length = usize::from(*byte & 0x7f);
            self.position = 0;
            self.is_past_valid = false;
            self.integer = (self.length == 0x7f).then_some((0, true));
            self.matches &= self.strings == 1 || usize::from(*byte) == NAME.len();
        } else {
            let (mask, is_literal) = match *byte {
                0x80.. => (0x7f, false),
                0x40.. => (0x3f, true),
                0x20.. => (0x1f, false),
                _ => (0x0f, true),
            };
            // 0 is a name that follows, and 1 is `:authority`.
            let index = *byte & mask;
            self.strings = u8::from(is_literal) << u8::from(index == 0);
            self.matches = index <= 1;
            self.integer = (index == mask).then_some((0, false));
            return;
        }
        self.strings -= u8::from(self.integer.is_none() && self.position == self.length);
    }

    fn read_text(&mut self, byte: &mut u8) {
        // In Huffman's code, `#` is ff a, `+0` is ff 60, and `X` is fc.
        let (matches, repaired) = match (self.strings, self.is_huffman, self.position) {
            (2, _, at) => (NAME.get(at) == Some(byte), *byte),
            (_, true, 0) => (*byte == 0xff, 0xff),
            (_, true, 1) => (*byte >> 4 == 0xa, 0x60),
            (_, true, _) => (true, 0xfc),
            (_, false, at) => {
                self.is_past_valid |= *byte == b',' || (at == 0 && *byte == b'#');
                (true, if self.is_past_valid { b'X' } else { *byte })
            }
        };
        self.matches &= matches;
        if self.matches {
            self.has_repaired |= std::mem::replace(byte, repaired) != repaired;
        }
    }
}

impl Frames {
    pub(crate) fn before_preface() -> Self {
        Self { left: PREFACE_BYTES, ..Self::default() }
    }

    /// Returns whether the later bytes need to be examined too.
    pub(crate) fn read(&mut self, mut bytes: &mut [u8]) -> bool {
        loop {
            let (payload, rest) = bytes.split_at_mut(self.left.min(bytes.len()));
            self.left -= payload.len();
            if self.is_headers {
                payload.iter_mut().for_each(|byte| self.fields.read(byte));
            }
            let Some((byte, rest)) = rest.split_first_mut() else { return true };
            if self.ends_headers && !self.fields.has_repaired {
                return false;
            }
            self.head.push(*byte);
            if let [a, b, c, kind, flags, _, _, _, _] = *self.head {
                if kind == HEADERS && flags & OTHER_LAYOUT != 0 {
                    return false;
                }
                self.left = u32::from_be_bytes([0, a, b, c]) as usize;
                self.is_headers = matches!(kind, HEADERS | CONTINUATION);
                self.ends_headers = self.is_headers && flags & END_HEADERS != 0;
                self.head.clear();
            }
            bytes = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_authority_changes_wherever_the_reads_end() {
        let frame = |kind, flags, payload: &[u8]| {
            [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, 1], payload].concat()
        };
        let connection = |raw: &[u8], huffman: &[u8]| {
            let long =
                [&b"\x3f\x01\x7f\x00\x7f\x01"[..], &[b'#'; 128], b"\x00\x01a\x00\x83\x00\x0a:authority\x03"]
                    .concat();
            [
                frame(HEADERS, 0, &long),
                frame(CONTINUATION, END_HEADERS, raw),
                frame(0, 0, b"\x41\x01#"),
                frame(HEADERS, END_HEADERS, &[b"\x41\x83", huffman, b"\x44\x01#"].concat()),
            ]
            .concat()
        };
        for size in 1..20 {
            for (sent, repaired) in [(b"#a[", b"XXX"), (b"a,:", b"aXX")] {
                let mut bytes = connection(sent, b"\xff\xa1\xff");
                let mut frames = Frames::default();
                assert!(bytes.chunks_mut(size).all(|part| frames.read(part)));
                assert_eq!(bytes, connection(repaired, b"\xff\x60\xfc"));
            }
        }
        let mut valid = connection(b"a:1", b"\xff\xd8\xff");
        assert!(!Frames::default().read(&mut valid));
        assert_eq!(valid, connection(b"a:1", b"\xff\xd8\xff"));
    }
}
