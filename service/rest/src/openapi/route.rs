//! A builder for the OpenAPI operation of one route.
//!
//! Most errors follow from the kind of route: a namespace may not exist, a body may not be JSON, and a write
//! may find no leader. They are added here, so that a route lists only its specific errors.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::query::ReadQuery;
use holdfast_api::{ErrorCode, header};
use serde_json::{Map, Value, json};
use utoipa::openapi::path::ParameterIn;
use utoipa::openapi::{RefOr, schema::Schema};
use utoipa::{IntoParams, ToSchema};

use crate::openapi::bounds::narrow;
use crate::openapi::parameters::{self, RequestHeader};
use crate::request::OCTETS;
use crate::request::conditions::MessageQuery;
use crate::{admission, authentication};

/// The security scheme of the routes that need a token in mode `open` too.
pub(super) const ADMIN_TOKEN: &str = "adminToken";
/// The security scheme of all other routes, in the secure modes.
pub(super) const BEARER_TOKEN: &str = "bearerToken";
/// The field of an operation that names the right it needs. The introduction lists its values.
pub(super) const RIGHT_FIELD: &str = "x-holdfast-right";

/// Schemas by name, with one entry per reference.
pub(super) type Schemas = Vec<(String, RefOr<Schema>)>;

/// A route with its parameters, body and responses.
pub(super) struct Route {
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    id: &'static str,
    summary: &'static str,
    about: &'static str,
    parameters: Vec<Value>,
    body: Option<Value>,
    successes: BTreeMap<u16, SuccessResponse>,
    /// Whether the route requires an admin token if the nodes have one.
    administers: bool,
    /// What the caller needs in mode `enforced`.
    right: Option<&'static str>,
    /// The error codes that the route can return.
    pub(super) errors: BTreeSet<ErrorCode>,
    /// The schemas that the route references.
    pub(super) schemas: Schemas,
}

/// A response that is not an error.
struct SuccessResponse {
    about: &'static str,
    headers: Vec<&'static str>,
    /// The body, by media type.
    content: Option<Value>,
}

/// Registers the schema of a type, and returns a reference to it.
pub(super) fn reference<T: ToSchema>(schemas: &mut Schemas) -> Value {
    schemas.push((T::name().into_owned(), T::schema()));
    T::schemas(schemas);
    json!({ "$ref": format!("#/components/schemas/{}", T::name()) })
}

impl Route {
    fn new(method: &'static str, path: &'static str, id: &'static str, summary: &'static str) -> Self {
        let mut errors = BTreeSet::from([ErrorCode::Overloaded]);
        if admission::is_exempt(method, path) {
            errors.remove(&ErrorCode::Overloaded);
        }
        // Every route rejects the conditions that it cannot evaluate.
        errors.insert(ErrorCode::InvalidHeader);
        if path.starts_with("/v1/") {
            // Every route rejects unknown query parameters.
            errors.insert(ErrorCode::InvalidField);
        }
        let is_public = authentication::is_public(path);
        if !is_public {
            errors.extend([ErrorCode::Unauthenticated, ErrorCode::Forbidden]);
        }
        if !path.starts_with("/v1/cluster") {
            errors.insert(ErrorCode::ShuttingDown);
        }
        if path.starts_with("/v1/namespaces/{namespace}/") {
            errors.insert(ErrorCode::NamespaceNotFound);
        }
        let names = path.split('{').skip(1).filter_map(|rest| rest.split_once('}'));
        let parameters: Vec<Value> = names.map(|(name, _)| parameters::in_path(name, method, path)).collect();
        if !parameters.is_empty() {
            errors.insert(ErrorCode::InvalidName);
        }
        Self {
            method,
            path,
            id,
            summary,
            about: "",
            parameters,
            body: None,
            successes: BTreeMap::new(),
            administers: false,
            right: is_public.then_some("none"),
            errors,
            schemas: Schemas::new(),
        }
    }

