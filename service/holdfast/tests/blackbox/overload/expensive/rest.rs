//! The most expensive request of each route of the REST API, and the data that makes it so.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use holdfast_tests::harness::openapi::{ApiOperation, document};
use holdfast_tests::harness::soak;
use reqwest::Method;
use serde_json::{Value, json};

use super::Role::{self, Anonymous, Reader, Writer};
use super::{Expensive, HttpRequest, Port, Request};
use crate::access::routes::{Api, sample};

const NAMESPACE: &str = "/v1/namespaces/default";
const VALUE_BYTES: usize = 1 << 20;
const BATCH_KEYS: usize = 10_000;
/// The limit of an ordinary JSON body.
const JSON_BYTES: usize = 64 << 10;
const TTL_MS: u64 = 3_600_000;

/// The routes that only an administrator may use. Their examples are padded to the limit of a body.
const ADMINISTRATIVE: &str = "addMember backUp bootstrap createNamespace deleteBinding deleteIssuer deleteNamespace \
    deleteQuota deleteRevocation deleteRole deleteToken getAccessReport getBinding getCluster getClusterEncryption getClusterLevel getGossip \
    getIssuer getQuota getRevocation getRole getToken listBindings listIssuers listQuotas listRevocations listRoles \
    listTokens promoteMember putBinding putIssuer putQuota putRevocation putRole putToken raiseClusterLevel \
    rebuildMember removeMember setMemberAddress transferLeader getClusterRetention setClusterRetention importZnodes \
    changeOperatingState raiseRevision getLog getLogBase getSuccession handOver switchOver prepareToJoin";
/// The routes whose cost does not depend on the request, so that their examples serve.
const CONSTANT: [(Role, &str); 2] = [
    (
        Anonymous,
        "getDescription getDescriptionPage getDescriptionPageFile getErrorPage listErrorPages notifyReplaced \
        toDescriptionPage toErrorPages",
    ),
    (Reader, "checkAccess getNamespace getRetention getSelf listNamespaces listReleases listSecretPrefixes"),
];

/// The revisions and tokens of the stored data.
struct Stored {
    /// The revisions after the first and the second version of every key.
    versions: [u64; 2],
    leader_token: u64,
}

fn batch(prefix: &str, value: &str) -> Value {
    let put: Vec<_> =
        (0..BATCH_KEYS).map(|key| json!({ "key": format!("{prefix}{key}"), "value": value })).collect();
    json!({ "put": put })
}

fn lock_set(session: &str, prefix: &str) -> Value {
    let locks: Vec<_> =
        (0..64).map(|lock| json!({ "name": format!("{prefix}/{lock:0128}"), "mode": "shared" })).collect();
    json!({ "session": session, "locks": locks })
}

fn first_release() -> Value {
    json!({ "prefix": "released/", "action": "rollback", "release": "v1" })
}

fn session() -> Value {
    let labels: serde_json::Map<_, _> =
        (0..32).map(|label| (format!("l{label}"), "v".repeat(256).into())).collect();
    json!({ "ttl_ms": TTL_MS, "name": "n".repeat(256), "labels": labels })
}

/// Returns a schema with as many patterns as fit, each of which takes long to compile.
fn schema(round: usize) -> Value {
    let property =
        |number| (format!("p{number}"), json!({ "pattern": format!("^[a-z]{{1,{}}}{number}$", 20 + round) }));
    json!({ "properties": (0..soak::amount(100, 1_200)).map(property).collect::<serde_json::Map<_, _>>() })
}

async fn write(api: &Api, method: Method, path: &str, body: impl Into<reqwest::Body>) -> Result<Value> {
    let path = if path.starts_with("/v1/") { path.to_owned() } else { format!("{NAMESPACE}{path}") };
    let reply =
        api.send(api.request(method, &path).header("Content-Type", "application/json").body(body)).await?;
    ensure!(reply.status < 300, "{path}: {reply}");
    Ok(reply.json())
}

