//! The most expensive requests of each call of the etcd API, over gRPC and through the gateway.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use bytes::{Buf, BufMut, Bytes};
use holdfast_etcd_wire::{
    AlarmRequest, AuthenticateRequest, CampaignRequest, CampaignResponse, Compare, DeleteRangeRequest, Empty,
    LeaderRequest, LeaseGrantRequest, LeaseId, LeaseTimeToLiveRequest, Message, MoveLeaderRequest,
    ProclaimRequest, PutRequest, PutResponse, RangeRequest, RequestOp, RevisionRequest, TxnRequest,
    UnlockRequest, WatchCreateRequest, WatchRequest,
};
use holdfast_tests::harness::{Access, Cluster, GrpcClient, in_checkout, soak};
use prost::encoding::{DecodeContext, WireType};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use reqwest::Method;
use tonic::Code;

use super::Role::{self, Anonymous, Reader, Writer};
use super::{Expensive, HttpRequest, Request, Response};

const TXN: &str = "/etcdserverpb.KV/Txn";
/// The largest value of a write.
const VALUE_BYTES: usize = 1_500_000;
/// The lease with many keys. Each format revokes one of the next two.
const LEASE: i64 = 1;

/// A request that is encoded once for all its copies.
#[derive(Debug, Clone, Default)]
struct Encoded(Bytes);

impl prost::Message for Encoded {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        kind: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        prost::encoding::skip_field(kind, tag, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

#[derive(Clone)]
pub(super) struct GrpcRequest {
    path: &'static str,
    message: Encoded,
    /// The number of times that the call sends the message.
    repeats: usize,
}

impl GrpcRequest {
    pub(super) async fn send(self, client: &GrpcClient) -> Result<Response> {
        let error = match client.stream::<_, Empty>(self.path, self.message.clone()).await {
            Ok(mut stream) => {
                (1..self.repeats).for_each(|_| stream.send(self.message.clone()));
                // A stream reports an error only after its headers.
                if self.repeats > 1 {
                    stream.next().await?;
                }
                return Ok(Response { status: 200, error: String::new(), _unread: Box::new(stream) });
            }
            Err(error) => error,
        };
        let statuses =
            [(Code::PermissionDenied, 403), (Code::ResourceExhausted, 429), (Code::Unavailable, 503)];
        let status =
            statuses.iter().find(|(code, _)| *code == error.code()).map_or(400, |(_, status)| *status);
        Ok(Response { status, error: error.to_string(), _unread: Box::new(()) })
    }
}

pub(super) fn client(cluster: &Cluster, node: usize, token: Option<&str>) -> Result<GrpcClient> {
    let access = Access::tls(cluster.security(), "h2")?;
    let access = token.map_or_else(|| access.clone(), |token| access.with_token(token.to_owned()));
    GrpcClient::new(access.to(cluster.nodes()[node].etcd_address()))
}

/// Returns the gRPC path and the gateway path of each method, from the source of the server's table.
fn methods() -> Result<Vec<(&'static str, &'static str)>> {
    let source: &str = std::fs::read_to_string(in_checkout("service/etcd/src/method.rs"))?.leak();
    let constant = |name: &str| source.split_once(&format!("const {name}: &str = \""))?.1.split('"').next();
    let rows = source.lines().skip_while(|line| !line.contains("static METHODS")).skip(1);
    let method = |row: &'static str| {
        let mut arguments = row.split_once('(')?.1.split(", ").map(|argument| argument.trim_matches('"'));
        let path = arguments.next()?;
        Some((constant(path).unwrap_or(path), arguments.next()?))
    };
    Ok(rows.filter(|row| !row.trim_start().starts_with("//")).map_while(method).collect())
}

fn txn(success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest { success, ..TxnRequest::default() }
}

fn nested(success: Vec<RequestOp>) -> RequestOp {
    RequestOp { request_txn: Some(txn(success)), ..RequestOp::default() }
}

fn under(prefix: &'static str) -> RangeRequest {
    RangeRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        ..RangeRequest::default()
    }
}

fn get(range: RangeRequest) -> RequestOp {
    RequestOp { request_range: Some(range), ..RequestOp::default() }
}

