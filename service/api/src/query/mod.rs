//! Query parameters for reads, lists and event streams, shared by all resources.

mod prefix;

use std::{fmt, str::FromStr};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, MapAccess, Visitor},
    ser::SerializeMap,
};

use crate::path;

pub use prefix::{PrefixDiffQuery, PrefixHistoryQuery, PrefixWriteQuery};

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// The read sees every write that was acknowledged before the read was sent.
    #[default]
    Linearizable,
    /// The read returns the node's local state, which may be out of date and can go back in time after that
    /// node restarts.
    Stale,
}

impl Consistency {
    /// Returns the value of the `consistency` parameter.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Linearizable => "linearizable",
            Self::Stale => "stale",
        }
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Error returned when a string is not a valid [`Consistency`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid consistency {0:?}: expected `linearizable` or `stale`")]
pub struct UnknownConsistency(pub String);

impl FromStr for Consistency {
    type Err = UnknownConsistency;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "linearizable" => Ok(Self::Linearizable),
            "stale" => Ok(Self::Stale),
            other => Err(UnknownConsistency(other.to_owned())),
        }
    }
}

/// Query parameters for reading a single resource.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct ReadQuery {
    /// Read consistency: `linearizable` (the default), or `stale` to read the node's local state.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
    /// Wait until the node has applied this revision, then read its local state.
    #[serde(default)]
    pub min_revision: Option<u64>,
    /// Read the config item as of this revision.
    #[serde(default)]
    pub at_revision: Option<u64>,
}

/// Query parameters for listing resources.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct ListQuery {
    /// Return only names that start with this prefix.
    #[serde(default)]
    pub prefix: Option<String>,
    /// Maximum number of items per page.
    #[serde(default)]
    pub limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    #[serde(default, deserialize_with = "non_empty")]
    pub cursor: Option<String>,
    /// Include the values (config lists only).
    #[serde(default, deserialize_with = "flag")]
    pub values: bool,
    /// List the items as of this revision (config lists only). A cursor already pins the revision of its
    /// list.
    #[serde(default)]
    pub at_revision: Option<u64>,
    /// Read consistency: `linearizable` (the default), or `stale` to read the node's local state.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
    /// Wait until the node has applied this revision, then read its local state.
    #[serde(default)]
    pub min_revision: Option<u64>,
}

/// Deserializes an empty string as absent: httpx and Go send `cursor=` for the first page.
fn non_empty<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.filter(|text| !text.is_empty()))
}

/// Query of the request that ends a session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EndSessionQuery {
    /// End the session as if it had expired, so that its lock delay applies. Set it if work under its locks may still be
    /// running.
    #[serde(default, deserialize_with = "flag")]
    pub lost: bool,
}

/// Deserializes a boolean in the spellings of common languages: `true`, `True` or `1`, and their opposites.
fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected `true` or `false`")]
    enum Flag {
        Bool(bool),
        Text(String),
    }
    match Flag::deserialize(deserializer)? {
        Flag::Bool(flag) => Ok(flag),
        Flag::Text(text) => match text.to_ascii_lowercase().as_str() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(D::Error::custom(format!("expected `true` or `false`, got {text:?}"))),
        },
    }
}

/// Query parameters for the history of a key.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    /// Maximum number of versions per page.
    #[serde(default)]
    pub limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    #[serde(default, deserialize_with = "non_empty")]
    pub cursor: Option<String>,
    /// Read consistency: `linearizable` (the default), or `stale` to read the node's local state.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
    /// Wait until the node has applied this revision, then read its local state.
    #[serde(default)]
    pub min_revision: Option<u64>,
}

/// Query parameters for comparing two versions of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct DiffQuery {
    /// Revision to compare from.
    pub from: u64,
    /// Revision to compare to. Defaults to the current value.
    #[serde(default)]
    pub to: Option<u64>,
    /// Read consistency: `linearizable` (the default), or `stale` to read the node's local state.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
    /// Wait until the node has applied this revision, then read its local state.
    #[serde(default)]
    pub min_revision: Option<u64>,
}

/// Query parameters for writing a config item.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct PutQuery {
    /// Session to attach the item to. The item is deleted when that session ends. If absent, the item is
    /// permanent.
    #[serde(default)]
    pub session: Option<String>,
}

/// Query parameters for a backup.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct SnapshotQuery {
    /// With `linearizable` (the default), the backup includes every write acknowledged before the request.
    /// With `stale`, it contains the node's local state.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
}

/// Query parameters for a list of policy records.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RecordsQuery {
    /// With `linearizable` (the default), the list has every change acknowledged before the request.
    /// With `stale`, it has the node's own copy, which a standby serves too.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
}

/// The initial content of an event stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Initial {
    /// Send the current state first, then the changes.
    State,
}

impl fmt::Display for Initial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::State => f.write_str("state"),
        }
    }
}

