//! A cluster of one member on loopback, with an in-memory API server. The test plays the StatefulSet controller and the
//! kubelet, and every pass runs as a new operator process that has lost the status.

use std::sync::{Arc, Mutex};

use holdfast_api::access::{AccessMode, AccessStatus, ClusterStatus};
use holdfast_api::{ErrorCode, Problem, text};
use holdfast_crds::cluster::{SecurityMode, SecuritySpec, SecurityStatus};
use holdfast_crds::{HoldfastCluster, names};
use holdfast_runtime::pki;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, from_value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::cluster::build;
use crate::cluster::desired::Desired;
use crate::cluster::observe;
use crate::cluster::security::rotation::CertificateSet;
use crate::cluster::security::tests::report;
use crate::cluster::security::{self, SecurityOutcome, certificates};
use crate::cluster::validate::validate;
use crate::fixtures::api_server::ApiServer;
use crate::fixtures::{cluster, context, image, view};
use crate::kubernetes::now;
use crate::members::secret_text;

/// The TLS record type with which a handshake starts.
const HANDSHAKE: u8 = 22;

/// The files that the member has loaded.
#[derive(Clone, Default)]
pub(super) struct Member {
    mode: Option<SecurityMode>,
    set: Option<CertificateSet>,
    tokens: String,
    /// A client has spoken plain HTTP to it in a secure mode.
    pub(super) has_seen_plain: bool,
}

pub(super) struct Simulation {
    pub(super) server: ApiServer,
    pub(super) cluster: HoldfastCluster,
    pub(super) member: Arc<Mutex<Member>>,
    pub(super) now: Timestamp,
    desired: Desired,
    address: String,
}

/// The result of a pass.
#[derive(Debug)]
pub(super) struct PassResult {
    pub(super) status: SecurityStatus,
    /// The reason of the `Secured` condition.
    pub(super) secured: String,
    pub(super) outcome: SecurityOutcome,
    pub(super) has_response: bool,
}

impl Simulation {
    /// Starts a cluster in `mode`, then sets the spec to `Enforced`.
    pub(super) async fn start(mode: Option<SecurityMode>) -> Self {
        let cluster = cluster(|spec| (spec.replicas, spec.security) = (1, Some(SecuritySpec::new(mode))));
        let desired = validate(&cluster, &image()).unwrap();
        let mut keys = json!(build::keys(&desired, [[1; 32], [2; 32], [3; 32]]));
        keys["data"] = json!({"peer-key": "eA==", "gossip-key": "eA==", "admin-token": "b2xk"});
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let member = Arc::<Mutex<Member>>::default();
        let shared = Arc::clone(&member);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Box::pin(accept(stream, Arc::clone(&shared))));
            }
        });
        let server = ApiServer::with([("secrets/prod-keys", keys)]);
        let mut simulation = Self { server, cluster, member, now: now(), desired, address };
        simulation.pass().await;
        simulation.roll_out();
        simulation.cluster.spec.security = Some(SecuritySpec::new(Some(SecurityMode::Enforced)));
        simulation
    }

    pub(super) async fn pass(&mut self) -> PassResult {
        let context = context(&self.server);
        self.desired = validate(&self.cluster, &image()).unwrap();
        let mut observation = Box::pin(observe::all(&context.kube, &self.cluster)).await.unwrap();
        let pass =
            security::reconcile(&context, &self.cluster, &mut self.desired, &mut observation, self.now);
        let outcome = Box::pin(pass).await;
        let status = observation.observed.status;
        let mut slots = observation.observed.slots.into_values();
        PassResult {
            status: status.security.unwrap_or_default(),
            secured: status.conditions.first().map(|secured| secured.reason.clone()).unwrap_or_default(),
            outcome,
            has_response: slots.any(|slot| slot.answer.is_some()),
        }
    }

    /// Applies the template of the last pass, and restarts the member with it.
    pub(super) fn roll_out(&self) {
        let set = json!(build::stateful_set(&self.desired, 1, None, "apps/holdfast"));
        let mut pod = set["spec"]["template"].clone();
        pod["metadata"]["name"] = json!("prod-0");
        pod["status"] = json!({"podIP": self.address});
        self.server.edit(|objects| {
            objects.extend([("statefulsets/prod".to_owned(), set), ("pods/prod-0".to_owned(), pod)]);
        });
        self.member.lock().unwrap().mode = self.desired.pods.security.as_ref().map(|security| security.mode);
        self.mount_secrets();
    }

    /// Lets the member load the current Secrets.
    pub(super) fn mount_secrets(&self) {
        let mut member = self.member.lock().unwrap();
        member.set = self.secret("prod-tls").and_then(|tls| Some(certificates::state_of(&tls)?.set));
        member.tokens = self.entry("prod-keys", names::SECRET_ADMIN_TOKEN);
    }

    /// Does what the access controller does.
    pub(super) fn write_bindings(&self) {
        let metadata = json!({
            "namespace": "apps",
            "labels": {"holdfast.dev/trust": "apps"},
            "annotations": {"holdfast.dev/access-synced": "u1/7"},
        });
        self.put("configmaps/prod.apps.holdfast", json!({"metadata": metadata}));
    }

    pub(super) fn put(&self, name: &str, object: Value) {
        self.server.edit(|objects| drop(objects.insert(name.to_owned(), object)));
    }

    pub(super) fn secret(&self, name: &str) -> Option<Secret> {
        self.server.object(&format!("secrets/{name}")).map(|secret| from_value(secret).unwrap())
    }

    pub(super) fn entry(&self, secret: &str, key: &str) -> String {
        secret_text(&self.secret(secret).unwrap(), key).unwrap()
    }
}