async fn store(admin: &Api, writer: &Api) -> Result<Stored> {
    let mut versions = [0; 2];
    for (round, version) in versions.iter_mut().enumerate() {
        write(admin, Method::POST, "/batch", batch("many/", &round.to_string()).to_string()).await?;
        // As much as one rollback restores, and more than an ordinary response has.
        let large = (0..15)
            .map(|key| format!("a/{key}"))
            .chain((0..soak::amount(2, 100)).map(|key| format!("b/{key}")));
        for key in large {
            write(admin, Method::PUT, &format!("/config/large/{key}"), round.to_string().repeat(VALUE_BYTES))
                .await?;
        }
        let lines: String = (0..30_000).map(|line| format!("{}\n", line * (round + 2) % 30_011)).collect();
        write(admin, Method::PUT, "/config/text", lines).await?;
        *version = admin.get(NAMESPACE).await?.header("revision").parse()?;
    }
    write(admin, Method::POST, "/batch", batch("doomed/", "").to_string()).await?;
    write(admin, Method::POST, "/batch", batch("released/", &"r".repeat(200)).to_string()).await?;
    for prefix in ["released/", "doomed/"] {
        write(admin, Method::POST, "/releases", json!({ "prefixes": [prefix] }).to_string()).await?;
    }
    write(admin, Method::POST, "/rollout", first_release().to_string()).await?;
    write(writer, Method::PUT, "/locks/job/claims/a", json!({ "ttl_ms": TTL_MS }).to_string()).await?;
    write(admin, Method::PUT, "/config/doomed-key", "0".repeat(VALUE_BYTES)).await?;
    for prefix in ["checked/", "unchecked/"] {
        write(admin, Method::PUT, &format!("/schema?prefix={prefix}"), schema(0).to_string()).await?;
    }
    for name in ["crowded", "doomed", "evicted", "sets"] {
        write(writer, Method::PUT, &format!("/v1/sessions/{name}"), session().to_string()).await?;
    }
    let sets = (0..soak::amount(8, 30))
        .flat_map(|set| ["crowded", "doomed", "evicted"].map(|session| (session, set)));
    let sets = sets.map(|(session, set)| {
        (format!("/lock-sets/{session}-{set}"), lock_set(session, &format!("{session}/{set}")))
    });
    let shared = json!({ "session": "crowded", "mode": "shared", "label": "l".repeat(256) });
    let holders = (0..soak::amount(200, 2_000))
        .map(|claim| (format!("/locks/busy/claims/holder-{claim}"), shared.clone()));
    let queued = json!({ "session": "sets", "keep_waiting": true, "wait_ms": 1 });
    let claims =
        sets.chain(holders).chain([("/lock-sets/released".to_owned(), lock_set("sets", "released"))]);
    let writes = stream::iter(claims)
        .map(async |(path, body)| write(writer, Method::PUT, &path, body.to_string()).await);
    writes.buffer_unordered(16).try_collect::<Vec<_>>().await?;
    write(writer, Method::PUT, "/locks/busy/claims/waiter", queued.to_string()).await?;
    let leader = write(writer, Method::PUT, "/elections/busy/candidates/leader", queued.to_string()).await?;
    Ok(Stored {
        versions,
        leader_token: leader["fencing_token"].as_u64().with_context(|| leader.to_string())?,
    })
}

/// Pads a JSON body to a size.
fn padded(body: &Value, bytes: usize) -> Bytes {
    let text = body.to_string();
    format!("{}{text}", " ".repeat(bytes.saturating_sub(text.len()))).into()
}

