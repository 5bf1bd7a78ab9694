//! `/v1/access`: the policy records, the caller's rights, and the report of denials. Mode `open` has none of these routes.

pub(crate) mod hint;
mod records;
pub(crate) mod rights;
mod spec;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use holdfast_api::access::{
    AccessMode, AccessReport, Binding, CheckRequest, CheckView, GrantView, Issuer, Quota, QuotaView,
    RecordName, ReportRow, Revocation, Role, SelfView, Token,
};
use holdfast_api::path;
use holdfast_core::access::{Kind, NamePattern, Policy, Principal, Requester, Resource, Rule, Subject, Verb};
use holdfast_node::service::{AccessAdmin, Report, Revised, SelfInfo, Service};
use holdfast_runtime::tls::Tls;
use http::StatusCode;

use crate::authentication::requires_tls;
use crate::error::ApiError;
use crate::request::{self, Context, invalid_field};
use crate::{App, respond};

/// The `managed_by` of the operator's records starts with this.
const OPERATOR: &str = "holdfast-operator";

pub(crate) fn routes() -> Vec<(String, MethodRouter<Arc<App>>)> {
    let mut routes = vec![
        (path::ACCESS_SELF.to_owned(), get(whoami)),
        (path::ACCESS_CHECK.to_owned(), post(check)),
        (path::ACCESS_REPORT.to_owned(), get(report)),
    ];
    routes.extend(records::routes::<Role>());
    routes.extend(records::routes::<Binding>());
    routes.extend(records::routes::<Token>());
    routes.extend(records::routes::<Issuer>());
    routes.extend(records::routes::<Revocation>());
    routes.extend(records::routes::<Quota>());
    routes
}

fn mode(service: &Service) -> AccessMode {
    service.tls().map(Tls::mode).unwrap_or_default().to_string().into()
}

fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Requires TLS and the role `admin`, in both secure modes.
async fn admin<'a>(app: &'a App, context: &'a Context) -> Result<AccessAdmin<'a>, ApiError> {
    if let Some(tls) = app.service.tls().filter(|_| !context.caller.authenticated().is_tls) {
        return Err(requires_tls("the access policy", tls, &context.headers));
    }
    Ok(app.service.access_admin(&context.caller).await?)
}

/// `GET /v1/access/self`.
async fn whoami(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    let Revised { value: info, revision } = app.service.whoami(&context.caller).await?;
    let identity = context.caller.authenticated();
    let principal = identity.requester.principal();
    let view = SelfView {
        subject: identity.requester.to_string(),
        groups: principal.into_iter().flat_map(|caller| &caller.groups).map(Subject::to_string).collect(),
        pod: identity.pod.clone(),
        expires_at: identity.expires_at.map(unix_seconds),
        credential_error: identity.ignored.clone(),
        mode: mode(&app.service),
        grants: principal.map(|principal| grants(&info.policy, principal)).unwrap_or_default(),
        quotas: quotas(&info, &identity.requester),
    };
    Ok(respond::json(StatusCode::OK, &view, revision))
}

fn grants(policy: &Policy, principal: &Principal) -> Vec<GrantView> {
    let mut grants: Vec<_> = policy.grants(principal).collect();
    grants.sort_by_key(|grant| grant.binding);
    grants.dedup_by_key(|grant| grant.binding);
    let on_all_keys = |verb: &Verb| Rule {
        verb: *verb,
        resource: Resource::Keys,
        name: NamePattern::Prefix(String::new()),
    };
    let views = grants.into_iter().map(|grant| GrantView {
        binding: grant.binding.to_owned(),
        role: grant.role.to_owned(),
        namespace: rights::scope(grant.namespace),
        rules: grant
            .rules
            .iter()
            .cloned()
            .chain(grant.implied_verbs().iter().map(on_all_keys))
            .map(|rule| rights::rule_view(&rule))
            .collect(),
    });
    views.collect()
}

/// Returns the quotas that `enforced` applies to the caller.
fn quotas(info: &SelfInfo, requester: &Requester) -> Vec<QuotaView> {
    let enforced = Requester { actor: requester.actor.clone(), is_enforced: true };
    let Some(limits) = info.policy.account_limits(&enforced) else { return Vec::new() };
    let view = |name: &str, resource: &str, used, limit| QuotaView {
        name: name.to_owned(),
        resource: resource.to_owned(),
        used,
        limit,
    };
    let account = limits.account.as_str();
    let mut views = vec![
        view(account, "sessions", Some(info.sessions), Some(limits.sessions)),
        view(account, "writes_per_second", None, Some(limits.writes_per_second)),
        view(account, "write_bytes_per_second", None, Some(limits.write_bytes_per_second)),
    ];
    for (namespace, usage) in &info.namespaces {
        let name = namespace.as_str();
        let limits = info.policy.namespace_limits(namespace);
        views.extend([
            view(name, "bytes", Some(usage.bytes), limits.as_ref().map(|limits| limits.bytes)),
            view(name, "keys", Some(usage.keys), limits.as_ref().map(|limits| limits.keys)),
            view(name, "claims", Some(usage.claims), limits.as_ref().map(|limits| limits.claims)),
        ]);
    }
    views
}

/// `POST /v1/access/check`.
async fn check(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let (asked, _) = request::json::<CheckRequest>(&context, body).await?;
    let need = rights::need(&asked)?;
    let other = asked.subject.map(Subject::new).transpose();
    let other = other.map_err(|invalid| invalid_field("/subject", invalid.to_string()))?;
    let requester = context.caller.requester();
    let name = other.as_ref().map_or_else(|| requester.to_string(), Subject::to_string);
    let Revised { value: decision, revision } =
        app.service.check_access(&context.caller, other, need).await?;
    let hint = decision
        .as_ref()
        .err()
        .and_then(|denial| Some(hint::text(&app.service, denial.subject()?, &rights::right(denial.need()?))));
    let view = CheckView { allowed: decision.is_ok(), subject: name, binding: decision.ok().flatten(), hint };
    Ok(respond::json(StatusCode::OK, &view, revision))
}

/// `GET /v1/access/report`.
async fn report(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    let Revised { value: Report { rows, silent_members, policy }, revision } =
        admin(&app, &context).await?.report().await?;
    let denials = rows.into_iter().map(|row| ReportRow {
        subject: row.subject,
        address: row.address.map(|address| address.to_string()),
        reason: row.reason,
        count: row.count,
        last_at: row.last_unix_ms / 1_000,
    });
    let records = Kind::ALL.into_iter().flat_map(|kind| policy.records(kind)).map(|stored| &stored.record);
    let unmanaged = records
        .filter(|record| !record.managed_by.starts_with(OPERATOR))
        .map(|record| RecordName { kind: format!("{}s", record.kind()).into(), name: record.name.clone() });
    let view = AccessReport {
        denials: denials.collect(),
        unmanaged: unmanaged.collect(),
        unreachable: silent_members,
    };
    Ok(respond::json(StatusCode::OK, &view, revision))
}
