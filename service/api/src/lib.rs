//! Request and response types of the Holdfast REST API, and an optional client.
//!
//! | module | contents |
//! |---|---|
//! | `error` | error codes, the problem document, and whether a failed request was applied |
//! | `header`, `path`, `query` | header names, request paths and query parameters |
//! | `namespaces`, `sessions`, `config`, `cluster` | request and response bodies, one module per resource |
//! | `claims`, `locks`, `lock_sets`, `elections` | request and response bodies for locks and elections |
//! | `releases` | releases of config, rollouts and consumers |
//! | `watch` | the events of watches |
//! | `access` | roles, bindings and the other policy records, and the rights of a caller |
//! | `encryption` | the status of encryption at rest |
//! | `operating` | retirement, the quiet period after a restore, and standbys |
//! | `gossip` | node status as reported by gossip |
//! | `client` (feature `client`) | an async client with failover, retries, lock guards and watches |
//! | `duration`, `log_level`, `text` | parsing of durations, log levels and text files for command-line tools |
//!
//! The feature `tls` adds `https://` endpoints to the client.
//! The feature `schema` adds JSON schemas for the types, from which the OpenAPI document is generated.
//!
//! The server rejects unknown fields in request bodies. Responses may gain new fields, so clients must ignore
//! fields that they do not know. Revisions and fencing tokens are JSON numbers below 2⁵³. Durations are in
//! milliseconds, and their field names end in `_ms`.

pub mod error;
pub mod header;
pub mod path;
pub mod query;

pub mod namespaces;
pub mod sessions;

pub mod claims;
pub mod elections;
pub mod holds;
pub mod lock_sets;
pub mod locks;

pub mod config;
pub mod releases;

pub mod watch;

pub mod access;
pub mod cluster;
pub mod encryption;
pub mod gossip;
pub mod operating;

pub mod duration;
pub mod log_level;
#[doc(hidden)]
pub mod succession;
pub mod terminal;

mod open_enum;

#[cfg(feature = "schema")]
mod schema;

#[cfg(feature = "client")]
pub mod client;
#[cfg(feature = "client")]
#[doc(hidden)]
pub mod draft;

pub use error::{Applied, ErrorCode, Problem};
#[doc(inline)]
pub use holdfast_text as text;

// Makes rustdoc compile the examples of the client guide.
#[cfg(all(doctest, feature = "tls"))]
#[doc = include_str!("../../../docs/guides/rust-client.md")]
struct ClientGuide;
