//! Recorded histories and their checkers.
//!
//! ```text
//!   workload ──▶ Recording ──▶ linearizability   every key and every lock, one at a time
//!                    │     ──▶ revisions         one counter for the store, which never decreases
//!                    ├─────▶  contract           L1–L8 and L10, from the results and the ledger
//!                    └─────▶  outage             the longest write outage; a measurement, not a check
//! ```
//!
//! Only the search reads a clock, to stop when its time budget is exhausted. An object that cannot be decided within
//! the budget counts as a failure: see [`Report::is_clean`].

mod check;
mod contract;
mod holds;
mod ledger;
mod linearizability;
mod mutex;
mod operation;
mod outage;
mod recording;
mod register;
mod revisions;
mod search;

#[cfg(test)]
mod check_test;
#[cfg(test)]
mod contract_test;
#[cfg(test)]
mod linearizability_test;

pub use check::{Report, Rule, Undecided, Violation, check};
pub use contract::check_contract;
pub use ledger::{End, EndCause, Grant, Ledger, SessionEnd, Wait};
pub use linearizability::{ObjectVerdict, Verdict, check_key, check_linearizability, check_lock};
pub use operation::{
    Call, CallRejection, CallResult, ClaimName, ClientId, Condition, Guard, HeldClaim, History, Key,
    LockName, Operation, Outcome, SessionName, ValueId,
};
pub use outage::longest_outage;
pub use recording::{Header, Recording, RecordingError};
pub use revisions::check_revisions;
pub use search::Budget;
