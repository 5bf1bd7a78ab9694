//! Random calls get the same responses and events from a follower as from etcd 3.7.
//!
//! Holdfast's revisions have gaps, so they are translated by their rank. Messages are compared as JSON.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_etcd_wire::{
    DeleteRangeResponse, Empty, HeaderResponse, Json as _, LeaseGrantRequest, LeaseId, LeaseLeasesResponse,
    LeaseResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Message, PutResponse, RangeRequest,
    RangeResponse, RevisionRequest, TxnResponse, WatchCancelRequest, WatchRequest, WatchResponse,
};
use holdfast_tests::harness::{GrpcClient, Polled, PortReservation, Scratch, poll, soak};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::generator::{Generator, LEASES};
use super::{
    COMPACT, DELETE, GRANT, PUT, RANGE, REVOKE, TIMEOUT, TXN, WATCH, WatchStream, client, create, follower,
    installed, next, progress_request, range, range_stream, revision, start, watch, watching,
};

const SEED: u64 = 20_261_227;

/// Starts etcd, and returns it with its client URL.
pub(super) async fn start_etcd(scratch: &Scratch) -> Result<(Child, std::net::SocketAddr)> {
    start_etcd_of(".ci/tools/get-etcd", scratch).await
}

/// Like [`start_etcd`], in the version that a script installs.
pub(super) async fn start_etcd_of(
    installer: &str,
    scratch: &Scratch,
) -> Result<(Child, std::net::SocketAddr)> {
    let ports = PortReservation::take(2)?.release()?;
    let url = format!("http://{}", ports[0]);
    let peer = format!("http://{}", ports[1]);
    let mut command = Command::new(installed(installer, &[]).await?);
    command.args(["--unsafe-no-fsync", "--listen-client-urls", &url, "--advertise-client-urls", &url]);
    // Holdfast's interval. The flag of older versions has another name.
    command.env("ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", "5s");
    command.args(["--listen-peer-urls", &peer, "--data-dir"]).arg(scratch.path().join("etcd"));
    let etcd = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    let client = GrpcClient::plain(ports[0])?;
    let ready = poll("etcd to serve", TIMEOUT, async || match super::get(&client, "a").await {
        Ok(_) => Polled::Ready(()),
        Err(error) => Polled::NotYet(error.to_string()),
    });
    ready.await.map(|()| (etcd, ports[0]))
}

/// One of the two servers, with a stream and what that has delivered.
struct Side {
    client: GrpcClient,
    stream: WatchStream,
    revision: i64,
    events: BTreeMap<i64, Vec<Value>>,
}

impl Side {
    async fn new(client: GrpcClient) -> Result<Self> {
        let revision =
            revision(client.call::<_, RangeResponse>(RANGE, range("a", "")).await?.header.as_ref());
        // This watcher stays, because a stream without one gets no progress.
        let stream = watch(&client, watching("\0", "\0", 0)).await?;
        Ok(Self { client, stream, revision, events: BTreeMap::new() })
    }

    async fn call<Q: Message, A: Message>(&mut self, path: &'static str, request: Q) -> Value {
        let response = match self.client.call::<Q, A>(path, request).await {
            Ok(response) => response.write(&[]),
            Err(error) => return json!({"code": error.code() as i32, "error": error.message()}),
        };
        self.revision = self.revision.max(number(&response["header"]["revision"]));
        response
    }

    async fn stream_range(&self, request: RangeRequest) -> Value {
        let merged = async { range_stream::merge(range_stream::open(&self.client, request).await?).await };
        match merged.await {
            Ok((response, _)) => response.write(&[]),
            Err(error) => match error.downcast_ref::<tonic::Status>() {
                Some(status) => json!({"code": status.code() as i32, "error": status.message()}),
                None => json!({"error": error.to_string()}),
            },
        }
    }

    /// Returns the next response that has no events.
    async fn next_control(&mut self) -> Result<WatchResponse> {
        loop {
            let mut response = next(&mut self.stream).await?;
            if response.events.is_empty() {
                return Ok(response);
            }
            response
                .events
                .sort_by_key(|event| event.kv.as_ref().map(|kv| (kv.mod_revision, kv.key.clone())));
            self.events
                .entry(response.watch_id)
                .or_default()
                .extend(response.events.iter().map(|event| event.write(&[])));
        }
    }

    async fn control(&mut self, request: WatchRequest) -> Result<Value> {
        self.stream.send(request);
        loop {
            let response = self.next_control().await?;
            if response.created || response.canceled {
                return Ok(WatchResponse { header: None, ..response }.write(&[]));
            }
        }
    }

    /// Returns the events since the last call. etcd ignores a progress request while a watcher lags.
    async fn drain(&mut self) -> Result<Value> {
        let drained = async {
            loop {
                self.stream.send(progress_request());
                if let Ok(response) =
                    tokio::time::timeout(Duration::from_millis(30), self.next_control()).await
                    && self.revision <= revision(response?.header.as_ref())
                {
                    return Ok(json!(std::mem::take(&mut self.events)));
                }
            }
        };
        tokio::time::timeout(TIMEOUT, drained).await.context("wait for progress")?
    }
}