/// Returns for each route the role, the target below the namespace or from the root, and the bodies.
#[rustfmt::skip]
fn table(stored: &Stored, broken_token: u64) -> Vec<(&'static str, Role, String, Vec<Bytes>)> {
    let [first, second] = stored.versions;
    let json = |body: Value| vec![padded(&body, JSON_BYTES)];
    let each = |body: &dyn Fn(usize) -> Value| vec![padded(&body(0), 0), padded(&body(1), 0)];
    let claim = json(json!({ "ttl_ms": TTL_MS, "label": "l".repeat(256), "keep_waiting": true, "wait_ms": 1 }));
    let rollback = each(&|round| json!({ "to_revision": stored.versions[round] }));
    let get = |key| json!({ "get": { "key": format!("large/a/{key}") } });
    let txn = |round: usize| {
        let put = |key| json!({ "put": { "key": format!("txn/{key}"), "value": round.to_string().repeat(8_000) } });
        json!({ "success": (0..3).map(get).chain((0..125).map(put)).collect::<Vec<_>>() })
    };
    let values = ["0", "1"].map(|digit| Bytes::from(digit.repeat(VALUE_BYTES))).to_vec();
    let page = "limit=1000";
    let none = Vec::new;
    let text = str::to_owned;
    vec![
        ("listConfig", Reader, format!("/config?prefix=large/&values=true&{page}&at_revision={first}"), none()),
        ("getConfig", Reader, format!("/config/large/a/0?at_revision={first}"), none()),
        ("getConfigHistory", Reader, format!("/history/large/a/0?{page}"), none()),
        ("diffConfig", Reader, format!("/diff/text?from={first}&to={second}"), none()),
        ("diffPrefix", Reader, format!("/prefix/diff?prefix=large/&from={first}&to={second}&{page}"), none()),
        ("getPrefixHistory", Reader, format!("/prefix/history?prefix=many/&{page}"), none()),
        ("watchConfig", Reader, text("/watch?prefix=large/&initial=state"), none()),
        ("putConfig", Writer, text("/config/put/{n}"), values),
        ("deleteConfig", Writer, text("/config/doomed-key"), none()),
        ("deletePrefix", Writer, text("/prefix?prefix=doomed/"), none()),
        ("rollBackConfig", Writer, text("/rollback/large/b/0"), rollback.clone()),
        ("rollBackPrefix", Writer, text("/prefix/rollback?prefix=large/a/"), rollback),
        ("writeBatch", Writer, text("/batch"), each(&|round| batch("batch/", &round.to_string().repeat(300)))),
        ("transact", Writer, text("/txn"), each(&txn)),
        ("putSchema", Writer, text("/schema?prefix=many/"), each(&|round| schema(round + 1))),
        ("getSchema", Reader, text("/schema?prefix=checked/"), none()),
        ("listSchemas", Reader, text("/schemas"), none()),
        ("deleteSchema", Writer, text("/schema?prefix=unchecked/"), none()),
        ("erase", Writer, text("/erase"), each(&|_| json!({ "prefix": "many/" }))),
        ("setRetention", Writer, text("/retention"), each(&|round| json!({ "versions": 100 + round }))),
        ("resetRetention", Writer, text("/retention"), none()),
        ("createRelease", Writer, text("/releases"), each(&|_| json!({ "prefixes": ["released/"], "keep": 1 }))),
        ("getRelease", Reader, text("/release?prefix=released/&name=v1"), none()),
        ("deleteRelease", Writer, text("/release?prefix=doomed/&name=*"), none()),
        ("changeRollout", Writer, text("/rollout"), json(first_release())),
        ("getRollout", Reader, text("/rollout?prefix=released/"), none()),
        ("reportConsumer", Reader, text("/consumers"), json(json!({ "id": "a", "name": "a", "prefixes": ["released/"], "released": true }))),
        ("markSecret", Writer, text("/secrets"), each(&|round| json!({ "prefix": "secret/", "secret": round == 0 }))),
        ("downgradeClaim", Writer, text("/locks/job/claims/a/downgrade"), none()),
        ("closeLock", Writer, text("/holds/closed"), json(json!({ "for_ms": 2_592_000_000_u64, "reason": "r".repeat(1_024) }))),
        ("holdLock", Writer, text("/locks/job/claims/a/hold"), json(json!({ "min_hold_ms": 3_600_000 }))),
        ("listEtcdLocks", Reader, format!("/etcd-locks?{page}"), none()),
        ("listLocks", Reader, format!("/locks?{page}"), none()),
        ("getLock", Reader, text("/locks/busy"), none()),
        ("getClaim", Reader, text("/locks/busy/claims/waiter"), none()),
        ("watchLock", Reader, text("/locks/busy/events?initial=state"), none()),
        ("claimLock", Writer, text("/locks/busy/claims"), claim.clone()),
        ("claimLockAs", Writer, text("/locks/busy/claims/new-{n}"), claim.clone()),
        ("releaseClaim", Writer, text("/locks/busy/claims/holder-{n}"), none()),
        ("forceRelease", Writer, text("/locks/broken/force-release"), json(json!({ "fencing_token": broken_token, "reason": "r".repeat(1_024) }))),
        ("claimLockSet", Writer, text("/lock-sets/new-{n}"), json(lock_set("sets", "new"))),
        ("getLockSet", Reader, text("/lock-sets/crowded-0"), none()),
        ("releaseLockSet", Writer, text("/lock-sets/released"), none()),
        ("getElection", Reader, text("/elections/busy"), none()),
        ("getCandidate", Reader, text("/elections/busy/candidates/leader"), none()),
        ("watchElection", Reader, text("/elections/busy/events?initial=state"), none()),
        ("campaign", Writer, text("/elections/busy/candidates"), claim.clone()),
        ("campaignAs", Writer, text("/elections/busy/candidates/new-{n}"), claim),
        ("proclaim", Writer, text("/elections/busy/value"), vec![Bytes::from("1".repeat(4 << 10))]),
        ("resign", Writer, text("/elections/busy/candidates/gone-{n}"), none()),
        ("listSessions", Writer, format!("/v1/sessions?{page}"), none()),
        ("getSession", Writer, text("/v1/sessions/crowded"), none()),
        ("watchSession", Writer, text("/v1/sessions/crowded/events?initial=state"), none()),
        ("renewSession", Writer, text("/v1/sessions/crowded/keepalive"), none()),
        ("renewSessions", Writer, text("/v1/keepalives"), json(json!({ "sessions": (0..255).map(|n| format!("{n:0128}")).chain(["crowded".to_owned()]).collect::<Vec<_>>() }))),
        ("createSession", Writer, text("/v1/sessions/crowded"), json(session())),
        ("createSessionWithAnyId", Writer, text("/v1/sessions"), json(session())),
        ("forceEndSession", Writer, text("/v1/sessions/evicted/force-end"), json(json!({}))),
        ("endSession", Writer, text("/v1/sessions/doomed"), none()),
    ]
}

