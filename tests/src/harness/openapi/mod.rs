//! Validates the responses of real nodes against the OpenAPI document (`docs/openapi.json`).
//!
//! ```text
//!   response ─▶ validation ─▶ operations   finds the route and its documented responses
//!                   │  └────▶ schemas      checks the body and the headers
//!                   └───────▶ coverage     records route, status and code; holdfast-ledger reports the gaps
//!   sample: requests built from the document's examples
//! ```
//!
//! Test clients pass each response to [`validate_response()`]. An undocumented response fails the test that received
//! it. A documented response that no test received fails the whole suite.

mod client;
mod coverage;
mod operations;
mod sample;
mod schemas;
mod validation;

pub(crate) use client::send_only;
pub use client::{BufferedResponse, send};
pub use coverage::report;
pub use operations::{ApiOperation, OpenApiDocument, document};
pub use sample::SampleRequest;
pub use validation::{Exchange, validate_event, validate_response};