fn number(value: &Value) -> i64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Translates all revisions in a message, and removes what differs by design.
fn translated(value: &Value, translate: &dyn Fn(i64) -> i64) -> Value {
    let member = |(name, value): (&String, &Value)| {
        let value = match name.as_str() {
            "cluster_id" | "member_id" | "raft_term" => return None,
            "leases" | "keys" if value.is_array() => {
                let mut items = value.as_array()?.clone();
                items.sort_by_key(Value::to_string);
                Value::from(items)
            }
            // The time that a lease has left.
            "TTL" if 3_000 < number(value) && number(value) <= 3_600 => json!("3600"),
            name if name.ends_with("revision") => json!(translate(number(value)).to_string()),
            _ => translated(value, translate),
        };
        Some((name.clone(), value))
    };
    match value {
        Value::Object(members) => members.iter().filter_map(member).collect(),
        Value::Array(items) => items.iter().map(|item| translated(item, translate)).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
    }
}

/// Since 3.7, etcd leaves out the lease with the value. Holdfast sends it, as earlier versions do.
fn drop_leases_of_bare_keys(value: &mut Value) {
    if let Value::Object(members) = value {
        if !members.contains_key("value") {
            members.remove("lease");
        }
        members.values_mut().for_each(drop_leases_of_bare_keys);
    }
    value.as_array_mut().into_iter().flatten().for_each(drop_leases_of_bare_keys);
}

struct Comparison {
    holdfast: Side,
    etcd: Side,
    /// Holdfast's revision for each of etcd's.
    revisions: Vec<i64>,
    /// The revision of etcd's last compaction.
    floor: i64,
    watchers: Vec<i64>,
    /// The number of each outcome.
    outcomes: BTreeMap<String, usize>,
}

impl Comparison {
    fn for_holdfast<Q: Message>(&self, request: &Q) -> Result<Q> {
        let own = |revision: i64| {
            let known = usize::try_from(revision).ok().and_then(|rank| self.revisions.get(rank));
            known.copied().unwrap_or(self.holdfast.revision + revision - self.etcd.revision)
        };
        Ok(Q::read(&translated(&request.write(&[]), &own), &[])?)
    }

    fn compare(&mut self, what: &str, holdfast: &Value, etcd: &Value) -> Result<()> {
        let rank = |revision: i64| self.revisions.partition_point(|known| *known <= revision) as i64 - 1;
        let mut holdfast = translated(holdfast, &rank);
        let mut etcd = translated(etcd, &|revision| revision);
        if what.contains("keys_only") {
            [&mut holdfast, &mut etcd].into_iter().for_each(drop_leases_of_bare_keys);
        }
        ensure!(holdfast == etcd, "{what}\nHoldfast: {holdfast}\netcd:     {etcd}");
        let outcome = etcd.get("error").or_else(|| etcd.get("cancel_reason")).and_then(Value::as_str);
        *self.outcomes.entry(outcome.unwrap_or("ok").to_owned()).or_default() += 1;
        Ok(())
    }

    /// Sends a request to both, and returns whether it succeeded.
    async fn call<Q: Message + Clone, A: Message>(&mut self, path: &'static str, request: Q) -> Result<bool> {
        let holdfast = self.holdfast.call::<Q, A>(path, self.for_holdfast(&request)?).await;
        // etcd overlooks some transactions that put and delete one key.
        if holdfast["error"] == "etcdserver: duplicate key given in txn request" {
            return Ok(false);
        }
        let what = format!("{path} {}", request.write(&[]));
        let before = self.etcd.revision;
        let etcd = self.etcd.call::<Q, A>(path, request).await;
        self.revisions.extend((before < self.etcd.revision).then_some(self.holdfast.revision));
        // Of several errors, Holdfast reports that of a put, as etcd 3.5 does, and etcd 3.7 the first one.
        let has_error = |response: &Value, end: &str| {
            response["error"].as_str().is_some_and(|error| error.ends_with(end))
        };
        if path == TXN
            && has_error(&holdfast, "not found")
            && (has_error(&etcd, "compacted") || has_error(&etcd, "future revision"))
        {
            return Ok(false);
        }
        self.compare(&what, &holdfast, &etcd).map(|()| etcd.get("error").is_none())
    }

    async fn compare_events(&mut self) -> Result<()> {
        let holdfast = self.holdfast.drain().await?;
        let etcd = self.etcd.drain().await?;
        let events = etcd.as_object().into_iter().flatten().filter_map(|(_, events)| events.as_array());
        *self.outcomes.entry("events".to_owned()).or_default() += events.map(Vec::len).sum::<usize>();
        self.compare("events", &holdfast, &etcd)
    }

    async fn control(&mut self, request: WatchRequest) -> Result<()> {
        let holdfast = self.holdfast.control(self.for_holdfast(&request)?).await?;
        let etcd = self.etcd.control(request.clone()).await?;
        self.watchers.extend(etcd.get("canceled").is_none().then(|| number(&etcd["watch_id"])));
        self.compare(&request.write(&[]).to_string(), &holdfast, &etcd)
    }