fn put(put: PutRequest) -> RequestOp {
    RequestOp { request_put: Some(put), ..RequestOp::default() }
}

/// Collects the requests in both formats.
struct Table {
    methods: Vec<(&'static str, &'static str)>,
    covered: BTreeSet<&'static str>,
    all: Vec<[Expensive; 2]>,
}

impl Table {
    /// Adds the message of a method, such as `Txn`, and what sets it apart. It gets the number of the format.
    fn add_repeated<M: Message>(
        &mut self,
        name: &str,
        role: Option<Role>,
        repeats: usize,
        message: impl Fn(i64) -> M,
    ) {
        let method = name.split(' ').next().unwrap_or_default();
        let found = self.methods.iter().find(|(path, _)| path.rsplit('/').next() == Some(method));
        let &(path, gateway_path) = found.unwrap_or_else(|| panic!("{method} is no method"));
        self.covered.insert(path);
        let grpc = GrpcRequest { path, message: Encoded(message(0).encode_to_vec().into()), repeats };
        let target = format!("/v3/{gateway_path}");
        let bodies = vec![message(1).write(&[]).to_string().repeat(repeats).into()];
        let json = HttpRequest {
            port: super::Port::Gateway,
            method: Method::POST,
            target,
            headers: Vec::new(),
            bodies,
        };
        let formats = [("gRPC", Request::Grpc(grpc)), ("JSON", Request::Http(json))];
        self.all.push(formats.map(|(format, request)| Expensive {
            name: format!("{format} {name}"),
            role,
            request,
        }));
    }

    fn add<M: Message + Clone>(&mut self, name: &str, role: impl Into<Option<Role>>, message: &M) {
        self.add_repeated(name, role.into(), 1, |_| message.clone());
    }
}

