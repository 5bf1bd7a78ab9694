//! ZooKeeper sessions that move between nodes. Their reads, writes and events are checked against the model's keys.

use std::io::{self, ErrorKind};
use std::time::Duration;

use holdfast_api::access::{Binding, Token};
use holdfast_zookeeper_wire::{Client, Code, ConnectRequest, Op, Request, flags};
use rand::{random_bool, random_range};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};

use super::{Actor, request, unique_id};
use crate::coverage::Goal;
use crate::model::model;
use crate::os::{self, ms, secs};
use crate::settings::{Feature, pick};

const PATHS: [&str; 3] = ["/n1", "/n2", "/n3"];
const SECRET: &str = "the-password-of-the-simulated-tree";

/// Each write of it sets the time of issue, which a session records when it next presents the token.
fn token_record() -> Token {
    request(json!({ "name": "tree", "sha256": hex::encode(Sha256::digest(SECRET)) }))
}

/// Binds the clients' certificate and token, and imports a first znode.
pub(super) async fn prepare(Actor { client, cluster, .. }: &Actor) {
    let attempt = async || {
        if cluster.settings.has(Feature::Tenants) {
            let binding = json!({ "name": "tree", "role": "user", "subjects": ["cn:tree", "token:tree"], "namespace": "zookeeper" });
            client.put_record::<Binding>(&request(binding)).await?;
            client.put_record::<Token>(&token_record()).await?;
        }
        let import = client.import_znodes("zookeeper", &request(json!({}))).await?.value.import;
        let step = json!({ "import": import, "last": true, "znodes": [{ "path": PATHS[0], "acl": ["31:world:anyone"] }] });
        client.import_znodes("zookeeper", &request(step)).await
    };
    let began = os::now();
    while let Err(error) = attempt().await {
        check!("capacity", os::now() < began + secs(30), "a healthy cluster has no tree: {error}");
        sleep(ms(200)).await;
    }
}

/// A session's knowledge, which outlasts its connections.
#[derive(Default)]
struct Known {
    /// The writes without a response.
    unsettled: Vec<String>,
    /// The watched path, and the zxid of the read that found it.
    watch: Option<(&'static str, i64)>,
}

pub(super) async fn use_session(actor: &Actor) {
    let mut resume = ConnectRequest::new(pick(&[4_000, 20_000]));
    let mut known = Known::default();
    let has_token = actor.cluster.settings.has(Feature::Tenants) && random_bool(0.6);
    for _ in 0..random_range(1..8) {
        if has_token && random_bool(0.5) {
            // The token stays valid whether or not this is applied.
            drop(timeout(ms(500), actor.client.put_record::<Token>(&token_record())).await);
        }
        let connecting = async {
            let server = actor.cluster.zookeeper(actor.random_host(), has_token);
            let stream = server.connect().await.map_err(io::Error::other)?;
            let sent = os::now();
            let mut client = Client::handshake(stream.into_inner(), resume.clone()).await?;
            if resume.session.id != 0 {
                promise(actor, &resume, sent);
            }
            if has_token {
                let code = client.call(Request::digest(format!("user:{SECRET}"))).await?.error;
                check!("protocol", code == Code::OK, "a valid token got {code:?}");
                // A node that has not applied the token yet takes it for another password.
                client.run(Request::new(Op::Exists, "/")).await?;
                client.resume.last_zxid = resume.last_zxid;
            }
            io::Result::Ok(client)
        };
        match timeout(secs(3), connecting).await {
            Ok(Ok(mut client)) => {
                // A write of unknown fate has happened before the resumption, or never does.
                for id in known.unsettled.drain(..).filter(|id| !model().has_effect(id)) {
                    model().refuse(&id, "its session has moved");
                }
                let result = timeout(ms(random_range(1..10_000)), work(actor, &mut client, &mut known)).await;
                let is_wrong = matches!(&result, Ok(Err(error)) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::Other));
                check!("protocol", !is_wrong, "a ZooKeeper request failed: {result:?}");
                known.watch = known.watch.filter(|_| client.events.is_empty());
                resume = client.resume;
            }
            Ok(Err(error)) if error.kind() == ErrorKind::NotFound => return,
            Ok(Err(_)) | Err(_) => actor.pause().await,
        }
    }
}