    /// Watches from below the floor, on a stream of its own.
    async fn watch_compacted(&mut self) -> Result<()> {
        let request = create(watching("a", "", self.floor - 1));
        let mut seen = Vec::new();
        for (side, request) in [(&self.holdfast, self.for_holdfast(&request)?), (&self.etcd, request)] {
            let mut stream = side.client.stream(WATCH, request).await?;
            let responses = [next(&mut stream).await?, next(&mut stream).await?];
            seen.push(json!(responses.map(|response| WatchResponse { header: None, ..response }.write(&[]))));
        }
        self.compare("a watch from a compacted revision", &seen[0], &seen[1])
    }

    async fn step(&mut self, random: &mut Generator) -> Result<()> {
        random.revision = self.etcd.revision;
        let id = random.pick(&LEASES);
        match random.rng.random_range(0..200) {
            0..45 => self.call::<_, PutResponse>(PUT, random.put()).await?,
            45..55 => self.call::<_, DeleteRangeResponse>(DELETE, random.delete()).await?,
            55..70 => {
                let mut request = random.range();
                if random.chance(80) {
                    let RangeRequest { key, range_end, limit, revision, keys_only, count_only, .. } = request;
                    request =
                        RangeRequest { limit, revision, keys_only, count_only, ..range(key, range_end) };
                }
                let holdfast = self.holdfast.stream_range(self.for_holdfast(&request)?).await;
                let etcd = self.etcd.stream_range(request.clone()).await;
                return self.compare(&format!("RangeStream {}", request.write(&[])), &holdfast, &etcd);
            }
            70..90 => self.call::<_, RangeResponse>(RANGE, random.range()).await?,
            90..180 => self.call::<_, TxnResponse>(TXN, random.txn(0)).await?,
            180..187 => {
                let ttl = random.pick(&[3_600, 3_600, 3_600, 9_000_000_001]);
                self.call::<_, LeaseResponse>(GRANT, LeaseGrantRequest { ttl, id }).await?
            }
            187..190 => self.call::<_, HeaderResponse>(REVOKE, LeaseId { id }).await?,
            190..193 => {
                let request = LeaseTimeToLiveRequest { id, keys: random.chance(80) };
                self.call::<_, LeaseTimeToLiveResponse>("/etcdserverpb.Lease/LeaseTimeToLive", request)
                    .await?
            }
            193 => self.call::<_, LeaseLeasesResponse>("/etcdserverpb.Lease/LeaseLeases", Empty {}).await?,
            194..196 => {
                // etcd reads the previous items only when it sends the events.
                self.compare_events().await?;
                let revision = random.revision();
                if self.call::<_, HeaderResponse>(COMPACT, RevisionRequest { revision }).await? {
                    self.floor = revision;
                }
                return if self.floor > 2 && random.chance(30) {
                    self.watch_compacted().await
                } else {
                    Ok(())
                };
            }
            _ if self.watchers.len() > 6 => {
                self.compare_events().await?;
                let watch_id = self.watchers.swap_remove(random.rng.random_range(0..self.watchers.len()));
                let cancel_request = Some(WatchCancelRequest { watch_id });
                return self.control(WatchRequest { cancel_request, ..WatchRequest::default() }).await;
            }
            _ => return self.control(create(random.watch(self.floor))).await,
        };
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an outside program: make test-all"]
async fn random_calls_get_the_same_responses_and_events_as_from_etcd() -> Result<()> {
    let cluster = start(3).await?;
    let scratch = Scratch::new()?;
    let seed = soak::seed(SEED)?;
    let (_etcd, address) = start_etcd(&scratch).await?;
    let holdfast = Side::new(client(&cluster, follower(&cluster).await?)?).await?;
    let etcd = Side::new(GrpcClient::plain(address)?).await?;
    let revisions = vec![0, holdfast.revision];
    let mut both =
        Comparison { holdfast, etcd, revisions, floor: 0, watchers: Vec::new(), outcomes: BTreeMap::new() };
    let mut random = Generator { rng: StdRng::seed_from_u64(seed), revision: 1 };
    let steps = soak::amount(1_500, 40_000);
    for step in 0..steps {
        Box::pin(both.step(&mut random)).await.with_context(|| format!("seed {seed}, step {step}"))?;
    }
    both.compare_events().await?;
    writeln!(std::io::stdout(), "etcd: seed {seed}, {steps} calls, {:?}", both.outcomes)?;
    ensure!(steps / 2 < both.outcomes["ok"] && steps / 2 < both.outcomes["events"], "{:#?}", both.outcomes);
    for error in [
        "compacted",
        "future revision",
        "lease not found",
        "already exists",
        "key not found",
        "range is empty",
    ] {
        ensure!(
            both.outcomes.keys().any(|outcome| outcome.ends_with(error)),
            "no {error} in {:#?}",
            both.outcomes
        );
    }
    Ok(())
}
