//! The context of one request: its caller, its parameters, and the consistency of its reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest as _, Query as UrlQuery, Request};
use axum::http::Method;
use axum::{Extension, Form};
use holdfast_core::access::Need;
use holdfast_core::domain::{NamespaceView, Page};
use holdfast_core::{ConfigKey, NamespaceName, Revision, limits};
use holdfast_node::service::{BrowseSessions, Caller, ListNamespaces, PageRequest, Query, ReadMode, Service};

use crate::error::{ConsoleError, Result};
use crate::format::url;

/// Rows on one page of a list.
pub(crate) const PAGE_ROWS: usize = 50;
/// The time after which a page stops waiting for a leader, and shows this node's own state.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The argument of a handler.
pub(crate) type WithContext = Extension<Arc<Context>>;

pub(crate) struct Context {
    pub(crate) service: Arc<Service>,
    pub(crate) caller: Arc<Caller>,
    pub(crate) is_post: bool,
    /// The last segment of the path, and the query.
    pub(crate) page: String,
    /// The parameters of the query and the fields of the form.
    parameters: BTreeMap<String, String>,
    /// The first namespaces in which the caller has a right.
    pub(crate) namespaces: Vec<NamespaceView>,
    pub(crate) has_more_namespaces: bool,
    /// Whether no leader confirmed the first read, so that all reads are local.
    pub(crate) is_stale: bool,
}

impl Context {
    /// Parses a request. The API port has already received its body.
    pub(crate) async fn new(service: Arc<Service>, caller: Arc<Caller>, request: Request) -> Self {
        let is_post = request.method() == Method::POST;
        let target = request.uri().path_and_query().map_or("", |target| target.as_str());
        let page = target.strip_prefix("/console/").unwrap_or_default().to_owned();
        let mut parameters: BTreeMap<String, String> =
            UrlQuery::try_from_uri(request.uri()).map(|UrlQuery(query)| query).unwrap_or_default();
        if is_post
            && let Ok(Form(fields)) = Form::<BTreeMap<String, String>>::from_request(request, &()).await
        {
            parameters.extend(fields);
        }
        let namespaces = Vec::new();
        let has_more_namespaces = false;
        let is_stale = false;
        Self { service, caller, is_post, page, parameters, namespaces, has_more_namespaces, is_stale }
    }

    /// Finds out whether a leader serves reads, and reads the namespaces.
    pub(crate) async fn prepare(&mut self) -> Result<()> {
        // Every caller may read this, and it waits for no scan.
        let probe = self.read(BrowseSessions { after: None, limit: 1 });
        self.is_stale = match tokio::time::timeout(LEADER_TIMEOUT, probe).await {
            Ok(Err(error)) if !error.status.is_server_error() => return Err(error),
            Ok(probed) => probed.is_err(),
            Err(_) => true,
        };
        let page = PageRequest { prefix: String::new(), after: None, limit: PAGE_ROWS };
        let Page { items, next } = self.read(ListNamespaces(page)).await?;
        self.namespaces = items;
        self.has_more_namespaces = next.is_some();
        Ok(())
    }

    /// Returns whether reads are stale for lack of a quorum, rather than because the leader is slow.
    pub(crate) fn lacks_quorum(&self) -> bool {
        self.is_stale && !self.service.unready_reasons().is_empty()
    }

    /// Returns a parameter or a field of the form, which is empty if it is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.parameters.get(name).map_or("", String::as_str)
    }

    /// Parses a parameter, unless it is empty.
    pub(crate) fn optional<T: TryFrom<String, Error: Into<ConsoleError>>>(
        &self,
        name: &str,
    ) -> Result<Option<T>> {
        let text = Some(self.get(name)).filter(|text| !text.is_empty());
        text.map(|text| T::try_from(text.to_owned()).map_err(Into::into)).transpose()
    }

    /// Returns the parameter `key`. It need not be a path, because etcd clients write other keys too.
    pub(crate) fn key(&self) -> Result<ConfigKey> {
        Ok(ConfigKey::from_text(self.get("key"))?)
    }

    pub(crate) fn optional_key(&self) -> Result<Option<ConfigKey>> {
        (!self.get("key").is_empty()).then(|| self.key()).transpose()
    }

    pub(crate) fn prefix(&self) -> Result<&str> {
        let prefix = Some(self.get("prefix")).filter(|prefix| prefix.len() <= limits::KEY_BYTES_MAX);
        prefix.ok_or_else(|| ConsoleError::invalid("The prefix is too long."))
    }

    pub(crate) fn revision(&self, name: &str) -> Result<Revision> {
        let invalid = |_| ConsoleError::invalid(format!("The parameter {name} must be a number."));
        self.get(name).parse().map(Revision::new).map_err(invalid)
    }

    /// Returns a field with one line of text.
    pub(crate) fn line(&self, name: &str, bytes_max: usize) -> Result<String> {
        let text = self.get(name).trim();
        if bytes_max < text.len() || text.contains(char::is_control) {
            return Err(ConsoleError::invalid(format!(
                "The {name} must be one line of at most {bytes_max} bytes."
            )));
        }
        Ok(text.to_owned())
    }

    /// Returns the message of a change. The history has only the caller's subject, which can be a number, so it gets the name too.
    pub(crate) fn message(&self) -> Result<String> {
        let text = self.line("message", limits::MESSAGE_BYTES_MAX)?;
        let signed = self
            .caller
            .authenticated()
            .name
            .as_ref()
            .map(|name| format!("{text} (by {name})").trim().to_owned());
        Ok(signed.filter(|signed| signed.len() <= limits::MESSAGE_BYTES_MAX).unwrap_or(text))
    }

    /// Returns the selected namespace: the one in the URL, else `default` if the caller has a right there, else its first.
    pub(crate) fn namespace(&self) -> Result<NamespaceName> {
        let default = NamespaceName::default_namespace();
        let has_default = self.namespaces.iter().any(|namespace| namespace.name == default);
        let first = self.namespaces.first().filter(|_| !has_default).map(|namespace| namespace.name.clone());
        Ok(self.optional::<NamespaceName>("ns")?.or(first).unwrap_or(default))
    }

    /// Returns the URL of a page in the selected namespace.
    pub(crate) fn url(&self, page: &str, parameters: &[(&str, &str)]) -> String {
        let namespace = self.namespace().map(String::from).unwrap_or_default();
        url(page, &[&[("ns", namespace.as_str())], parameters].concat())
    }

    /// Executes a query. A secret value that the caller may not read is a stand-in.
    pub(crate) async fn read<Q: Query>(&self, query: Q) -> Result<Q::Output> {
        let mode = if self.is_stale { ReadMode::Stale } else { ReadMode::Linearizable };
        let read = Box::pin(self.service.read_masked(&self.caller, mode, query)).await;
        self.caller.permit().end_scan();
        Ok(read?.value)
    }

    /// Returns whether to offer an action. The service layer decides again when the action is executed.
    pub(crate) async fn may(&self, need: Need) -> bool {
        if self.is_stale || !self.caller.requester().is_enforced {
            return !self.is_stale;
        }
        let checked = Box::pin(self.service.check_access(&self.caller, None, need)).await;
        checked.is_ok_and(|decision| decision.value.is_ok())
    }

    /// Returns whether a token can be exchanged for a cookie: only over TLS, which only the secure modes have.
    pub(crate) fn has_sign_in(&self) -> bool {
        self.caller.authenticated().is_tls
    }
}
