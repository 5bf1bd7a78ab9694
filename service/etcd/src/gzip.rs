//! Compressed gRPC messages. Like etcd, this knows only gzip, and compresses no response.

use std::io::Read as _;

use bytes::Bytes;
use flate2::bufread::GzDecoder;

use crate::error::{Code, Result, Status};
use crate::format::Format;

const MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Returns the size that a compressed message states for its content, at its end.
pub(crate) fn stated_size(message: &[u8]) -> Result<usize> {
    match message.last_chunk().filter(|_| message.starts_with(&MAGIC)) {
        Some(size) => Ok(u32::from_le_bytes(*size) as usize),
        None => Err(Status::new(Code::Unimplemented, "the only supported compression is gzip")),
    }
}

/// Returns the content of a message, which must have its stated size.
pub(crate) fn inflate(message: &[u8], size: usize) -> Result<Bytes> {
    let mut content = Vec::with_capacity(size);
    // One more byte shows a larger content, and makes the decoder verify the checksum of any other.
    let read = GzDecoder::new(message).take(size as u64 + 1).read_to_end(&mut content);
    if read.map_err(|error| Format::Grpc.undecodable(error))? != size {
        return Err(Format::Grpc.undecodable("its content does not have the stated size"));
    }
    Ok(content.into())
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::bufread::GzEncoder;

    use super::*;

    #[test]
    fn a_message_is_inflated_only_to_its_stated_size() {
        let mut message = Vec::new();
        GzEncoder::new(&[7; 100_000][..], Compression::fast()).read_to_end(&mut message).unwrap();
        assert_eq!(stated_size(&message), Ok(100_000));
        assert_eq!(inflate(&message, 100_000).unwrap(), [7; 100_000][..]);
        assert!(inflate(&message, 10).unwrap_err().message.contains("stated size"));
        assert!(inflate(&message[..50], 100_000).is_err());
        assert_eq!(stated_size(b"not gzip").unwrap_err().code, Code::Unimplemented);
    }
}
