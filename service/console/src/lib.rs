//! The web console: a front end of a node that renders HTML.
//!
//! The API port authenticates and admits its requests, and passes on their [`Caller`](holdfast_node::service::Caller). A
//! handler then calls the [`Service`] as a REST handler does, and returns a screen, which `frame` puts into the page. The
//! page's script requests the same URL every second, and applies the difference.
//!
//! All pages are directly below `/console/`, with names in the query, so that relative links work behind any proxy.

mod assets;
mod cluster;
mod config;
mod context;
mod cookie;
mod error;
mod force_release;
mod format;
mod frame;
mod locks;
mod offload;
mod overview;
mod provider;
mod rollouts;
mod sessions;
mod sign_in;
mod timeline;

use std::sync::Arc;

use axum::Router;
use axum::response::Redirect;
use axum::routing::get;
use holdfast_node::service::Service;

pub use crate::cookie::{session, session_cookie, token};

/// Returns the routes of the console. Each request must have an `Arc<Caller>` as an extension.
pub fn routes(service: Arc<Service>) -> Router {
    Router::new()
        .route("/console/", get(overview::show))
        .route("/console/locks", get(locks::list))
        .route("/console/lock", get(locks::show))
        .route("/console/force-release", get(force_release::confirm).post(force_release::execute))
        .route("/console/config", get(config::show))
        .route("/console/edit", get(config::edit::open).post(config::edit::submit))
        .route("/console/document", get(config::document::open).post(config::document::submit))
        .route("/console/version", get(config::history::version))
        .route("/console/rollback", get(config::history::rollback).post(config::history::rollback))
        .route("/console/delete", get(config::history::delete).post(config::history::delete))
        .route("/console/prefix-history", get(config::prefix::history))
        .route("/console/prefix-diff", get(config::prefix::diff))
        .route("/console/prefix-rollback", get(config::prefix::rollback).post(config::prefix::rollback))
        .route("/console/releases", get(rollouts::list))
        .route("/console/rollout", get(rollouts::show).post(rollouts::end))
        .route("/console/unreleased", get(rollouts::unreleased::show).post(rollouts::unreleased::submit))
        .route("/console/publish", get(rollouts::publish::show).post(rollouts::publish::submit))
        .route("/console/merged", get(rollouts::merged::show))
        .route("/console/sessions", get(sessions::list))
        .route("/console/session", get(sessions::show))
        .route("/console/cluster", get(cluster::show))
        .route("/console/sign-in", get(sign_in::show).post(sign_in::submit))
        .route("/console/authorize", get(provider::authorize))
        .route("/console/callback", get(provider::callback))
        .route("/console/sign-out", axum::routing::post(sign_in::sign_out))
        .route(
            "/console/{*unknown}",
            get(async || error::ConsoleError::not_found("The console has no such page.")),
        )
        .route_layer(axum::middleware::from_fn_with_state(service, frame::render))
        .route("/console", get(async || Redirect::permanent("console/")))
        .route("/console/assets/{name}", get(assets::show))
}