    /// Starts a `GET` route.
    pub(super) fn get(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new("get", path, id, summary)
    }

    /// Starts a `PUT` route.
    pub(super) fn put(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new("put", path, id, summary)
    }

    /// Starts a `POST` route.
    pub(super) fn post(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new("post", path, id, summary)
    }

    /// Starts a `DELETE` route.
    pub(super) fn delete(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new("delete", path, id, summary)
    }

    /// Sets the description, in Markdown.
    pub(super) fn about(mut self, about: &'static str) -> Self {
        self.about = about;
        self
    }

    /// Adds error codes.
    pub(super) fn errors(mut self, codes: &[ErrorCode]) -> Self {
        self.errors.extend(codes);
        self
    }

    /// Marks an admin route: one that overrides other clients, changes the cluster, or copies all its data.
    pub(super) fn administers(mut self) -> Self {
        self.administers = true;
        self.needs("admin")
    }

    /// Marks a route that deletes past values, which an admin token protects.
    pub(super) const fn deletes_history(mut self) -> Self {
        self.administers = true;
        self
    }

    /// Declares the right that the caller needs.
    pub(super) fn needs(mut self, right: &'static str) -> Self {
        self.right = Some(right);
        self
    }

    /// Adds the errors of a route that needs the leader.
    pub(super) fn asks_the_leader(self) -> Self {
        self.errors(&[ErrorCode::NoLeader, ErrorCode::NotBootstrapped, ErrorCode::OutcomeUnknown])
    }

    /// Adds the errors of a write that needs the leader and free disk space.
    pub(super) fn adds_data(self) -> Self {
        self.asks_the_leader().errors(&[ErrorCode::DiskReserve])
    }

    /// Adds the parameters and errors of a read of one resource.
    pub(super) fn reads(self) -> Self {
        self.queries::<ReadQuery>(&["at_revision"]).consistency_errors()
    }

    /// Adds the errors of a read with consistency parameters.
    pub(super) fn consistency_errors(self) -> Self {
        self.asks_the_leader().errors(&[ErrorCode::RevisionNotReached])
    }

    /// Adds the query parameters of `Q`, except those in `without`.
    pub(super) fn queries<Q: IntoParams>(mut self, without: &[&str]) -> Self {
        let found = Q::into_params(|| Some(ParameterIn::Query));
        let found = found.into_iter().filter(|parameter| !without.contains(&parameter.name.as_str()));
        self.parameters.extend(found.map(parameters::in_query));
        self
    }

    /// Adds request headers.
    pub(super) fn request_headers(mut self, headers: &[RequestHeader]) -> Self {
        self.parameters.extend(headers.iter().copied().map(parameters::in_header));
        self.errors(&[ErrorCode::InvalidHeader])
    }

    /// Marks a route that supports `Idempotency-Key`.
    pub(super) fn replays(self) -> Self {
        self.request_headers(&[RequestHeader::IdempotencyKey]).errors(&[ErrorCode::IdempotencyKeyReused])
    }

    /// Adds the parameter `any_key` of a route that names config keys.
    pub(super) fn takes_any_key(self) -> Self {
        self.queries::<crate::request::AnyKeyQuery>(&[])
    }

    /// Adds the parameter `message` of a config write.
    pub(super) fn takes_message(self) -> Self {
        self.queries::<MessageQuery>(&[]).asks_the_leader()
    }

    /// A JSON body that may be left out.
    pub(super) fn may_take<T: ToSchema>(self, example: Value) -> Self {
        self.json_body::<T>(example, false)
    }

    /// A JSON body.
    pub(super) fn takes<T: ToSchema>(self, example: Value) -> Self {
        self.json_body::<T>(example, true)
    }

    fn json_body<T: ToSchema>(mut self, example: Value, required: bool) -> Self {
        let schema = reference::<T>(&mut self.schemas);
        self.body_of(schema, example, required)
    }

    /// A body that is any JSON object.
    pub(super) fn takes_object(self, example: Value) -> Self {
        self.body_of(json!({ "type": "object", "additionalProperties": true }), example, true)
    }

