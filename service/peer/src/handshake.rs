//! The handshake that identifies both nodes: one frame in each direction, and one more each if the
//! nodes have keys.
//!
//! ```text
//!   dialer                                             acceptor
//!     │ Hello {magic, versions, cluster, from, to, …}     │
//!     ├──────────────────────────────────────────────────►│ check versions; both or neither must have a key
//!     │                            HelloChallenge {nonce} │
//!     │◄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┤
//!     │ HelloProof {proof}                                │
//!     ├┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄┄►│ verify the proof, then PeerService::admit
//!     │               HelloAck {version, software, proof} │
//!     │                   or HelloRefused {reason, proof} │
//!     │◄──────────────────────────────────────────────────┤
//! ```
//!
//! Fields of a Hello, in order: magic (4), oldest version (1), newest version (1), from (8), to
//! (8), channel (1), cluster id (2 + n), software (2 + n), nonce (1 + n). A node without a key has
//! no nonce, and may omit its length too. Trailing bytes are ignored, so a later version can add
//! fields and still get an explicit rejection.
//!
//! With keys, each side proves that it knows one (see `proof`). The dialer goes first, so an
//! unauthenticated peer obtains nothing derived from a key and never reaches the service.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_runtime::keys::{KeyRing, SecretKey};
use holdfast_runtime::tls::ChannelBinding;
use holdfast_types::NodeId;
use strum::{IntoStaticStr, VariantArray};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::frame::{Frame, FrameError, FrameType, FramedStream, PROTOCOL_VERSION};
use crate::limits::{CLUSTER_ID_BYTES_MAX, HANDSHAKE_TIMEOUT, SOFTWARE_BYTES_MAX};
use crate::proof::{HandshakeRole, NONCE_BYTES, Nonce, Proof, Transcript};
use crate::version::SOFTWARE;

/// The first bytes of a Hello: "Holdfast peer".
const MAGIC: [u8; 4] = *b"HFPR";

/// The protocol versions that this build supports.
pub(super) const VERSIONS: RangeInclusive<u8> = PROTOCOL_VERSION..=PROTOCOL_VERSION;

/// The purpose of a connection. Each channel has its own connection, to avoid head-of-line
/// blocking. The numbers are on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Channel {
    /// Log entries, in order.
    Append = 1,
    /// Votes, heartbeats, leader transfer, repeated renewals: small and urgent.
    Control = 2,
    /// One transfer of files.
    Snapshot = 3,
}

impl Channel {
    pub const ALL: [Self; 3] = [Self::Append, Self::Control, Self::Snapshot];

    /// The channel's name in logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Control => "control",
            Self::Snapshot => "snapshot",
        }
    }

    /// The number on the wire.
    pub(super) const fn code(self) -> u8 {
        self as u8
    }

    fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|channel| channel.code() == code)
    }
}

/// The channels that carry calls; the snapshot channel carries files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CallChannel {
    /// See [`Channel::Append`].
    Append,
    /// See [`Channel::Control`].
    Control,
}

impl From<CallChannel> for Channel {
    fn from(channel: CallChannel) -> Self {
        match channel {
            CallChannel::Append => Self::Append,
            CallChannel::Control => Self::Control,
        }
    }
}

/// The dialer's identity and the node that it intends to reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// The dialer.
    pub from: NodeId,
    /// The intended node. Its address may have been reassigned to another.
    pub to: NodeId,
    /// The purpose of the connection.
    pub channel: Channel,
    /// The dialer's cluster; empty while it has none.
    pub cluster_id: String,
    /// The dialer's software version.
    pub software: String,
}

impl Hello {
    /// The payload of the Hello frame, offering `versions`.
    pub(super) fn encode(&self, versions: &RangeInclusive<u8>) -> Bytes {
        let mut out = BytesMut::with_capacity(64 + self.cluster_id.len() + self.software.len());
        out.put_slice(&MAGIC);
        out.put_u8(*versions.start());
        out.put_u8(*versions.end());
        out.put_u64(self.from.as_u64());
        out.put_u64(self.to.as_u64());
        out.put_u8(self.channel.code());
        put_text(&mut out, &self.cluster_id, CLUSTER_ID_BYTES_MAX);
        put_text(&mut out, &self.software, SOFTWARE_BYTES_MAX);
        out.freeze()
    }

