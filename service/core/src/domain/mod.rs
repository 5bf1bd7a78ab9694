//! The replicated state machine: it applies commands to rows, and returns outcomes and events.
//!
//! ```text
//!   Proposal ──▶ Batch::apply ──▶ Applied { outcome, events }      View ──▶ responses
//!                    │                                              │
//!                    ▼                                              ▼
//!                 Overlay ──finish──▶ Changes ──written to──▶ Tables (memory, RocksDB)
//! ```
//!
//! It never reads a clock, draws a random number or waits. All its input is in the entry or in the
//! tables.

mod class;
mod command;
mod event;
mod level;
mod outcome;
mod proposal;
mod settings;

pub mod invariants;

mod apply_batch;
mod earlier;
mod entry;
mod low_water_marks;
mod machine;
mod meta;
mod shortcuts;
mod tables;
mod view;

mod access;
mod encryption;
mod etcd;
mod event_chunk;
mod event_log;
mod history;
mod key_write;
mod keys;
mod lease_record;
mod locks;
mod namespace;
mod operating;
mod replay;
mod restore;
mod sessions;
mod succession;
mod versions;
mod znode;

pub use apply_batch::Batch;
pub use class::Class;
pub use command::{
    Acquire, AcquireSet, Annotation, ClaimOwner, ClaimRef, Command, Compact, Compare, Comparison,
    DeleteConfig, Expire, Guard, IfHeld, KeyTest, LockKind, LockMode, LockRef, Precondition, Proclaim,
    Proposal, PutConfig, ReplayKey, RollbackConfig, SessionRef, SessionSpec, Txn, TxnOp, WaitRef,
};
pub use encryption::KeyFingerprint;
pub use etcd::{
    Contender, EtcdCommand, EtcdCompare, EtcdLimit, EtcdLock, EtcdOp, EtcdOutcome, EtcdPut, EtcdRange,
    EtcdResult, EtcdTarget, EtcdTxn, KeySpan, RangeResult, ReadBudget, SortTarget, contender_suffix,
};
pub use event::{Change, Event};
pub use history::{
    Author, Cohort, Compactor, DueVersions, Erase, EraseCursor, Erased, HistoryCommand, Layerings,
    NewRelease, Release, ReleaseAction, ReleaseCommand, ReleaseRejection, Releases, Retention,
    RetentionRules, Rollout, RolloutAction, RolloutEvent, RolloutEventKind, RolloutOptions, RolloutProgress,
    RolloutStep, Secrets, Trim, Withdrawal,
};
pub use key_write::{KEY_ROWS_MAX, WriteCost};
pub use keys::note::ChangeNote;
pub use keys::prefix::{BatchLimit, BatchOutcome, BatchValue, RollbackPrefix, WriteBatch};
pub use keys::schema::{Schema, SchemaRevisions, SetSchema, WrittenValue};
pub use lease_record::LeaseRecord;
pub use level::{FLOOR, LEVEL, Level};
pub use locks::command::{LockCommand, Maintenance};
pub use locks::hold::{Hold, HoldKind};
pub use machine::{Machine, SeededBugs};
pub use meta::{Counters, Meta};
pub use operating::{OperatingCommand, OperatingState};
pub use outcome::{Applied, EndReason, Holder, Outcome, Rejection, StuckWait, Success, TxnResult};
pub use proposal::{FORMAT as PROPOSAL_FORMAT, ProposalError};
pub use restore::{Lineage, RestoreKind};
pub use settings::Settings;
pub use succession::{
    Contact, HandOver, KnownStandby, NewHistory, Predecessor, Replacement, RetireRight, Succession,
    SuccessionCommand, SuccessionRejection, Successor, TakeOver,
};
pub use tables::record::{FORMAT as ROW_FORMAT, carried_checksum};
pub use tables::state_hash::{Recount, StateHash};
pub use tables::table::{Changes, FailureKind, Fault, MemoryTables, Row, RowVisitor, Table, Tables};
pub use versions::is_version_row;
pub use view::{
    ClaimState, ClaimView, ConfigAt, ConfigEntry, ConfigHistory, ConfigItem, ConfigQuery, ConfigVersionView,
    ElectionValueView, EventPage, KeyDiff, LiveSession, LockSetState, LockSummary, LockView, NamespaceView,
    Page, PrefixRevision, QueuedWait, SessionState, SessionView, View, Waiter,
};
pub use znode::{
    ImportStep, ImportedZnode, SessionCredential, TreeAction, TreeChange, TreeCommand, TreeRejection,
    ZnodeAccess, ZnodeEvent, ZnodeOp, ZnodeOutcome, ZnodeRead, ZnodeView, zxid,
};

#[cfg(test)]
pub(crate) mod tests;