    fn body_of(mut self, schema: Value, example: Value, required: bool) -> Self {
        let content = json!({ "application/json": { "schema": schema, "example": example } });
        self.body = Some(json!({ "required": required, "content": content }));
        self.errors(&[
            ErrorCode::InvalidJson,
            ErrorCode::InvalidHeader,
            ErrorCode::TooLarge,
            ErrorCode::UnsupportedMediaType,
        ])
    }

    /// Adds constraints to the JSON body.
    pub(super) fn narrows_body(mut self, rule: &Value) -> Self {
        let schema =
            self.body.as_mut().and_then(|body| body.pointer_mut("/content/application~1json/schema"));
        narrow(schema.expect("the body is described before it is narrowed"), rule);
        self
    }

    /// A body of any bytes, kept with its media type. Client generators reject `text/plain` and `*/*`, so the document lists
    /// bytes, and JSON as the form that can be typed into Swagger UI.
    pub(super) fn takes_bytes(mut self, about: &str, bytes_max: usize, example: &Value) -> Self {
        let about = format!("{about} Any bytes of any media type, at most {bytes_max} bytes.");
        let content = json!({
            "application/json": { "schema": { "type": "object" }, "example": example },
            OCTETS: binary(),
        });
        self.body = Some(json!({ "description": about, "required": false, "content": content }));
        self.errors(&[ErrorCode::TooLarge, ErrorCode::UnsupportedMediaType])
    }

