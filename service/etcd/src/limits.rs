//! The limits of the etcd API. Those that etcd has too are its defaults.

use std::time::Duration;

/// A request that writes.
pub(crate) const WRITE_BYTES_MAX: usize = 1_536 << 10;
/// Any request in protobuf.
pub(crate) const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Any request in JSON, where bytes are in base64.
pub(crate) const JSON_BYTES_MAX: usize = 3 << 20;
/// A request on a watch or keepalive stream. It is not counted against the memory for request bodies.
pub(crate) const STREAMED_BYTES_MAX: usize = 64 << 10;
/// The time to receive a request.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest TTL of a lease. A shorter one is raised to it.
pub(crate) const LEASE_TTL_MS_MIN: u64 = 2_000;
/// The longest TTL of a lease.
pub(crate) const LEASE_TTL_MS_MAX: u64 = 9_000_000_000_000;
/// Concurrent calls on one HTTP/2 connection. A client sends all its calls on one.
pub(crate) const CALLS_PER_CONNECTION_MAX: u32 = 10_000;