/// Query parameters for the event stream of a lock, an election or a session.
///
/// Without `from_revision` or `initial`, the stream starts after the store's current revision. The
/// `Last-Event-ID` header overrides both.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct EventsQuery {
    /// First revision to deliver. Cannot be combined with `initial`.
    #[serde(default)]
    pub from_revision: Option<u64>,
    /// Set to `state` to receive the current state before the changes.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub initial: Option<Initial>,
    /// Consistency of the starting revision: `linearizable` (the default) confirms it with the leader, and
    /// `stale` uses the node's local revision.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
}

/// Query parameters for a config watch: those of [`EventsQuery`], plus a repeatable `prefix`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
pub struct WatchQuery {
    /// Watch only keys that start with one of these prefixes. Without a prefix, all keys are watched.
    #[cfg_attr(feature = "schema", param(required = false))]
    pub prefix: Vec<String>,
    /// First revision to deliver. Cannot be combined with `initial`.
    pub from_revision: Option<u64>,
    /// Set to `state` to receive the current state before the changes.
    #[cfg_attr(feature = "schema", param(inline))]
    pub initial: Option<Initial>,
    /// Consistency of the starting revision: `linearizable` (the default) confirms it with the leader, and
    /// `stale` uses the node's local revision.
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
}

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "snake_case")]
enum WatchParameter {
    Prefix,
    FromRevision,
    Initial,
    Consistency,
}

impl Serialize for WatchQuery {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { prefix, from_revision, initial, consistency } = self;
        let mut map = serializer.serialize_map(None)?;
        for prefix in prefix {
            map.serialize_entry("prefix", prefix)?;
        }
        if let Some(from_revision) = from_revision {
            map.serialize_entry("from_revision", from_revision)?;
        }
        if let Some(initial) = initial {
            map.serialize_entry("initial", initial)?;
        }
        if let Some(consistency) = consistency {
            map.serialize_entry("consistency", consistency)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for WatchQuery {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(WatchQueryVisitor)
    }
}

struct WatchQueryVisitor;

impl<'de> Visitor<'de> for WatchQueryVisitor {
    type Value = WatchQuery;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("watch query parameters")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<WatchQuery, A::Error> {
        let mut query = WatchQuery::default();
        while let Some(parameter) = map.next_key()? {
            match parameter {
                WatchParameter::Prefix => query.prefix.push(map.next_value()?),
                WatchParameter::FromRevision => once("from_revision", &mut query.from_revision, &mut map)?,
                WatchParameter::Initial => once("initial", &mut query.initial, &mut map)?,
                WatchParameter::Consistency => once("consistency", &mut query.consistency, &mut map)?,
            }
        }
        Ok(query)
    }
}

/// Takes the value of a parameter that is given once at most.
fn once<'de, T: Deserialize<'de>, A: MapAccess<'de>>(
    name: &'static str,
    slot: &mut Option<T>,
    map: &mut A,
) -> Result<(), A::Error> {
    if slot.is_some() {
        return Err(A::Error::duplicate_field(name));
    }
    *slot = Some(map.next_value()?);
    Ok(())
}

impl ReadQuery {
    /// Returns the query string with its leading `?`, or an empty string if no parameter is set.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { consistency, min_revision, at_revision } = self;
        let mut query = QueryString::default();
        query.push("consistency", *consistency);
        query.push("min_revision", *min_revision);
        query.push("at_revision", *at_revision);
        query.text
    }
}

impl ListQuery {
    /// Returns the query string with its leading `?`, or an empty string if no parameter is set.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { prefix, limit, cursor, values, at_revision, consistency, min_revision } = self;
        let mut query = QueryString::default();
        query.push("prefix", prefix.as_ref());
        query.push("limit", *limit);
        query.push("cursor", cursor.as_ref());
        query.push("values", values.then_some(true));
        query.push("at_revision", *at_revision);
        query.push("consistency", *consistency);
        query.push("min_revision", *min_revision);
        query.text
    }
}

impl HistoryQuery {
    /// Returns the query string with its leading `?`, or an empty string if no parameter is set.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { limit, cursor, consistency, min_revision } = self;
        let mut query = QueryString::default();
        query.push("limit", *limit);
        query.push("cursor", cursor.as_ref());
        query.push("consistency", *consistency);
        query.push("min_revision", *min_revision);
        query.text
    }
}

impl DiffQuery {
    /// Returns the query string with its leading `?`.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { from, to, consistency, min_revision } = self;
        let mut query = QueryString::default();
        query.push("from", Some(*from));
        query.push("to", *to);
        query.push("consistency", *consistency);
        query.push("min_revision", *min_revision);
        query.text
    }
}

impl PutQuery {
    /// Returns the query string with its leading `?`, or an empty string if no parameter is set.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { session } = self;
        let mut query = QueryString::default();
        query.push("session", session.as_ref());
        query.text
    }
}

