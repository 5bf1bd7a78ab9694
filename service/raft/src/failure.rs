//! The form in which an error passes through openraft, whose own keeps only the text.

use std::error::Error;

use holdfast_storage::failure::{FailureKind, kind_of};
use openraft::errors::{ErrorSource, Fatal};
use serde::{Deserialize, Serialize};

use crate::types::TypeConfig;

/// An error, and what it means for the stored data. It is never sent, but openraft requires serde's traits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct ClassifiedError {
    pub kind: FailureKind,
    pub message: String,
}

impl ClassifiedError {
    pub(crate) fn of(error: &(dyn Error + 'static)) -> Self {
        Self { kind: kind_of(error), message: error.to_string() }
    }

    /// Returns the failure of the storage that has stopped openraft, if that was the reason.
    pub(crate) fn in_fatal(fatal: &Fatal<TypeConfig>) -> Option<Self> {
        let Fatal::StorageError(error) = fatal else { return None };
        let source = error.source()?.downcast_ref::<Self>()?;
        Some(Self { kind: source.kind, message: error.to_string() })
    }
}

impl ErrorSource for ClassifiedError {
    fn from_error<E: Error + 'static>(error: &E) -> Self {
        Self::of(error)
    }

    fn from_string(message: impl ToString) -> Self {
        Self { kind: FailureKind::Nothing, message: message.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::domain::{Fault, Table};
    use openraft::{ErrorSubject, ErrorVerb, StorageError};

    use super::*;

    #[test]
    fn an_error_keeps_its_kind_on_its_way_through_openraft() {
        for kind in [FailureKind::Damaged, FailureKind::Newer, FailureKind::KeyMissing, FailureKind::Nothing]
        {
            let fault = Fault::Read { table: Table::Lock, reason: "Corruption: a".to_owned(), kind };
            let error = StorageError::from_io_error(
                ErrorSubject::Store,
                ErrorVerb::Read,
                std::io::Error::other(fault),
            );
            assert_eq!(ClassifiedError::in_fatal(&error.into()).unwrap().kind, kind);
        }
    }
}