    fn success(mut self, status: u16, about: &'static str, content: Option<(&'static str, Value)>) -> Self {
        let content = content.map(|(media_type, content)| json!({ media_type: content }));
        self.successes.insert(status, SuccessResponse { about, headers: Vec::new(), content });
        self
    }

    /// Adds a response without a body.
    pub(super) fn empty_response(self, status: u16, about: &'static str) -> Self {
        self.success(status, about, None)
    }

    /// Adds a JSON response of this type, with named examples.
    pub(super) fn response<T: ToSchema>(
        mut self,
        status: u16,
        about: &'static str,
        examples: &[(&str, &str)],
    ) -> Self {
        let schema = reference::<T>(&mut self.schemas);
        let examples: Map<String, Value> = examples
            .iter()
            .map(|(name, text)| {
                let value: Value = serde_json::from_str(text).expect("golden files are JSON");
                ((*name).to_owned(), json!({ "value": value }))
            })
            .collect();
        self.success(
            status,
            about,
            Some(("application/json", json!({ "schema": schema, "examples": examples }))),
        )
    }

    /// Adds a text response of this media type.
    pub(super) fn text_response(
        self,
        status: u16,
        about: &'static str,
        media_type: &'static str,
        example: &str,
    ) -> Self {
        let content = json!({ "schema": { "type": "string" }, "example": example });
        self.success(status, about, Some((media_type, content)))
    }

    /// A response of raw bytes. Client generators know bytes only as `application/octet-stream`, so that is listed too.
    pub(super) fn bytes_response(
        mut self,
        status: u16,
        about: &'static str,
        media_type: &'static str,
    ) -> Self {
        let content = Some(json!({ media_type: binary(), OCTETS: binary() }));
        self.successes.insert(status, SuccessResponse { about, headers: Vec::new(), content });
        self
    }

    /// Adds the response of a list of policy records.
    pub(super) fn records_response<T: ToSchema>(mut self, example: &Value) -> Self {
        let schema = json!({
            "type": "object",
            "title": format!("{}List", T::name()),
            "required": ["items", "revision"],
            "properties": {
                "items": { "type": "array", "items": reference::<T>(&mut self.schemas) },
                "revision": { "type": "integer", "minimum": 0, "description": "Store revision at which the list was read." },
            },
        });
        let content = json!({ "schema": schema, "example": { "items": [example], "revision": 812 } });
        self.success(200, "The records, sorted by name.", Some(("application/json", content)))
    }

    /// Adds a JSON response that has no schema type.
    pub(super) fn json_response(self, status: u16, about: &'static str, example: Value) -> Self {
        let schema = json!({ "type": "object", "additionalProperties": true });
        let content = json!({ "schema": schema, "example": example });
        self.success(status, about, Some(("application/json", content)))
    }

    /// Adds an event stream response, with the data schema of each event type and an example.
    pub(super) fn streams(self, data: Value, example: &str) -> Self {
        let content = json!({ "x-event-data": data, "example": example });
        let about = "A stream of server-sent events. It ends after an `error` event or when the node becomes \
            unavailable. To resume, reconnect with the id of the last event in `Last-Event-ID`.";
        self.success(200, about, Some((header::EVENT_STREAM, content)))
    }

    /// Adds headers to the response with this status, besides the common ones.
    pub(super) fn with_headers(mut self, status: u16, headers: &[&'static str]) -> Self {
        let response = self.successes.get_mut(&status).expect("a response is described before its headers");
        response.headers.extend(headers);
        self
    }

    /// Returns the operation, under this tag.
    pub(super) fn operation(&self, tag: &str) -> Value {
        let mut operation = json!({
            "tags": [tag],
            "operationId": self.id,
            "summary": self.summary,
            "responses": self.responses(),
        });
        let members = operation.as_object_mut().expect("it is an object");
        if !self.about.is_empty() {
            members.insert("description".to_owned(), self.about.into());
        }
        if !self.parameters.is_empty() {
            members.insert("parameters".to_owned(), self.parameters.clone().into());
        }
        if let Some(body) = &self.body {
            members.insert("requestBody".to_owned(), body.clone());
        }
        if let Some(right) = self.right {
            members.insert(RIGHT_FIELD.to_owned(), right.into());
        }
        if !authentication::is_public(self.path) {
            let scheme = if self.administers { ADMIN_TOKEN } else { BEARER_TOKEN };
            // The empty requirement is for client certificates, and for nodes that require no token.
            members.insert("security".to_owned(), json!([{ scheme: [] }, {}]));
        }
        operation
    }

    fn responses(&self) -> Value {
        let mut responses = Map::new();
        for (status, SuccessResponse { about, headers, content }) in &self.successes {
            let mut response = json!({ "description": about, "headers": header_references(headers) });
            if let Some(content) = content {
                response["content"] = content.clone();
            }
            responses.insert(status.to_string(), response);
        }
        for codes in by_status(&self.errors) {
            let reference = format!("#/components/responses/{}", error_response_name(&codes));
            responses.insert(codes[0].status().to_string(), json!({ "$ref": reference }));
        }
        responses.into()
    }
}

fn binary() -> Value {
    json!({ "schema": { "type": "string", "format": "binary" } })
}

/// Returns references to these response headers and to the common ones.
pub(super) fn header_references(own: &[&str]) -> Value {
    let common = [
        header::REVISION,
        header::CLUSTER_ID,
        header::CLUSTER_REPLACES,
        header::NODE_STATE,
        header::SERVED_BY,
        header::LEADER_ADDRESS,
        header::REQUEST_ID,
    ];
    let reference = |name: &str| (name.to_owned(), json!({ "$ref": format!("#/components/headers/{name}") }));
    common.iter().chain(own).map(|name| reference(name)).collect::<Map<_, _>>().into()
}

/// Groups the codes by status.
pub(super) fn by_status(codes: &BTreeSet<ErrorCode>) -> Vec<Vec<ErrorCode>> {
    let mut lists: BTreeMap<u16, Vec<ErrorCode>> = BTreeMap::new();
    for code in codes {
        lists.entry(code.status()).or_default().push(*code);
    }
    lists.into_values().collect()
}

/// Returns the component name of the error response for these codes.
pub(super) fn error_response_name(codes: &[ErrorCode]) -> String {
    codes.iter().map(|code| code.as_str()).collect::<Vec<_>>().join(".")
}