impl SnapshotQuery {
    /// Returns the query string with its leading `?`, or an empty string if no parameter is set.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { consistency } = self;
        let mut query = QueryString::default();
        query.push("consistency", *consistency);
        query.text
    }
}

impl EventsQuery {
    /// Returns the query string with its leading `?`, or an empty string if no parameter is set.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { from_revision, initial, consistency } = self;
        let mut query = QueryString::default();
        query.push("from_revision", *from_revision);
        query.push("initial", *initial);
        query.push("consistency", *consistency);
        query.text
    }
}

impl WatchQuery {
    /// Returns the query string with its leading `?`, or an empty string if no parameter is set.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { prefix, from_revision, initial, consistency } = self;
        let mut query = QueryString::default();
        for prefix in prefix {
            query.push("prefix", Some(prefix));
        }
        query.push("from_revision", *from_revision);
        query.push("initial", *initial);
        query.push("consistency", *consistency);
        query.text
    }
}

/// Appends a parameter to an encoded path, which may already have a query.
#[cfg(feature = "client")]
pub(crate) fn with_parameter(target: String, name: &str, value: Option<impl fmt::Display>) -> String {
    let mut query = QueryString { text: target };
    query.push(name, value);
    query.text
}

#[derive(Default)]
struct QueryString {
    text: String,
}

impl QueryString {
    fn push(&mut self, name: &str, value: Option<impl fmt::Display>) {
        let Some(value) = value else { return };
        self.text.push(if self.text.contains('?') { '&' } else { '?' });
        self.text.push_str(name);
        self.text.push('=');
        self.text.push_str(&path::segment(&value.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_left_out_of_the_query_string() {
        assert_eq!(ReadQuery::default().to_query_string(), "");
        assert_eq!(ListQuery::default().to_query_string(), "");
    }

    #[test]
    fn values_are_encoded_and_joined() {
        let list = ListQuery {
            prefix: Some("a/b c&d".to_owned()),
            limit: Some(10),
            values: true,
            consistency: Some(Consistency::Stale),
            ..ListQuery::default()
        };
        assert_eq!(list.to_query_string(), "?prefix=a%2Fb%20c%26d&limit=10&values=true&consistency=stale");
        let read = ReadQuery { min_revision: Some(7), at_revision: Some(5), ..ReadQuery::default() };
        assert_eq!(read.to_query_string(), "?min_revision=7&at_revision=5");
    }

    #[test]
    fn a_watch_names_each_of_its_prefixes() {
        let watch = WatchQuery {
            prefix: vec!["a/".to_owned(), "b&c".to_owned()],
            from_revision: Some(7),
            initial: Some(Initial::State),
            consistency: Some(Consistency::Stale),
        };
        let text = "?prefix=a%2F&prefix=b%26c&from_revision=7&initial=state&consistency=stale";
        assert_eq!(watch.to_query_string(), text);
        let events = EventsQuery { from_revision: Some(7), ..EventsQuery::default() };
        assert_eq!(events.to_query_string(), "?from_revision=7");
    }

    #[test]
    fn only_the_prefix_of_a_watch_may_be_repeated() {
        let parse = |json: &str| serde_json::from_str::<WatchQuery>(json).map_err(|error| error.to_string());
        let prefix = vec!["a".to_owned(), "b".to_owned()];
        let expected = WatchQuery { prefix, from_revision: Some(1), ..WatchQuery::default() };
        assert_eq!(parse(r#"{"prefix":"a","from_revision":1,"prefix":"b"}"#), Ok(expected));
        let twice = parse(r#"{"from_revision":1,"from_revision":1}"#).unwrap_err();
        assert!(twice.contains("duplicate field `from_revision`"), "{twice}");
        let unknown = parse(r#"{"at_revision":1}"#).unwrap_err();
        assert!(unknown.contains("unknown field `at_revision`"), "{unknown}");
    }

    #[test]
    fn other_reads_write_their_parameters_in_a_fixed_order() {
        let history =
            HistoryQuery { limit: Some(5), cursor: Some("9.x".to_owned()), ..HistoryQuery::default() };
        assert_eq!(history.to_query_string(), "?limit=5&cursor=9.x");
        let diff = DiffQuery { from: 3, to: Some(9), consistency: None, min_revision: Some(9) };
        assert_eq!(diff.to_query_string(), "?from=3&to=9&min_revision=9");
        assert_eq!(PutQuery { session: Some("a/b".to_owned()) }.to_query_string(), "?session=a%2Fb");
        let stale = SnapshotQuery { consistency: Some(Consistency::Stale) };
        assert_eq!(stale.to_query_string(), "?consistency=stale");
    }

    #[test]
    fn consistency_round_trips_through_text() {
        for consistency in [Consistency::Linearizable, Consistency::Stale] {
            assert_eq!(consistency.as_str().parse(), Ok(consistency));
        }
        assert!("lease".parse::<Consistency>().is_err());
    }
}
