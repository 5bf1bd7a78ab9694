//! All hard limits of gossip, with their reasons. None is configurable, because all nodes of a
//! cluster must agree on them.

/// Maximum size of a sealed packet. It is not fragmented on any path that carries IPv6 (RFC 8200
/// requires 1,280 bytes).
pub const PACKET_BYTES_MAX: usize = 1_200;
/// Maximum overhead of sealing a message: the format, the nonce, the replay counter and the tag.
pub const SEAL_BYTES_MAX: usize = 64;
/// Maximum size of a message sent as a datagram. Larger ones use a stream.
pub const DATAGRAM_BYTES_MAX: usize = PACKET_BYTES_MAX - SEAL_BYTES_MAX;
/// Maximum size of a message sent over a stream. A full table fits.
pub const STREAM_BYTES_MAX: usize = 2 << 20;
/// Maximum number of known nodes, including this one. A new node evicts the one that has been dead
/// for longest.
pub const NODES_MAX: usize = 1_024;
/// Maximum length of each string of a record: the longest hostname, with brackets and a port.
pub const TEXT_BYTES_MAX: usize = 261;
/// Maximum number of dead nodes listed in a statement, so that it fits a packet.
pub const DEAD_TOLD_MAX: usize = 32;
/// Maximum size of the unknown fields that a newer version may append to a statement.
pub const LATER_BYTES_MAX: usize = 256;
/// Maximum number of seed addresses.
pub const SEEDS_MAX: usize = 64;
/// Maximum number of tombstones of removed and forgotten nodes. They keep old records from being
/// reintroduced.
pub const TOMBSTONES_MAX: usize = 4_096;
/// How long a dead node is shown before it is forgotten, unless it comes back: 24 h.
pub const DEAD_MS_MAX: u64 = 86_400_000;
/// Maximum number of suspects probed per round. If half of a large cluster is partitioned, the
/// probes are spread over several rounds.
pub const PROBED_PER_ROUND_MAX: usize = 16;
