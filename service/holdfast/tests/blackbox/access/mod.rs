//! Secure clusters: TLS, credentials, policy, quotas and the audit log.

mod audit;
mod cli;
mod credentials;
mod matrix;
mod migration;
mod patterns;
mod quotas;
pub(crate) mod routes;
mod secrets;
mod secured_data;
mod session_ids;
mod tls;
