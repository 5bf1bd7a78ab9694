//! Encodes a large response piece by piece, as its client reads it. So it is never in memory twice, and no step takes long.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_etcd_wire::{
    AlarmResponse, AuthStatusResponse, AuthenticateResponse, CampaignResponse, DeleteRangeResponse, Empty,
    HashResponse, HeaderResponse, LeaderResponse, LeaseLeasesResponse, LeaseResponse,
    LeaseTimeToLiveResponse, LockResponse, MemberListResponse, Message, PutResponse, RangeResponse,
    RangeStreamResponse, ResponseOp, SnapshotResponse, StatusResponse, TxnResponse, WatchResponse,
};

use crate::format::{Format, frame_head};

/// The size of the chunks of a large response.
const CHUNK_BYTES: usize = 32 << 10;
/// The same in a stream of the gateway, some of whose clients take each chunk for one message.
const JSON_STREAM_CHUNK_BYTES: usize = 16 << 20;

/// The protobuf tag of a field, below 16, and its JSON name.
type Field = (u8, &'static str);

/// Appends the next item of a list, or returns `false`.
type AppendNext = Box<dyn FnMut(&mut Vec<u8>) -> bool + Send>;

enum Piece {
    Encoded(Vec<u8>),
    List(AppendNext),
}

/// A message whose lists are not encoded yet.
pub(crate) struct Pieces {
    format: Format,
    pieces: VecDeque<Piece>,
    /// Its length in protobuf.
    length: usize,
}

/// A response.
pub(crate) trait Encode: Message {
    /// Splits it at its lists.
    fn into_pieces(self, format: Format) -> Pieces {
        Pieces::whole(format, &self)
    }
}

fn append(format: Format, message: &impl Message, out: &mut Vec<u8>) {
    match format {
        Format::Grpc => message.encode_raw(out),
        Format::Json => out.extend(message.write(&[]).to_string().as_bytes()),
    }
}

/// Appends what precedes one item of a field.
fn begin_item(format: Format, tag: u8, index: usize, length: usize, out: &mut Vec<u8>) {
    match format {
        Format::Grpc => {
            out.push(tag << 3 | 2);
            prost::encode_length_delimiter(length, out).expect("a vector grows");
        }
        Format::Json => out.extend((index > 0).then_some(b',')),
    }
}

/// Returns the length in protobuf of a field with an item of this length.
fn field_length(length: usize) -> usize {
    1 + prost::length_delimiter_len(length) + length
}

impl Pieces {
    fn whole(format: Format, message: &impl Message) -> Self {
        let mut encoded = Vec::new();
        append(format, message, &mut encoded);
        Self { format, length: encoded.len(), pieces: VecDeque::from([Piece::Encoded(encoded)]) }
    }

    /// Adds a field to a whole message. In JSON, its items are between `brackets`.
    fn with_field(mut self, name: &str, brackets: [&str; 2], add_items: impl FnOnce(&mut Self)) -> Self {
        let is_json = self.format == Format::Json;
        if is_json && let Some(Piece::Encoded(object)) = self.pieces.back_mut() {
            object.pop();
            let separator = if *object == b"{" { "" } else { "," };
            object.extend(format!("{separator}\"{name}\":{}", brackets[0]).bytes());
        }
        add_items(&mut self);
        self.pieces.extend(is_json.then(|| Piece::Encoded([brackets[1], "}"].concat().into())));
        self
    }

    fn with_list<M: Message>(self, (tag, name): Field, items: Vec<M>) -> Self {
        if items.is_empty() {
            return self;
        }
        self.with_field(name, ["[", "]"], |Self { format, pieces, length }| {
            *length += items.iter().map(|item| field_length(item.encoded_len())).sum::<usize>();
            let format = *format;
            let mut items = items.into_iter().enumerate();
            pieces.push_back(Piece::List(Box::new(move |out| {
                let Some((index, item)) = items.next() else { return false };
                begin_item(format, tag, index, item.encoded_len(), out);
                append(format, &item, out);
                true
            })));
        })
    }

    fn with_nested(self, (tag, name): Field, brackets: [&str; 2], items: Vec<impl Encode>) -> Self {
        if items.is_empty() {
            return self;
        }
        self.with_field(name, brackets, |Self { format, pieces, length }| {
            for (index, item) in items.into_iter().enumerate() {
                let item = item.into_pieces(*format);
                let mut start = Vec::new();
                begin_item(*format, tag, index, item.length, &mut start);
                *length += field_length(item.length);
                pieces.push_back(Piece::Encoded(start));
                pieces.extend(item.pieces);
            }
        })
    }

    /// Returns the chunks of the message in its frame.
    pub(crate) fn into_chunks(self, is_in_stream: bool) -> impl Iterator<Item = Bytes> + Send {
        let Self { format, mut pieces, length } = self;
        let mut chunk_bytes = CHUNK_BYTES;
        match format {
            Format::Grpc => pieces.push_front(Piece::Encoded(frame_head(length).into())),
            Format::Json if is_in_stream => {
                pieces.push_front(Piece::Encoded(b"{\"result\":".into()));
                pieces.push_back(Piece::Encoded(b"}\n".into()));
                chunk_bytes = JSON_STREAM_CHUNK_BYTES;
            }
            Format::Json => {}
        }
        let mut ready = Bytes::new();
        std::iter::from_fn(move || {
            if ready.is_empty() {
                let mut out = Vec::new();
                while out.len() < chunk_bytes
                    && let Some(piece) = pieces.pop_front()
                {
                    match piece {
                        Piece::Encoded(encoded) if out.is_empty() => out = encoded,
                        Piece::Encoded(encoded) => out.extend(encoded),
                        Piece::List(mut append_next) => {
                            if append_next(&mut out) {
                                pieces.push_front(Piece::List(append_next));
                            }
                        }
                    }
                }
                ready = out.into();
            }
            Some(ready.split_to(ready.len().min(2 * chunk_bytes))).filter(|chunk| !chunk.is_empty())
        })
    }
}

/// Implements [`Encode`] for responses with one long list, and for those without any.
macro_rules! responses {
    ($($with_list:ty: $list:ident = $tag:literal,)*; $($whole:ty),*) => {
        $(impl Encode for $with_list {
            fn into_pieces(mut self, format: Format) -> Pieces {
                let items = std::mem::take(&mut self.$list);
                Pieces::whole(format, &self).with_list(($tag, stringify!($list)), items)
            }
        })*
        $(impl Encode for $whole {})*
    };
}

responses! {
    RangeResponse: kvs = 2,
    DeleteRangeResponse: prev_kvs = 3,
    WatchResponse: events = 11,
    LeaseLeasesResponse: leases = 2,
    ;
    AlarmResponse, AuthStatusResponse, AuthenticateResponse, CampaignResponse, Empty, HashResponse, HeaderResponse,
    LeaderResponse, LeaseResponse, LeaseTimeToLiveResponse, LockResponse, MemberListResponse, PutResponse,
    SnapshotResponse, StatusResponse
}

impl Encode for RangeStreamResponse {
    fn into_pieces(self, format: Format) -> Pieces {
        let page = Vec::from_iter(self.range_response);
        Pieces::whole(format, &Empty {}).with_nested((1, "range_response"), ["", ""], page)
    }
}

impl Encode for TxnResponse {
    fn into_pieces(mut self, format: Format) -> Pieces {
        let responses = std::mem::take(&mut self.responses);
        Pieces::whole(format, &self).with_nested((3, "responses"), ["[", "]"], responses)
    }
}

impl Encode for ResponseOp {
    fn into_pieces(self, format: Format) -> Pieces {
        let empty = Pieces::whole(format, &Empty {});
        let single = ["", ""];
        match self {
            Self { response_range: Some(range), .. } => {
                empty.with_nested((1, "response_range"), single, vec![range])
            }
            Self { response_delete_range: Some(delete), .. } => {
                empty.with_nested((3, "response_delete_range"), single, vec![delete])
            }
            Self { response_txn: Some(txn), .. } => empty.with_nested((4, "response_txn"), single, vec![txn]),
            put => Pieces::whole(format, &put),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_etcd_wire::{Event, KeyValue, LeaseId, ResponseHeader};
    use serde_json::{Value, json};

    use super::*;
    use crate::format::FRAME_HEAD_BYTES;

    fn assert_round_trip<M: Encode + Clone + PartialEq>(message: &M) {
        let encoded = |format, is_in_stream| {
            message.clone().into_pieces(format).into_chunks(is_in_stream).collect::<Vec<_>>()
        };
        let chunks = encoded(Format::Grpc, false);
        assert!(chunks.iter().all(|chunk| chunk.len() <= 2 * CHUNK_BYTES));
        let frame = chunks.concat();
        assert_eq!(frame[..FRAME_HEAD_BYTES], frame_head(frame.len() - FRAME_HEAD_BYTES));
        assert!(M::decode(&frame[FRAME_HEAD_BYTES..]).unwrap() == *message);
        let parsed = |text: &[u8]| serde_json::from_slice::<Value>(text).unwrap();
        assert!(parsed(&encoded(Format::Json, false).concat()) == message.write(&[]));
        assert!(parsed(&encoded(Format::Json, true)[0]) == json!({"result": message.write(&[])}));
    }

    #[test]
    fn the_pieces_of_a_response_are_that_response() {
        let kv = |bytes| KeyValue { key: "k".into(), value: vec![7; bytes].into(), ..KeyValue::default() };
        let header = Some(ResponseHeader { revision: 5, ..ResponseHeader::default() });
        for kvs in [Vec::new(), vec![kv(0)], vec![kv(200_000), kv(127)], vec![kv(100); 1_000]] {
            let range = RangeResponse { kvs: kvs.clone(), ..RangeResponse::default() };
            let delete = DeleteRangeResponse { header: header.clone(), deleted: 2, prev_kvs: kvs.clone() };
            let put = PutResponse { header: None, prev_kv: kvs.first().cloned() };
            let mut txn = TxnResponse::default();
            for _ in 0..2 {
                let responses = vec![
                    ResponseOp { response_range: Some(range.clone()), ..ResponseOp::default() },
                    ResponseOp { response_txn: Some(txn), ..ResponseOp::default() },
                    ResponseOp { response_delete_range: Some(delete.clone()), ..ResponseOp::default() },
                    ResponseOp { response_put: Some(put.clone()), ..ResponseOp::default() },
                ];
                txn = TxnResponse { header: header.clone(), succeeded: true, responses };
            }
            assert_round_trip(&txn);
            assert_round_trip(&RangeStreamResponse { range_response: Some(range) });
            let events =
                kvs.iter().map(|kv| Event { kind: 1, kv: None, prev_kv: Some(kv.clone()) }).collect();
            assert_round_trip(&WatchResponse { watch_id: 3, events, ..WatchResponse::default() });
            assert_round_trip(&LeaseLeasesResponse {
                header: None,
                leases: vec![LeaseId { id: -1 }; kvs.len()],
            });
        }
    }
}
