//! JSON schemas of the bodies (feature `schema`), from which the OpenAPI document is built.
//!
//! Most types derive their schema. This module covers the rest: types that serde converts to another type,
//! ids that are strings with a pattern, and transaction conditions. Limits are added elsewhere, because this
//! crate does not know them.

use std::borrow::Cow;

use utoipa::openapi::schema::{AdditionalProperties, ObjectBuilder, OneOfBuilder, Schema, Type};
use utoipa::openapi::{Ref, RefOr};
use utoipa::{PartialSchema, ToSchema};

use crate::cluster::NodeId;
use crate::config::{CompareOp, TxnCompare};
use crate::watch::EventId;

/// Gives a type the schema of the type that serde reads and writes in its place.
macro_rules! same_schema_as {
    ($type:ty, $json:ty) => {
        impl utoipa::PartialSchema for $type {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
                <$json as utoipa::PartialSchema>::schema()
            }
        }

        impl utoipa::ToSchema for $type {
            fn name() -> std::borrow::Cow<'static, str> {
                <$json as utoipa::ToSchema>::name()
            }

            fn schemas(schemas: &mut Vec<(String, utoipa::openapi::RefOr<utoipa::openapi::schema::Schema>)>) {
                <$json as utoipa::ToSchema>::schemas(schemas);
            }
        }
    };
}
pub(crate) use same_schema_as;

fn text(description: &str, pattern: &str) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String).description(Some(description)).pattern(Some(pattern))
}

impl PartialSchema for NodeId {
    fn schema() -> RefOr<Schema> {
        text(
            "A node id: 63 random bits, stored on the node's disk and written as 16 hex digits.",
            "^(?!0{16})[0-7][0-9a-f]{15}$",
        )
        .into()
    }
}

impl ToSchema for NodeId {}

impl PartialSchema for EventId {
    fn schema() -> RefOr<Schema> {
        let about = "An event id: the history id in hex, a dash, and a revision.";
        text(about, "^(0|[1-9a-f][0-9a-f]{0,15})-(0|[1-9][0-9]*)$").into()
    }
}

impl ToSchema for EventId {}

impl PartialSchema for TxnCompare {
    fn schema() -> RefOr<Schema> {
        let number = || ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(0));
        let any_op = || RefOr::Ref(Ref::from_schema_name(CompareOp::name()));
        let numbers = key_condition(
            "Compares a revision or the version of a key. For a missing key, these are all 0.",
            &["mod_revision", "create_revision", "version"],
            any_op(),
        );
        let numbers = numbers.property("value", number()).required("value");
        let about = "Compares the value of a key byte by byte. Always false for a missing key.";
        let value = || key_condition(about, &["value"], any_op());
        let as_text = value().property("value", ObjectBuilder::new().schema_type(Type::String));
        let base64 = ObjectBuilder::new().schema_type(Type::String).content_encoding("base64");
        let as_bytes = value().property("value_base64", base64).required("value_base64");
        let either = ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["=", "!="]));
        let exists = key_condition("Checks whether a key exists.", &["exists"], either.into());
        let exists = exists.property("value", ObjectBuilder::new().schema_type(Type::Boolean));
        let held = ObjectBuilder::new()
            .description(Some("Checks that a lock is held with exactly this fencing token."))
            .property("lock", ObjectBuilder::new().schema_type(Type::String))
            .property("token", number())
            .property("claim", ObjectBuilder::new().schema_type(Type::String))
            .required("lock")
            .required("token")
            .additional_properties(Some(AdditionalProperties::<Schema>::FreeForm(false)));
        OneOfBuilder::new()
            .description(Some("A transaction condition on a key or on a lock."))
            .item(numbers)
            .item(as_text.required("value"))
            .item(as_bytes)
            .item(exists.required("value"))
            .item(held)
            .into()
    }
}

/// Builds the schema of a condition on a key, without its operand.
fn key_condition(about: &str, targets: &[&str], op: RefOr<Schema>) -> ObjectBuilder {
    let target = ObjectBuilder::new().schema_type(Type::String).enum_values(Some(targets.iter().copied()));
    ObjectBuilder::new()
        .description(Some(about))
        .property("key", ObjectBuilder::new().schema_type(Type::String))
        .property("target", target)
        .property("op", op)
        .required("key")
        .required("target")
        .required("op")
        .additional_properties(Some(AdditionalProperties::<Schema>::FreeForm(false)))
}

impl ToSchema for TxnCompare {
    fn name() -> Cow<'static, str> {
        Cow::Borrowed("TxnCompare")
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        schemas.push((CompareOp::name().into_owned(), CompareOp::schema()));
    }
}