    /// Like [`Self::encode`], for a dialer with a key. The acceptor's proof must cover `nonce`.
    pub(super) fn encode_with_nonce(&self, versions: &RangeInclusive<u8>, nonce: &Nonce) -> Bytes {
        [&self.encode(versions)[..], &[NONCE_BYTES], nonce].concat().into()
    }
}

/// A Hello as the acceptor decodes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReceivedHello {
    pub(super) hello: Hello,
    /// The nonce of a dialer that has a key.
    pub(super) nonce: Option<Nonce>,
}

impl ReceivedHello {
    /// Checks the offered versions, and decodes the rest only if one is supported.
    fn decode(mut payload: Bytes) -> Result<Result<Self, HandshakeRejection>, FrameError> {
        const BROKEN: FrameError = FrameError::Malformed { what: "hello message" };
        if payload.try_get_u32().ok() != Some(u32::from_be_bytes(MAGIC)) {
            return Err(FrameError::Malformed { what: "magic number in hello message" });
        }
        let oldest = payload.try_get_u8().map_err(|_| BROKEN)?;
        let newest = payload.try_get_u8().map_err(|_| BROKEN)?;
        if newest < *VERSIONS.start() || *VERSIONS.end() < oldest {
            return Ok(Err(HandshakeRejection::UNSUPPORTED));
        }
        let from = node_id(&mut payload).ok_or(BROKEN)?;
        let to = node_id(&mut payload).ok_or(BROKEN)?;
        let channel = payload.try_get_u8().ok().and_then(Channel::from_code).ok_or(BROKEN)?;
        let cluster_id = text(&mut payload, CLUSTER_ID_BYTES_MAX).ok_or(BROKEN)?;
        let software = text(&mut payload, SOFTWARE_BYTES_MAX).ok_or(BROKEN)?;
        let nonce = match payload.try_get_u8() {
            Err(_) | Ok(0) => None,
            Ok(NONCE_BYTES) => Some(*payload.first_chunk().ok_or(BROKEN)?),
            Ok(_) => return Err(BROKEN),
        };
        Ok(Ok(Self { hello: Hello { from, to, channel, cluster_id, software }, nonce }))
    }
}

/// The reason why an acceptor rejects a connection. The dialer receives it as a typed error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeRejection {
    /// The address belongs to another node.
    #[error("address belongs to a different node, {actual}")]
    WrongNode { actual: NodeId },
    /// The node belongs to another cluster.
    #[error("peer belongs to a different cluster, {actual:?}")]
    WrongCluster { actual: String },
    /// The nodes have no protocol version in common.
    #[error("no common peer protocol version: peer supports {min} to {max}")]
    UnsupportedVersion { min: u8, max: u8 },
    /// The dialer was permanently removed from the cluster.
    #[error("connecting node was removed from the cluster")]
    Removed,
    /// The node is stopping, or may not participate in the cluster.
    #[error("peer is not accepting connections")]
    NotAccepting,
    /// The node has too many connections, or the dialer's previous connection on this channel has
    /// not closed.
    #[error("peer is busy")]
    Busy,
    /// The dialer has no key, and the node has one.
    #[error(
        "peer requires a peer key and the connecting node has none; start the connecting node with \
         --peer-key-file"
    )]
    KeyRequired,
    /// The dialer has a key, and the node has none.
    #[error("connecting node requires a peer key and the peer has none; start the peer with --peer-key-file")]
    NoKey,
    /// Both have keys, but the node does not accept the dialer's.
    #[error(
        "peer key mismatch: the first line of the connecting node's --peer-key-file must be one of the lines \
         in the peer's"
    )]
    WrongKey,
}

/// A [`HandshakeRejection`] without its values, as a label. The numbers are on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray, IntoStaticStr)]
#[repr(u8)]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum RejectionReason {
    /// See [`HandshakeRejection::WrongNode`].
    WrongNode = 1,
    /// See [`HandshakeRejection::WrongCluster`].
    WrongCluster = 2,
    /// See [`HandshakeRejection::UnsupportedVersion`].
    UnsupportedVersion = 3,
    /// See [`HandshakeRejection::Removed`].
    Removed = 4,
    /// See [`HandshakeRejection::NotAccepting`].
    NotAccepting = 5,
    /// See [`HandshakeRejection::Busy`].
    Busy = 6,
    /// See [`HandshakeRejection::KeyRequired`].
    KeyRequired = 7,
    /// See [`HandshakeRejection::NoKey`].
    NoKey = 8,
    /// See [`HandshakeRejection::WrongKey`].
    WrongKey = 9,
}

