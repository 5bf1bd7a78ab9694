//! The health checks of etcd, over HTTP and gRPC. They need no credential.

use futures_util::stream::{self, StreamExt as _};
use holdfast_etcd_wire::{HealthCheckRequest, HealthCheckResponse};
use holdfast_node::service::Service;
use holdfast_runtime::serving::{Serving, Work};
use http::Uri;
use serde_json::json;

use crate::connection::Connection;
use crate::error::{Code, Result, Status};
use crate::format::{Format, Reply, Response, json_value, text};
use crate::request::{RequestBody, Requests};
use crate::{CLUSTER_VERSION, ETCD_VERSION};

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
const SERVICE_UNKNOWN: i32 = 3;

/// Responds to a request for a probe's path.
pub(crate) fn http(service: &Service, uri: &Uri) -> Option<Response> {
    let (probe, only) = uri.path().get(1..).map(|path| path.split_once('/').unwrap_or((path, "")))?;
    let has = |wanted: (&str, &str)| {
        uri.query().unwrap_or_default().split('&').any(|pair| pair.split_once('=') == Some(wanted))
    };
    let stopped = || service.fatal_error().map(|_| "Raft has stopped".to_owned());
    let unready = || {
        service
            .unready_reasons()
            .pop()
            .or_else(|| {
                (service.drain().serving() == Serving::Retired).then(|| "the cluster is retired".to_owned())
            })
            .or_else(|| (!service.is_etcd_ready()).then(|| "the etcd API is not available yet".to_owned()))
            .or_else(|| service.agreement(holdfast_node::service::Api::Etcd)?.err())
    };
    let mut checks = match (probe, only) {
        ("version", "") => {
            let versions = json!({"etcdserver": ETCD_VERSION, "etcdcluster": CLUSTER_VERSION, "storage": CLUSTER_VERSION});
            return Some(json_value(200, &versions));
        }
        ("health", "") => {
            let mut alarms = ["NOSPACE", "CORRUPT"].into_iter().zip(service.etcd_alarms());
            let alarm = alarms.find(|(name, is_raised)| *is_raised && !has(("exclude", name)));
            let reason = alarm.map(|(name, _)| format!("ALARM {name}")).or_else(|| {
                match has(("serializable", "true")) {
                    true => stopped(),
                    false if service.has_leader() => unready().map(|why| format!("RANGE ERROR:{why}")),
                    false => Some("RAFT NO LEADER".to_owned()),
                }
            });
            let (status, health) = if reason.is_none() { (200, "true") } else { (503, "false") };
            return Some(json_value(
                status,
                &json!({"health": health, "reason": reason.unwrap_or_default()}),
            ));
        }
        ("livez", _) => vec![("serializable_read", stopped())],
        ("readyz", _) => vec![
            ("data_corruption", service.etcd_alarms()[1].then(|| "alarm activated: CORRUPT".to_owned())),
            ("serializable_read", stopped()),
            ("linearizable_read", unready()),
        ],
        _ => return None,
    };
    if !only.is_empty() {
        checks = vec![checks.into_iter().find(|(name, _)| *name == only)?];
    }
    checks.retain(|(name, _)| !has(("exclude", name)));
    let line = |(name, failure): &(&str, Option<String>)| {
        failure.as_ref().map_or_else(|| format!("[+]{name} ok\n"), |why| format!("[-]{name} failed: {why}\n"))
    };
    let lines: String = checks.iter().map(line).collect();
    let is_verbose = uri.query().is_some_and(|query| query.contains("verbose"));
    let (status, body) = match checks.iter().all(|(_, failure)| failure.is_none()) {
        true if is_verbose => (200, lines + "ok\n"),
        true => (200, "ok\n".to_owned()),
        false => (503, lines + "\n"),
    };
    Some(text(status, "text/plain; charset=utf-8", body))
}

/// Serves `grpc.health.v1.Health`. As in etcd, a member is serving also without a quorum.
pub(crate) async fn grpc(
    service: &Service,
    connection: &Connection,
    is_watch: bool,
    body: RequestBody,
) -> Result<Reply> {
    let (request, _) = connection.authenticate(service, Requests::new(Format::Grpc, body).receive()).await?;
    let is_known = Format::Grpc.decode::<HealthCheckRequest>(request)?.service.is_empty();
    let response = |status| Format::Grpc.encode(&HealthCheckResponse { status }, false);
    let status = match (is_known, is_watch) {
        (true, _) if service.fatal_error().is_none() && service.check_open().is_ok() => SERVING,
        (true, _) => NOT_SERVING,
        (false, true) => SERVICE_UNKNOWN,
        (false, false) => return Err(Status { code: Code::NotFound, message: "unknown service".into() }),
    };
    if !is_watch {
        return Ok(Reply::One(response(status)));
    }
    let drain = service.drain().clone();
    let counted = connection.watch_health()?;
    let stopping = async move {
        let _counted = counted;
        drain.refusal(Work::Request).await;
        Ok(response(NOT_SERVING))
    };
    Ok(Reply::Many(stream::iter([Ok(response(status))]).chain(stream::once(stopping)).boxed()))
}
