//! Validates config values against JSON Schemas, in worker processes that a limit can stop.
//!
//! It knows nothing of the state: the caller reads the schemas and the values.

mod cost;
mod documents;
mod pool;
mod validator;
mod worker;

pub use pool::{ValidatorPool, Workers};
pub use worker::{Document, run_schema_worker};