/// Records that a client relies on its session because of the response to what it `sent` then.
fn promise(actor: &Actor, ConnectRequest { session, .. }: &ConnectRequest, sent: Duration) {
    actor.promise(&format!("c-zk-{:x}", session.id), sent, ms(session.timeout_ms as u64 * 2 / 3));
}

async fn work(
    actor: &Actor,
    client: &mut Client<impl AsyncRead + AsyncWrite + Unpin>,
    known: &mut Known,
) -> io::Result<()> {
    let data_watches = known.watch.iter().map(|(path, _)| (*path).to_owned()).collect();
    let mut requests =
        vec![Request { zxid: client.resume.last_zxid, data_watches, ..Request::new(Op::SetWatches, "") }];
    loop {
        let path = known.watch.map_or_else(|| pick(&PATHS), |(path, _)| path);
        requests.extend((0..random_range(0..3)).map(|_| write(actor, known)));
        requests.extend(random_bool(0.3).then(|| Request::new(Op::Sync, "/")));
        requests.push(Request::watching(Op::GetData, path));
        let sent = os::now();
        let committed = model().revision;
        client.send(&requests).await?;
        for request in requests.drain(..) {
            let before = client.resume.last_zxid;
            let response = client.receive().await?;
            let zxid = client.resume.last_zxid;
            promise(actor, &client.resume, sent);
            check!(
                "revisions",
                before <= zxid && (request.op != Op::Sync || committed <= zxid as u64),
                "zxid {zxid} is stale"
            );
            if let Some((path, since)) = known.watch {
                let changes = model().keys.changes(&format!("zookeeper:{path}"), since as u64, zxid as u64);
                check!(
                    "watch",
                    client.events.len() == changes.len().min(1),
                    "{path} has {changes:?}, and the events are {:?}",
                    client.events
                );
                Goal::ZnodeWatchFired.reach_if(!changes.is_empty());
                known.watch = known.watch.filter(|_| client.events.pop_front().is_none());
            }
            if request.op == Op::GetData {
                let stored =
                    model().keys.get(&format!("zookeeper:{path}"), zxid as u64).map(|(_, value)| value);
                let found = (response.error == Code::OK).then(|| response.data.unwrap_or_default());
                check!("reads", found == stored, "{path} at zxid {zxid} is {stored:?}, not {found:?}");
                known.watch = found.map(|_| (path, zxid));
            } else if request.data.is_some() {
                match (known.unsettled.remove(0), response.error) {
                    (id, Code::OK) => model().acknowledge(&id, zxid as u64),
                    (id, Code(code)) => model().refuse(&id, code),
                }
            }
        }
        actor.pause().await;
    }
}

fn write(actor: &Actor, known: &mut Known) -> Request {
    let path = pick(&PATHS);
    let (id, value) = actor.new_value();
    let container = unique_id("/container");
    let request = match random_range(0..11) {
        0..4 => Request::set(path, value),
        4..7 => Request::create(path, value, pick(&[0, flags::EPHEMERAL])),
        7..9 => Request::new(Op::Delete, path),
        9 => Request::multi([
            Request::create(&container, "", flags::CONTAINER),
            Request { ttl_ms: 500, ..Request::create(container + "/", "", flags::SEQUENTIAL_TTL) },
        ]),
        _ => Request::multi([
            Request::create(&container, "", flags::CONTAINER),
            Request::create(container + "/", "", flags::EPHEMERAL | flags::SEQUENTIAL),
        ]),
    };
    known.unsettled.extend(request.data.is_some().then_some(id));
    request
}
