//! Access control: `/v1/access`.
//!
//! The policy consists of named records of six kinds, each of which implements [`Record`]. A record has the
//! same JSON in a `PUT` request and in a response, so one that was read can be written again.
//!
//! A subject is `sa:NAMESPACE/NAME`, `oidc:ISSUER/SUB`, `group:ISSUER/NAME`, `cert:URI`, `cn:NAME` or
//! `token:NAME`. Fields that end in `_at` are Unix times in seconds.
//!
//! The structs may gain fields, so construct them with `..Default::default()`. Each enum has an `Unknown`
//! variant for the values of a newer server.

mod enums;
mod records;
mod views;

pub use enums::{AccessMode, RecordKind, Resource, UnknownValue, Verb};
pub use records::{Binding, Issuer, Quota, Record, RecordList, RecordWrite, Revocation, Role, Rule, Token};
pub use views::{
    AccessReport, AccessStatus, CheckRequest, CheckView, ClusterStatus, GrantView, IssuerStatus, QuotaView,
    RecordName, ReportRow, Right, SelfView,
};
