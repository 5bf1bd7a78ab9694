//! The limits of the etcd API. Those that etcd has too are its defaults.

use std::time::Duration;

/// The size at which the events of a watcher that allows it are split.
pub(crate) const FRAGMENT_BYTES: usize = 1_536 << 10;
/// Any request in protobuf may be this much larger than one that writes. In JSON, it may be half as large again.
pub(crate) const MESSAGE_EXTRA_BYTES: usize = 512 << 10;
/// A request on a watch or keepalive stream, or for `Authenticate`.
pub(crate) const STREAMED_BYTES_MAX: usize = 64 << 10;
/// The compares and operations of one transaction, at all depths together.
pub(crate) const TXN_ITEMS_MAX: usize = 32_768;
/// The largest head of a request. A token of a few kilobytes fits.
pub(crate) const HEAD_BYTES_MAX: u16 = 65_535;
/// The data that a client can send for one call of HTTP/2 before the node reads it. A request up to this size is received
/// before it is admitted.
pub(crate) const WINDOW_BYTES: usize = 128 << 10;
/// The time for which a client may read none of its large responses while other requests wait for their memory.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// In the enforced mode, the time after which a connection without a valid credential is asked to close. After the same
/// time again, it is closed.
pub(crate) const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(5);
/// The calls that such a connection may make.
pub(crate) const ANONYMOUS_CALLS_MAX: usize = 128;
/// The time to receive a request.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest TTL of a lease. A shorter one is raised to it.
pub(crate) const LEASE_TTL_MS_MIN: u64 = 2_000;
/// The longest TTL of a lease.
pub(crate) const LEASE_TTL_MS_MAX: u64 = 9_000_000_000_000;
/// Concurrent calls on one HTTP/2 connection. A client sends all its calls on one.
pub(crate) const CALLS_PER_CONNECTION_MAX: u32 = 10_000;
