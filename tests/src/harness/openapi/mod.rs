//! The API as its description has it (`docs/openapi.json`), held against what nodes really answer.
//!
//! ```text
//!   answer ─▶ witness ─▶ operations   which route is it, and may it answer that?
//!                │  └──▶ schemas      is the body what the description says?
//!                └─────▶ ledger       seen: route, status, code          holdfast-ledger: was everything seen?
//!   sample: requests made of the description's own examples
//! ```
//!
//! Whoever gets an answer shows it to [`validate_response()`]. An answer that the description does not have is a failure of the test
//! that got it; one that the description has and nobody ever got is a failure of the whole suite.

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
