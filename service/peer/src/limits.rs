//! All limits and timeouts of the transport, with their reasons.

use std::time::Duration;

/// Maximum size of a frame after its length field: the largest log entry, and the 2 MiB of entries
/// that may precede it in a batch.
pub(super) const FRAME_BYTES_MAX: usize = 20 << 20;

/// The largest payload of a call: a frame without its header and its kind byte.
pub(crate) const CALL_BYTES_MAX: usize = FRAME_BYTES_MAX - 64;

/// Maximum size of a frame during the handshake, when the remote side is not yet authenticated.
pub(super) const HELLO_FRAME_BYTES_MAX: usize = 4 << 10;

/// Longest cluster id. Ids are names or UUIDs.
pub(super) const CLUSTER_ID_BYTES_MAX: usize = 256;

/// Longest software version.
pub(super) const SOFTWARE_BYTES_MAX: usize = 128;

/// Maximum number of calls in flight per peer and channel. It has space for the windows of
/// appends and of forwarded requests. The acceptor runs at most this many at a time too.
pub(crate) const CALLS_IN_FLIGHT_MAX: usize = 256;

/// Maximum total payload of those calls. It bounds the memory held for a peer that stopped reading.
/// One call counts for at most half of it, so that the largest cannot keep all others out.
pub(crate) const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

/// Size of a file chunk: large enough that headers and CRCs are negligible, and small enough to
/// buffer one per transfer.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

/// Bytes of a received file between two fsyncs. If nodes share a disk, a joining node must not
/// delay the others' fsyncs by flushing a large file. It also bounds the data to resend after a
/// power loss.
pub(super) const SYNC_BYTES: usize = 2 << 20;

/// Maximum number of files in a transfer: a checkpoint of 1 TiB in files of 64 MiB.
pub(super) const TRANSFER_FILES_MAX: usize = 16 << 10;

/// Maximum size of a transfer: far above any realistic state, and low enough that sums cannot
/// overflow.
pub(super) const TRANSFER_BYTES_MAX: u64 = 1 << 40;

/// Longest file name of a transfer, so that the list of [`TRANSFER_FILES_MAX`] files fits a frame.
pub(super) const FILE_NAME_BYTES_MAX: usize = 255;

/// Longest opaque header of a transfer.
pub(super) const TRANSFER_HEADER_BYTES_MAX: usize = 1 << 20;

/// Longest explanation that a receiver sends for a failed transfer.
pub(super) const FAILURE_TEXT_BYTES_MAX: usize = 1 << 10;

/// A transfer that makes no progress for this long is aborted. There is no total limit, because a
/// transfer may take hours.
pub(super) const TRANSFER_IDLE: Duration = Duration::from_secs(30);

/// Interval of the receiver's keepalives while it verifies and installs, well below
/// [`TRANSFER_IDLE`].
pub(super) const TRANSFER_WORKING_EVERY: Duration = Duration::from_secs(5);

/// Time for which a receiver keeps reading after it aborts a transfer. Closing a socket with unread
/// data resets the connection, which could discard the failure frame.
pub(super) const FAILURE_LINGER: Duration = Duration::from_secs(2);

/// Time to resolve an address and connect. It allows one SYN retransmission, after 1 s, and bounds
/// the delay that a dead host causes.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time to connect to an address at which a peer was seen, before the next one is tried. It takes one round trip; an
/// address that is out of use may never respond.
pub(super) const HINT_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Time for the remote side's part of the handshake. A node that waits to join a cluster fsyncs the
/// cluster id before it responds.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection is broken once the remote side has accepted no data for this long. Also used as
/// `TCP_USER_TIMEOUT`.
pub(super) const WRITE_STALL: Duration = Duration::from_secs(10);

/// The control connection is reopened if the peer sends nothing for this long while a call is in
/// flight. After a partition heals, TCP would wait for its retransmission timer, which has grown to
/// seconds, while votes and heartbeats are needed immediately.
pub(super) const CONTROL_SILENCE_MAX: Duration = Duration::from_secs(1);

/// Like [`CONTROL_SILENCE_MAX`] for appends, which may wait for a slow disk.
pub(super) const APPEND_SILENCE_MAX: Duration = Duration::from_secs(5);

/// The bytes that a slow link still carries in a second.
const SLOW_LINK_BYTES: usize = 128 << 10;

/// Returns the time that a request of this size may need to arrive, beyond that of a small one. Giving up earlier would only send
/// it again. It can be generous, because a dead link accepts no data, which ends its connection whatever the size.
#[must_use]
pub const fn arrival_time(bytes: usize) -> Duration {
    Duration::from_secs((bytes / SLOW_LINK_BYTES) as u64)
}

/// Initial backoff after a failed dial. It doubles up to [`BACKOFF_MAX`], and jitter shortens it by
/// up to half so that nodes do not dial in lockstep.
pub(super) const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// Maximum backoff: a node that returns is used again within about a second.
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Maximum number of connections from one IP address. Nodes may share one (same host, NAT): 7 nodes
/// with 3 connections each, doubled while they reconnect, plus headroom.
pub(super) const CONNECTIONS_PER_REMOTE_MAX: usize = 64;

/// Maximum number of accepted connections that are still in their handshake. A new one replaces the oldest, so that clients
/// of another protocol can neither keep a peer out nor use up the file descriptors.
pub(super) const HANDSHAKES_MAX: usize = 32;

/// Time before a handshake can be replaced.
pub(super) const HANDSHAKE_GRACE: Duration = Duration::from_millis(100);

/// Maximum total number of connections.
pub(super) const CONNECTIONS_MAX: usize = 512;

/// Time to wait for a reconnecting peer's previous connection to close. After it, the new one is
/// rejected as busy.
pub(super) const REPLACE_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause after a failed `accept`: without file descriptors the loop would spin.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
