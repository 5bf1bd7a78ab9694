//! The query parameters of reads: consistency, pages and cursors.

use holdfast_api::ErrorCode;
use holdfast_api::query::{Consistency, ListQuery, ReadQuery};
use holdfast_core::{InvalidName, Revision};
use holdfast_node::service::{PageRequest, ReadMode};
use serde::de::DeserializeOwned;

use crate::error::ApiError;
use crate::request::Context;

/// The mode of a request that takes only the common read parameters.
pub(crate) fn mode(context: &Context) -> Result<ReadMode, ApiError> {
    let query: ReadQuery = query(context)?;
    if query.at_revision.is_some() {
        return Err(ApiError::new(ErrorCode::InvalidField, "at_revision is supported only for config reads"));
    }
    mode_of(query.consistency, query.min_revision)
}

/// The mode that the parameters ask for: an explicit consistency wins, `min_revision` alone asks for a local read.
///
/// # Errors
/// `invalid-field` for a revision that no store ever reaches, whether or not it would be waited for.
pub(crate) fn mode_of(
    consistency: Option<Consistency>,
    min_revision: Option<u64>,
) -> Result<ReadMode, ApiError> {
    if min_revision.is_some_and(|revision| Revision::MAX.as_u64() < revision) {
        let why = format!("min_revision must be at most {}", Revision::MAX);
        return Err(ApiError::new(ErrorCode::InvalidField, why));
    }
    Ok(match (consistency, min_revision) {
        (Some(Consistency::Linearizable), _) | (None, None) => ReadMode::Linearizable,
        (Some(Consistency::Stale) | None, Some(revision)) => ReadMode::AtLeast(revision),
        (Some(Consistency::Stale), None) => ReadMode::Stale,
    })
}

/// Parses the query of a request, and rejects unknown parameters.
pub(crate) fn query<T: DeserializeOwned>(context: &Context) -> Result<T, ApiError> {
    axum::extract::Query::<T>::try_from_uri(&context.uri).map(|query| query.0).map_err(|rejection| {
        ApiError::new(ErrorCode::InvalidField, format!("query: {}", rejection.body_text()))
    })
}

/// The parameters of a request for one page of a list.
pub(crate) struct PageParams {
    /// The prefix of the names.
    pub prefix: String,
    /// The maximum number of rows.
    limit: usize,
    /// The end of the previous page.
    after: Option<Cursor>,
    /// Whether values are wanted.
    pub(crate) values: bool,
    /// The revision that the cursor or the request pins.
    pub at: Option<Revision>,
    /// The consistency of the read.
    pub mode: ReadMode,
}

/// The position of the next page: the revision that pins the list, and the last name returned.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Cursor {
    /// The revision of the first page.
    pub revision: Revision,
    /// The last name of the page before.
    pub after: String,
}

impl Cursor {
    /// The text that clients send back.
    fn to_text(&self) -> String {
        format!("{}.{}", self.revision, self.after)
    }

    fn parse(text: &str) -> Option<Self> {
        let (revision, after) = text.split_once('.')?;
        let number: u64 = revision.parse().ok()?;
        (number <= Revision::MAX.as_u64() && !after.is_empty())
            .then(|| Self { revision: Revision::new(number), after: after.to_owned() })
    }
}

impl PageParams {
    /// Returns the selection of rows, with the cursor's name as a `K`.
    pub(crate) fn request<K>(
        &self,
        name: impl Fn(String) -> Result<K, InvalidName>,
    ) -> Result<PageRequest<K>, ApiError> {
        let after = self.after.as_ref().map(|cursor| name(cursor.after.clone())).transpose()?;
        Ok(PageRequest { prefix: self.prefix.clone(), after, limit: self.limit })
    }

    /// The page that a request asks for.
    pub(crate) fn of(context: &Context) -> Result<Self, ApiError> {
        let query: ListQuery = query(context)?;
        if query.at_revision.is_some() {
            return Err(ApiError::new(
                ErrorCode::InvalidField,
                "at_revision is supported only for config reads",
            ));
        }
        Self::from_parameters(query)
    }