/// Stores the data, and returns the requests. It also reads the keys `many/` and `large/` of the REST routes.
pub(super) async fn requests(
    admin: &GrpcClient,
    writer: &GrpcClient,
    token: &str,
    random: &mut StdRng,
) -> Result<Vec<Expensive>> {
    let large = Bytes::from(vec![b'v'; VALUE_BYTES]);
    for lease in LEASE..=LEASE + 2 {
        writer
            .call::<_, Empty>("/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { ttl: 3_600, id: lease })
            .await?;
        for round in 0..soak::amount(1, 4) {
            let attach = |key| {
                put(PutRequest {
                    key: format!("leased/{lease}/{round}/{key}").into(),
                    lease,
                    ..PutRequest::default()
                })
            };
            let ops = (0..64).map(|outer| nested((outer * 64..outer * 64 + 64).map(attach).collect()));
            admin.call::<_, Empty>(TXN, txn(ops.collect())).await?;
        }
    }
    let mut revision = 0;
    for key in (0..12).flat_map(|key| [format!("deleted/0/{key}"), format!("deleted/1/{key}")]) {
        let request = PutRequest { key: key.into(), value: large.clone(), ..PutRequest::default() };
        revision = admin
            .call::<_, PutResponse>("/etcdserverpb.KV/Put", request)
            .await?
            .header
            .map_or(0, |header| header.revision);
    }
    let campaign =
        |name: &'static str| CampaignRequest { name: name.into(), lease: LEASE, value: large.clone() };
    let elect = async |name| {
        writer.call::<_, CampaignResponse>("/v3electionpb.Election/Campaign", campaign(name)).await
    };
    let proclaim = ProclaimRequest { leader: elect("elected").await?.leader, value: large.clone() };
    let resign = ProclaimRequest { leader: elect("resigned").await?.leader, value: large.clone() };

    let mut table = Table { methods: methods()?, covered: BTreeSet::new(), all: Vec::new() };
    table.add("Range", Reader, &RangeRequest { sort_target: 4, ..under("large") });
    table.add("Range of the past", Reader, &RangeRequest { revision, sort_target: 3, ..under("many") });
    table.add("RangeStream", Reader, &under("large"));
    table.add("RangeStream of the past", Reader, &RangeRequest { revision, ..under("many") });
    table.add(
        "Put",
        Writer,
        &PutRequest { key: "put".into(), value: large.clone(), prev_kv: true, ..PutRequest::default() },
    );
    table.add_repeated("DeleteRange", Some(Writer), 1, |format| DeleteRangeRequest {
        key: format!("deleted/{format}/").into(),
        range_end: format!("deleted/{format}0").into(),
        prev_kv: true,
    });
    table.add("Txn with the most bytes", Reader, &txn(vec![get(under("large/a")); 33]));
    table.add("Txn with the most rows", Reader, &txn(vec![get(under("many")); soak::amount(8, 48)]));
    let RangeRequest { key, range_end, .. } = under("many");
    let compare =
        vec![Compare { key, range_end, target: 3, result: 3, ..Compare::default() }; soak::amount(2, 10)];
    let mark = put(PutRequest { key: "compared".into(), ..PutRequest::default() });
    table.add("Txn with the most compares", Writer, &TxnRequest { compare, ..txn(vec![mark]) });
    let one = get(RangeRequest { key: "many/0".into(), ..RangeRequest::default() });
    table.add(
        "Txn with the most operations",
        Reader,
        &txn(vec![nested(vec![nested(vec![one; 40]); 20]); 18]),
    );
    let keep = |key| {
        put(PutRequest { key: format!("large/a/{key}").into(), ignore_value: true, ..PutRequest::default() })
    };
    table.add("Txn that writes the most", Writer, &txn((0..15).map(keep).collect()));
    // A higher floor would hide the history from the other requests.
    table.add("Compact", Writer, &RevisionRequest { revision: 1 });
    let RangeRequest { key, range_end, .. } = under("large");
    let create = WatchCreateRequest {
        key,
        range_end,
        start_revision: 2,
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let watch = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
    table.add_repeated("Watch", Some(Reader), 40, |_| watch.clone());
    table.add("LeaseGrant", Writer, &LeaseGrantRequest { ttl: 9_000_000_000, id: 0 });
    table.add_repeated("LeaseRevoke", Some(Writer), 1, |format| LeaseId { id: LEASE + 1 + format });
    table.add_repeated("LeaseKeepAlive", Some(Writer), soak::amount(100, 1_000), |_| LeaseId { id: LEASE });
    table.add("LeaseTimeToLive", Writer, &LeaseTimeToLiveRequest { id: LEASE, keys: true });
    table.add("LeaseLeases", Writer, &Empty {});
    // Each copy after the first gets a lease of its own, and waits.
    let contend = |kind: &'static str| {
        let value = large.clone();
        move |format| CampaignRequest {
            name: format!("{kind}-{format}-{}", "n".repeat(4_000)).into(),
            lease: 0,
            value: value.clone(),
        }
    };
    table.add_repeated("Lock", Some(Writer), 1, contend("lock"));
    table.add_repeated("Campaign", Some(Writer), 1, contend("election"));
    table.add("Unlock", Writer, &UnlockRequest { key: large.clone() });
    table.add("Proclaim", Writer, &proclaim);
    table.add("Resign", Writer, &resign);
    table.add("Leader", Reader, &LeaderRequest { name: "elected".into() });
    table.add("Observe", Reader, &LeaderRequest { name: "elected".into() });
    table.add(
        "Authenticate",
        Anonymous,
        &AuthenticateRequest { name: "n".repeat(65_000), password: token.to_owned() },
    );
    table.add("Alarm", Reader, &AlarmRequest::default());
    for name in ["MemberList", "Status", "AuthStatus"] {
        table.add(name, Reader, &Empty {});
    }
    for name in ["Defragment", "Hash", "HashKV", "Snapshot"] {
        table.add(name, None, &Empty {});
    }
    table.add("MoveLeader", None, &MoveLeaderRequest { target_id: 1 });
    let served: BTreeSet<_> = table.methods.iter().map(|(path, _)| *path).collect();
    ensure!(served == table.covered, "a call has no request: {:?}", &served - &table.covered);
    table.all.iter_mut().for_each(|formats| formats.shuffle(random));
    Ok(table.all.into_iter().flat_map(|formats| formats.into_iter().take(soak::amount(1, 2))).collect())
}