impl RejectionReason {
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("same length");

    /// The label in metrics.
    pub const fn name(self) -> &'static str {
        self.into_str()
    }

    /// The number on the wire, from 1 without gaps.
    pub(super) const fn code(self) -> u8 {
        self as u8
    }
}

impl HandshakeRejection {
    /// This node's rejection of a dialer's version.
    pub(super) const UNSUPPORTED: Self =
        Self::UnsupportedVersion { min: *VERSIONS.start(), max: *VERSIONS.end() };

    /// Its label.
    pub const fn reason(&self) -> RejectionReason {
        match self {
            Self::WrongNode { .. } => RejectionReason::WrongNode,
            Self::WrongCluster { .. } => RejectionReason::WrongCluster,
            Self::UnsupportedVersion { .. } => RejectionReason::UnsupportedVersion,
            Self::Removed => RejectionReason::Removed,
            Self::NotAccepting => RejectionReason::NotAccepting,
            Self::Busy => RejectionReason::Busy,
            Self::KeyRequired => RejectionReason::KeyRequired,
            Self::NoKey => RejectionReason::NoKey,
            Self::WrongKey => RejectionReason::WrongKey,
        }
    }

    /// The payload of the rejection frame.
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(self.reason().code());
        match self {
            Self::WrongNode { actual } => out.put_u64(actual.as_u64()),
            Self::WrongCluster { actual } => put_text(&mut out, actual, CLUSTER_ID_BYTES_MAX),
            Self::UnsupportedVersion { min, max } => out.put_slice(&[*min, *max]),
            Self::Removed
            | Self::NotAccepting
            | Self::Busy
            | Self::KeyRequired
            | Self::NoKey
            | Self::WrongKey => {}
        }
        out.freeze()
    }

    /// Consumes a rejection from the front of a frame's payload.
    ///
    /// # Errors
    /// [`FrameError::Malformed`] for an unknown or truncated reason.
    pub(super) fn decode(payload: &mut Bytes) -> Result<Self, FrameError> {
        const BROKEN: FrameError = FrameError::Malformed { what: "handshake rejection" };
        let code = payload.try_get_u8().map_err(|_| BROKEN)?;
        let reason = RejectionReason::ALL.into_iter().find(|reason| reason.code() == code).ok_or(BROKEN)?;
        Ok(match reason {
            RejectionReason::WrongNode => Self::WrongNode { actual: node_id(payload).ok_or(BROKEN)? },
            RejectionReason::WrongCluster => {
                Self::WrongCluster { actual: text(payload, CLUSTER_ID_BYTES_MAX).ok_or(BROKEN)? }
            }
            RejectionReason::UnsupportedVersion => {
                let min = payload.try_get_u8().map_err(|_| BROKEN)?;
                let max = payload.try_get_u8().map_err(|_| BROKEN)?;
                Self::UnsupportedVersion { min, max }
            }
            RejectionReason::Removed => Self::Removed,
            RejectionReason::NotAccepting => Self::NotAccepting,
            RejectionReason::Busy => Self::Busy,
            RejectionReason::KeyRequired => Self::KeyRequired,
            RejectionReason::NoKey => Self::NoKey,
            RejectionReason::WrongKey => Self::WrongKey,
        })
    }
}

/// A failure of the dialer's side of the handshake.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("peer rejected the connection: {0}")]
    Refused(HandshakeRejection),
    #[error("handshake failed: {0}")]
    Broken(#[from] FrameError),
    #[error("handshake timed out")]
    TimedOut,
    #[error("peer failed to authenticate with the peer key")]
    Unauthenticated,
}

/// Performs the dialer's side of the handshake and returns the peer's software version. With
/// `keys`, both sides prove that they know the first one.
pub(super) async fn initiate<S>(
    link: &mut FramedStream<S>,
    hello: &Hello,
    keys: Option<&KeyRing>,
    binding: Option<ChannelBinding>,
) -> Result<String, HandshakeError>
where
    S: AsyncRead + AsyncWrite,
{
    let exchange = async {
        match keys {
            None => initiate_without_key(link, hello).await,
            Some(keys) => initiate_with_key(link, hello, keys.first(), binding).await,
        }
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange).await.map_err(|_| HandshakeError::TimedOut)?
}