async fn accept(stream: TcpStream, shared: Arc<Mutex<Member>>) -> Option<()> {
    let mut first = [0];
    stream.peek(&mut first).await.ok().filter(|read| *read == 1)?;
    let member = shared.lock().unwrap().clone();
    let Some(set) = member.set.as_ref().filter(|_| member.mode.is_some()) else {
        return respond(Some(stream).filter(|_| first != [HANDSHAKE])?, &member).await;
    };
    if first != [HANDSHAKE] {
        shared.lock().unwrap().has_seen_plain = true;
        return None;
    }
    let chain = pki::certificates(&set.pair.certificate).unwrap();
    let key = pki::private_key(&set.pair.key).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(pki::provider());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let acceptor = TlsAcceptor::from(Arc::new(config.with_single_cert(chain, key).unwrap()));
    respond(acceptor.accept(stream).await.ok()?, &member).await
}

async fn respond(stream: impl AsyncRead + AsyncWrite + Unpin, member: &Member) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).await.ok().filter(|read| *read > 0)?;
    }
    let is_admin =
        text::entries(&member.tokens).any(|(_, token)| head.contains(&format!("Bearer {token}\r\n")));
    let is_enforced = member.mode == Some(SecurityMode::Enforced);
    let problem = |code: ErrorCode| (code.status(), "problem+json", json!(Problem::new(code, "no")));
    let (status, kind, body) = if is_enforced && !is_admin {
        problem(ErrorCode::Unauthenticated)
    } else if head.starts_with("GET /v1/cluster ") {
        let mode = if is_enforced { AccessMode::Enforced } else { AccessMode::Permissive };
        let access = member.mode.and(member.set.as_ref()).map(|set| AccessStatus { mode, ..report(set) });
        (200, "json", json!(ClusterStatus { cluster: view(0, 1), access }))
    } else {
        problem(ErrorCode::Forbidden)
    };
    let body = body.to_string();
    let response = format!(
        "HTTP/1.1 {status} -\r\nserved-by: 1\r\ncontent-type: application/{kind}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(response.as_bytes()).await.ok()?;
    stream.shutdown().await.ok()
}
