//! The semantics of ZooKeeper's API. A namespace that holds znodes is a tree.
//!
//! A znode's data is the config key of its path, and a row of [`Table::Znode`](crate::domain::Table::Znode) has all else.
//! Every change of a tree is first made on a [`draft::Draft`], so a request that fails leaves nothing.

mod access;
mod apply;
mod command;
mod draft;
mod import;
mod other_writers;
mod read;
pub(crate) mod rows;

pub use access::ZnodeAccess;
pub use command::{
    ImportStep, ImportedZnode, SessionCredential, TreeAction, TreeChange, TreeCommand, TreeRejection,
    ZnodeEvent, ZnodeOp, ZnodeOutcome,
};
pub use read::{ZnodeRead, ZnodeView};

use crate::Revision;
use crate::domain::Fault;
use crate::znode::Code;

/// Returns a revision as the protocol has it.
#[must_use]
pub const fn zxid(revision: Revision) -> i64 {
    revision.as_u64().cast_signed()
}

/// The reason why an operation has no result.
enum OpError {
    Code(Code),
    Fault(Fault),
}

impl From<Code> for OpError {
    fn from(code: Code) -> Self {
        Self::Code(code)
    }
}

impl From<Fault> for OpError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// Separates an error number, which is a result, from a fault.
fn split<R>(result: Result<R, OpError>) -> Result<Result<R, Code>, Fault> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(OpError::Code(code)) => Ok(Err(code)),
        Err(OpError::Fault(fault)) => Err(fault),
    }
}

const fn require(holds: bool, otherwise: Code) -> Result<(), Code> {
    if holds { Ok(()) } else { Err(otherwise) }
}