async fn initiate_without_key<S>(link: &mut FramedStream<S>, hello: &Hello) -> Result<String, HandshakeError>
where
    S: AsyncRead + AsyncWrite,
{
    send_frame(link, FrameType::Hello, &hello.encode(&VERSIONS)).await?;
    let HelloResponse { decision, proof } = HelloResponse::of(link.reader.next().await?)?;
    if !proof.is_empty() {
        return Err(FrameError::Malformed { what: "hello response" }.into());
    }
    decision.map_err(HandshakeError::Refused)
}

async fn initiate_with_key<S>(
    link: &mut FramedStream<S>,
    hello: &Hello,
    key: &SecretKey,
    binding: Option<ChannelBinding>,
) -> Result<String, HandshakeError>
where
    S: AsyncRead + AsyncWrite,
{
    let dialer_nonce: Nonce = rand::random();
    send_frame(link, FrameType::Hello, &hello.encode_with_nonce(&VERSIONS, &dialer_nonce)).await?;
    let challenge = link.reader.next().await?;
    if challenge.kind != FrameType::HelloChallenge {
        // An acceptor that sends no challenge cannot authenticate itself.
        return trusted_decision(HelloResponse::of(challenge)?.decision, false);
    }
    let acceptor_nonce = Nonce::try_from(&challenge.payload[..])
        .map_err(|_| FrameError::Malformed { what: "handshake challenge" })?;
    let transcript = Transcript { hello, dialer_nonce, acceptor_nonce, binding };
    send_frame(link, FrameType::HelloProof, &transcript.prove(HandshakeRole::Dialer, key)).await?;
    let HelloResponse { decision, proof } = HelloResponse::of(link.reader.next().await?)?;
    trusted_decision(decision, transcript.is_valid_proof(HandshakeRole::Acceptor, key, &proof))
}

/// Filters the acceptor's decision. An unauthenticated acceptor could be anyone: it may reject this
/// node, but it can neither accept it nor report its removal, which is permanent.
fn trusted_decision(
    decision: Result<String, HandshakeRejection>,
    is_valid_proof: bool,
) -> Result<String, HandshakeError> {
    match decision {
        Ok(_) | Err(HandshakeRejection::Removed) if !is_valid_proof => Err(HandshakeError::Unauthenticated),
        decision => decision.map_err(HandshakeError::Refused),
    }
}

/// The acceptor's final handshake frame.
struct HelloResponse {
    /// The acceptor's software version, or its rejection.
    decision: Result<String, HandshakeRejection>,
    /// The acceptor's proof; empty if the nodes share no key.
    proof: Bytes,
}

impl HelloResponse {
    fn of(frame: Frame) -> Result<Self, FrameError> {
        let mut payload = frame.payload;
        let decision = match frame.kind {
            FrameType::HelloAck => Ok(decode_ack(&mut payload)
                .ok_or(FrameError::Malformed { what: "negotiated protocol version" })?),
            FrameType::HelloRefused => Err(HandshakeRejection::decode(&mut payload)?),
            FrameType::Hello
            | FrameType::HelloChallenge
            | FrameType::HelloProof
            | FrameType::Request
            | FrameType::Response
            | FrameType::TransferBegin
            | FrameType::TransferReady
            | FrameType::TransferChunk
            | FrameType::TransferFileEnd
            | FrameType::TransferFinish
            | FrameType::TransferWorking
            | FrameType::TransferResponse
            | FrameType::TransferFailed => {
                return Err(FrameError::Unexpected { kind: frame.kind.code() });
            }
        };
        Ok(Self { decision, proof: payload })
    }
}

/// Encodes the payload of a `HelloAck`: the negotiated protocol version and the software version.
pub(super) fn encode_ack(software: &str) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(PROTOCOL_VERSION);
    put_text(&mut out, software, SOFTWARE_BYTES_MAX);
    out.freeze()
}

/// Returns the software version of a peer that accepted this node's protocol version.
fn decode_ack(payload: &mut Bytes) -> Option<String> {
    let version = payload.try_get_u8().ok()?;
    let software = text(payload, SOFTWARE_BYTES_MAX)?;
    (version == PROTOCOL_VERSION).then_some(software)
}

/// The acceptor's first step: reads the Hello, or returns a rejection if its versions are
/// unsupported.
///
/// # Errors
/// The frame is not a Hello of any version, or none arrives within [`HANDSHAKE_TIMEOUT`].
pub(super) async fn read_hello<S>(
    link: &mut FramedStream<S>,
) -> Result<Result<ReceivedHello, HandshakeRejection>, FrameError>
where
    S: AsyncRead + AsyncWrite,
{
    ReceivedHello::decode(expect_frame(link, FrameType::Hello).await?)
}

