//! Watches: every change is delivered exactly once, in revision order, and in whole revisions.
//!
//! ```text
//!   Notice ──push──▶ Feed: ring of the newest revisions ──┐ cursor within the ring
//!                                                         ├──▶ WatchStream: a cursor ──▶ frames
//!   state  ──page──▶ HistorySource: retained history ─────┘ cursor below the ring
//! ```
//!
//! A stream is essentially a cursor: every revision up to it has been examined. The front end that
//! sends the frames pulls them, so a reader that stops reading costs nothing: no task runs for it
//! and nothing accumulates. After a restart, a snapshot from the leader or a leader change, the
//! cursor is served from the current state, or the stream ends with an error. It never skips a
//! change. The ring only saves reads of the state.
//!
//! This crate does not depend on how frames are sent, and Raft does not depend on it.

mod commit;
mod counters;
mod delivery;
mod etcd;
mod feed;
mod history;
mod index;
mod stream;
mod subject;
mod tree;

#[cfg(test)]
mod stream_test;
#[cfg(test)]
mod testing;

pub use commit::{EventForm, SharedChange};
pub use counters::{EndKind, FrameKind, WatchCounters};
pub use delivery::Delivery;
pub use etcd::{EtcdEvent, EtcdUpdate, EtcdWatch, EtcdWatcher, EtcdWatchers};
pub use feed::{Feed, StreamPermit};
pub use history::{Listing, WatchBounds, WatchTarget};
pub use stream::{FrameCheck, InitialFrame, StreamStart, WatchEndReason, WatchFrame, WatchStream};
pub use subject::{Prefixes, Subject};
pub use tree::{TreeFeed, TreeWatches, WatchKind};
