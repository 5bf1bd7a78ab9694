//! The memory that decoding a request will take, found without allocating any.
//!
//! An empty operation of a transaction has two bytes, and hundreds once it is decoded.

use crate::error::{Result, Status};
use crate::format::Format;
use crate::limits::TXN_ITEMS_MAX;

/// The memory of one compare or operation, from its JSON to its result.
const ITEM_BYTES: usize = 1_536;
/// The JSON objects of an operation.
const OBJECTS_PER_ITEM: usize = 2;
/// The other JSON values that take as much memory as an operation.
const VALUES_PER_ITEM: usize = 16;
/// The nesting at which the protobuf decoder gives up, in transactions.
const NESTING_MAX: usize = 50;

/// Returns the memory that decoding a request takes.
pub(crate) fn decoded_bytes(format: Format, is_txn: bool, request: &[u8]) -> Result<usize> {
    let (items, copied) = match format {
        Format::Grpc if is_txn => (txn_items(request, NESTING_MAX)?, 0),
        // No other request has a list.
        Format::Grpc => (0, 0),
        // Text is copied when it is parsed, and again when its base64 is decoded.
        Format::Json => (json_items(request), 2 * request.len()),
    };
    if items <= TXN_ITEMS_MAX {
        return Ok(items * ITEM_BYTES + copied);
    }
    Err(if is_txn { Status::TOO_MANY_OPS } else { Status::TOO_LARGE })
}

/// Counts the punctuation, also that within strings: base64 has none.
fn json_items(request: &[u8]) -> usize {
    let mut objects = 0;
    let mut values = 0;
    for byte in request {
        objects += usize::from(*byte == b'{');
        values += usize::from(matches!(byte, b',' | b'['));
    }
    objects / OBJECTS_PER_ITEM + values / VALUES_PER_ITEM
}

/// Counts the compares and operations at every depth, until they exceed the limit.
fn txn_items(mut txn: &[u8], depth: usize) -> Result<usize> {
    let depth = depth.checked_sub(1).ok_or(Status::TOO_MANY_OPS)?;
    let mut items = 0;
    while items <= TXN_ITEMS_MAX
        && let Some((tag, mut item)) = next_message(&mut txn)?
    {
        items += usize::from((1..=3).contains(&tag));
        while (2..=3).contains(&tag)
            && let Some((tag, nested)) = next_message(&mut item)?
        {
            items += if tag == 4 { txn_items(nested, depth)? } else { 0 };
        }
    }
    Ok(items)
}

/// Skips to the next length-delimited field, and returns its tag and its content.
fn next_message<'m>(message: &mut &'m [u8]) -> Result<Option<(usize, &'m [u8])>> {
    // The decoder would notice a wrong length only after it has decoded what that covers.
    let invalid = || Format::Grpc.undecodable("a field of the transaction is incomplete");
    let varint = |bytes: &mut &[u8]| prost::decode_length_delimiter(bytes).map_err(|_| invalid());
    while !message.is_empty() {
        let key = varint(message)?;
        let length = match key & 7 {
            0 => varint(message).map(|_| 0)?,
            1 => 8,
            2 => varint(message)?,
            5 => 4,
            _ => return Err(Format::Grpc.undecodable("a field of the transaction has an unknown wire type")),
        };
        let content = message.split_off(..length).ok_or_else(invalid)?;
        if key & 7 == 2 {
            return Ok(Some((key >> 3, content)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use holdfast_etcd_wire::{Compare, RequestOp, TxnRequest};
    use prost::Message as _;

    use super::*;

    fn nested(txn: TxnRequest) -> TxnRequest {
        let op = RequestOp { request_txn: Some(txn), ..RequestOp::default() };
        TxnRequest { failure: vec![op], ..TxnRequest::default() }
    }

    #[test]
    fn items_count_at_every_depth_up_to_the_limit() {
        let with = |ops| {
            let compare = vec![Compare { version: -1, ..Compare::default() }];
            let txn =
                nested(TxnRequest { compare, success: vec![RequestOp::default(); ops], failure: Vec::new() });
            decoded_bytes(Format::Grpc, true, &txn.encode_to_vec())
        };
        assert_eq!(with(TXN_ITEMS_MAX - 2), Ok(TXN_ITEMS_MAX * ITEM_BYTES));
        assert_eq!(with(TXN_ITEMS_MAX - 1), Err(Status::TOO_MANY_OPS));
        let deep = (0..1_000).fold(Vec::new(), |txn: Vec<u8>, _| {
            [0x22, 0x12].into_iter().fold(txn, |inner, key| {
                let mut outer = vec![key];
                prost::encode_length_delimiter(inner.len(), &mut outer).unwrap();
                [outer, inner].concat()
            })
        });
        assert_eq!(decoded_bytes(Format::Grpc, true, &deep), Err(Status::TOO_MANY_OPS));
    }

    #[test]
    fn a_nested_transaction_cannot_reach_beyond_its_operation() {
        let overrun = [0x12, 2, 0x22, 4, 0x2a, 2, 0x12, 0];
        assert!(decoded_bytes(Format::Grpc, true, &overrun).unwrap_err().message.contains("incomplete"));
    }

    #[test]
    fn unknown_json_fields_count_too() {
        for value in ["0,", "[],", r#"{"a":0},"#] {
            let request =
                format!(r#"{{"unknown": [{}0]}}"#, value.repeat((TXN_ITEMS_MAX + 1) * VALUES_PER_ITEM));
            assert_eq!(decoded_bytes(Format::Json, false, request.as_bytes()), Err(Status::TOO_LARGE));
        }
    }
}