/// The acceptor's second step: verifies that the dialer knows one of `keys`. Returns that key and
/// this node's proof, made with the same key, because during a rotation the dialer may know no other. Does
/// nothing if neither side has keys.
///
/// # Errors
/// The frame is not a proof, or none arrives within [`HANDSHAKE_TIMEOUT`].
pub(super) async fn challenge<S>(
    link: &mut FramedStream<S>,
    greeting: &ReceivedHello,
    keys: Option<&KeyRing>,
    binding: Option<ChannelBinding>,
) -> Result<Result<Option<(SecretKey, Proof)>, HandshakeRejection>, FrameError>
where
    S: AsyncRead + AsyncWrite,
{
    let (keys, dialer_nonce) = match (keys, greeting.nonce) {
        (None, None) => return Ok(Ok(None)),
        (Some(_), None) => return Ok(Err(HandshakeRejection::KeyRequired)),
        (None, Some(_)) => return Ok(Err(HandshakeRejection::NoKey)),
        (Some(keys), Some(nonce)) => (keys, nonce),
    };
    let acceptor_nonce: Nonce = rand::random();
    send_frame(link, FrameType::HelloChallenge, &acceptor_nonce).await?;
    let proof = expect_frame(link, FrameType::HelloProof).await?;
    let transcript = Transcript { hello: &greeting.hello, dialer_nonce, acceptor_nonce, binding };
    let matching_key = transcript.matching_key(HandshakeRole::Dialer, keys, &proof);
    Ok(matching_key
        .map(|key| Some((key.clone(), transcript.prove(HandshakeRole::Acceptor, key))))
        .ok_or(HandshakeRejection::WrongKey))
}

/// The acceptor's last step: accepts or rejects the connection, with its own proof if the dialer
/// authenticated.
pub(super) async fn respond<S>(
    link: &mut FramedStream<S>,
    decision: Result<(), &HandshakeRejection>,
    proof: Option<&Proof>,
) -> Result<(), FrameError>
where
    S: AsyncRead + AsyncWrite,
{
    let (kind, payload) = match decision {
        Ok(()) => (FrameType::HelloAck, encode_ack(SOFTWARE)),
        Err(rejection) => (FrameType::HelloRefused, rejection.encode()),
    };
    let proof = proof.map(|proof| &proof[..]).unwrap_or_default();
    link.writer.write(kind, 0, &payload, proof).await?;
    link.writer.flush().await
}

async fn send_frame<S>(link: &mut FramedStream<S>, kind: FrameType, payload: &[u8]) -> Result<(), FrameError>
where
    S: AsyncRead + AsyncWrite,
{
    link.writer.write(kind, 0, &[], payload).await?;
    link.writer.flush().await
}

/// Reads the next frame, which must be of type `kind`, and returns its payload.
async fn expect_frame<S>(link: &mut FramedStream<S>, kind: FrameType) -> Result<Bytes, FrameError>
where
    S: AsyncRead + AsyncWrite,
{
    let after = HANDSHAKE_TIMEOUT;
    let frame = tokio::time::timeout(after, link.reader.next()).await;
    let frame = frame.map_err(|_| FrameError::Silent { after })??;
    if frame.kind == kind {
        Ok(frame.payload)
    } else {
        Err(FrameError::Unexpected { kind: frame.kind.code() })
    }
}

/// Writes a length-prefixed string, truncated to `bytes_max` at a character boundary.
pub(super) fn put_text(out: &mut BytesMut, text: &str, bytes_max: usize) {
    let mut end = text.len().min(bytes_max).min(usize::from(u16::MAX));
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    let text = &text[..end];
    out.put_u16(u16::try_from(end).unwrap_or(u16::MAX));
    out.put_slice(text.as_bytes());
}

/// Reads a length-prefixed string. Returns `None` if it is truncated, too long or not UTF-8.
pub(super) fn text(payload: &mut Bytes, bytes_max: usize) -> Option<String> {
    let length = usize::from(payload.try_get_u16().ok()?);
    if payload.len() < length || bytes_max < length {
        return None;
    }
    String::from_utf8(payload.split_to(length).to_vec()).ok()
}

fn node_id(payload: &mut Bytes) -> Option<NodeId> {
    NodeId::new(payload.try_get_u64().ok()?).ok()
}