fn id_of(operation: &ApiOperation) -> &str {
    operation.text["operationId"].as_str().unwrap_or_default()
}

/// Stores the data, and returns a request for every route of the OpenAPI document.
pub(super) async fn requests(admin: &Api, writer: &Api) -> Result<Vec<Expensive>> {
    let stored = store(admin, writer).await?;
    let broken =
        write(writer, Method::PUT, "/locks/broken/claims/a", json!({ "ttl_ms": TTL_MS }).to_string()).await?;
    let table = table(&stored, broken["fencing_token"].as_u64().context("no token")?);
    let examples = CONSTANT.iter().map(|(role, ids)| (Some(*role), *ids)).chain([(None, ADMINISTRATIVE)]);
    let examples: Vec<_> =
        examples.flat_map(|(role, ids)| ids.split_whitespace().map(move |id| (id, role))).collect();
    let listed: BTreeSet<_> =
        table.iter().map(|(id, ..)| *id).chain(examples.iter().map(|(id, _)| *id)).collect();
    let documented: BTreeSet<_> = document().operations.iter().map(id_of).collect();
    ensure!(listed == documented, "a route has no request, or is gone: {:?}", &listed ^ &documented);

    let mut all = Vec::new();
    for operation in &document().operations {
        let name = id_of(operation);
        let (role, target, bodies) = match table.iter().find(|(id, ..)| *id == name) {
            Some((_, role, target, bodies)) => {
                let base = if target.starts_with("/v1/") { "" } else { NAMESPACE };
                (Some(*role), format!("{base}{target}"), bodies.clone())
            }
            None => {
                let mut example = sample(operation, writer);
                example.path.entry("namespace".to_owned()).and_modify(|name| "default".clone_into(name));
                let body = example.body.as_ref().map(|(_, body)| serde_json::from_slice(body)).transpose()?;
                // The placeholder of a request without a body must be small.
                let pad = |body: Value| padded(&body, if body == json!({}) { 0 } else { JSON_BYTES });
                let role = examples.iter().find(|(id, _)| *id == name).and_then(|(_, role)| *role);
                (role, example.target(), body.map(pad).into_iter().collect())
            }
        };
        let mut headers = Vec::from_iter(
            (!bodies.is_empty()).then(|| ("Content-Type".to_owned(), "application/json".to_owned())),
        );
        headers.extend(
            (name == "proclaim").then(|| {
                ("Holdfast-Guard".to_owned(), format!("election=busy; token={}", stored.leader_token))
            }),
        );
        let request =
            HttpRequest { port: Port::Api, method: operation.method.parse()?, target, headers, bodies };
        all.push(Expensive { name: name.to_owned(), role, request: Request::Http(request) });
    }
    all.extend(pages(&stored));
    Ok(all)
}

/// Returns the pages of the console whose cost grows with the data, and the routes of the ops port.
fn pages(stored: &Stored) -> impl Iterator<Item = Expensive> {
    let revision = stored.versions[0];
    let console = format!(
        "?ns=default locks?q=absent lock?name=busy config?prefix=large/a/ config?q=absent config?key=text edit?key=text \
         version?key=text&revision={revision} rollback?key=text&revision={revision} sessions session?id=crowded \
         prefix-history?prefix=many/ prefix-rollback?prefix=large/&revision={revision} releases rollout?prefix=released/ \
         unreleased?prefix=released/ publish?prefix=released/&release=v1 merged?prefix=released/"
    );
    let console: Vec<_> =
        console.split(' ').map(|page| (Writer, Port::Api, format!("/console/{page}"))).collect();
    let ops = ["/metrics", "/readyz", "/livez"].map(|route| (Anonymous, Port::Ops, route.to_owned()));
    console.into_iter().chain(ops).map(|(role, port, target)| {
        let request = HttpRequest {
            port,
            method: Method::GET,
            target: target.clone(),
            headers: Vec::new(),
            bodies: Vec::new(),
        };
        Expensive { name: target, role: Some(role), request: Request::Http(request) }
    })
}