    /// Parses the parameters of a list that supports `at_revision`. A cursor pins its own revision.
    pub(crate) fn at_any_revision(context: &Context) -> Result<Self, ApiError> {
        Self::from_parameters(query(context)?)
    }

    pub(crate) fn from_parameters(query: ListQuery) -> Result<Self, ApiError> {
        let ListQuery { prefix, limit, cursor, values, at_revision, consistency, min_revision } = query;
        let limit = row_limit(limit)?;
        let prefix = self::prefix(prefix.unwrap_or_default())?;
        let after = cursor.map(|text| Cursor::parse(&text).ok_or_else(foreign_cursor)).transpose()?;
        let at = after.as_ref().map(|cursor| cursor.revision).or_else(|| at_revision.map(Revision::new));
        let mode = mode_of(consistency, min_revision)?;
        Ok(Self { prefix, limit, after, values, at, mode })
    }
}

/// Validates a prefix of names.
pub(crate) fn prefix(text: String) -> Result<String, ApiError> {
    if text.len() > holdfast_core::limits::KEY_BYTES_MAX {
        return Err(ApiError::new(ErrorCode::InvalidField, "prefix is longer than the maximum key length"));
    }
    Ok(text)
}

/// Returns the cursor of the page after `last`, if there is one.
pub(crate) fn next_cursor(last: Option<impl Into<String>>, revision: Revision) -> Option<String> {
    last.map(|last| Cursor { revision, after: last.into() }.to_text())
}

/// Validates the `limit` of a page, or returns its default.
pub(crate) fn row_limit(given: Option<u32>) -> Result<usize, ApiError> {
    let rows_max = holdfast_core::limits::PAGE_ROWS_MAX;
    match given.map(usize::try_from) {
        None => Ok(rows_max),
        Some(Ok(limit)) if 1 <= limit && limit <= rows_max => Ok(limit),
        Some(_) => {
            Err(ApiError::new(ErrorCode::OutOfRange, format!("limit must be between 1 and {rows_max}")))
        }
    }
}

/// Parses a cursor that consists only of a revision.
pub(crate) fn revision_cursor(text: &str) -> Result<Revision, ApiError> {
    let number = text.parse::<u64>().ok().filter(|number| *number <= Revision::MAX.as_u64());
    number.map(Revision::new).ok_or_else(foreign_cursor)
}

fn foreign_cursor() -> ApiError {
    ApiError::new(ErrorCode::InvalidField, "invalid cursor; use next_cursor from the previous page unchanged")
}

#[cfg(test)]
mod tests {
    use holdfast_api::query::Consistency;
    use holdfast_core::Revision;

    use super::{Cursor, ReadMode, mode_of};

    #[test]
    fn a_cursor_round_trips_and_malformed_ones_are_rejected() {
        let cursor = Cursor { revision: Revision::new(42), after: "a.b/c".to_owned() };
        assert_eq!(Cursor::parse(&cursor.to_text()), Some(cursor));
        for bad in ["", "42", "42.", "x.a", "-1.a", "99999999999999999999.a"] {
            assert_eq!(Cursor::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn an_explicit_consistency_wins_over_a_minimum_revision() {
        let mode = |consistency, revision| mode_of(consistency, revision).unwrap();
        assert_eq!(mode(None, None), ReadMode::Linearizable);
        assert_eq!(mode(Some(Consistency::Linearizable), Some(7)), ReadMode::Linearizable);
        assert_eq!(mode(None, Some(7)), ReadMode::AtLeast(7));
        assert_eq!(mode(Some(Consistency::Stale), Some(7)), ReadMode::AtLeast(7));
        assert_eq!(mode(Some(Consistency::Stale), None), ReadMode::Stale);
    }

    #[test]
    fn a_minimum_revision_is_one_that_a_store_can_reach() {
        let last = Revision::MAX.as_u64();
        for consistency in [None, Some(Consistency::Stale), Some(Consistency::Linearizable)] {
            assert!(mode_of(consistency, Some(last)).is_ok());
            assert!(mode_of(consistency, Some(last + 1)).is_err());
        }
    }
}
