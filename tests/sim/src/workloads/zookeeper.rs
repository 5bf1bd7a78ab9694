//! ZooKeeper sessions that move between nodes. Their reads, writes and events are checked against the model's keys.

use std::io::{self, ErrorKind};

use holdfast_zookeeper_wire::{Client, Code, ConnectRequest, Op, Request, flags};
use rand::{random_bool, random_range};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};

use super::{Actor, request, unique_id};
use crate::coverage::Goal;
use crate::model::model;
use crate::os::{self, ms, secs};
use crate::settings::pick;

const PATHS: [&str; 3] = ["/n1", "/n2", "/n3"];

/// Binds the clients' certificate, and imports a first znode.
pub(super) async fn prepare(Actor { client, cluster, .. }: &Actor) {
    let attempt = async || {
        if cluster.settings.has(crate::settings::Feature::Tenants) {
            let binding =
                json!({ "name": "tree", "role": "user", "subjects": ["cn:tree"], "namespace": "zookeeper" });
            client.put_record::<holdfast_api::access::Binding>(&request(binding)).await?;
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
    let (mut resume, mut known) = (ConnectRequest::new(pick(&[4_000, 20_000])), Known::default());
    for _ in 0..random_range(1..8) {
        let connecting = async {
            let stream =
                actor.cluster.zookeeper(actor.random_host()).connect().await.map_err(io::Error::other)?;
            Client::handshake(stream.into_inner(), resume.clone()).await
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
        let (sent, committed) = (os::now(), model().revision);
        client.send(&requests).await?;
        for request in requests.drain(..) {
            let (before, response) = (client.resume.last_zxid, client.receive().await?);
            let (session, zxid) = (&client.resume.session, client.resume.last_zxid);
            actor.promise(&format!("c-zk-{:x}", session.id), sent, ms(session.timeout_ms as u64 * 2 / 3));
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
    let (path, (id, value), container) = (pick(&PATHS), actor.new_value(), unique_id("/container"));
    let request = match random_range(0..10) {
        0..4 => Request::set(path, value),
        4..7 => Request::create(path, value, pick(&[0, flags::EPHEMERAL])),
        7..9 => Request::new(Op::Delete, path),
        _ => Request::multi([
            Request::create(&container, "", flags::CONTAINER),
            Request::create(container + "/", "", flags::EPHEMERAL | flags::SEQUENTIAL),
        ]),
    };
    known.unsettled.extend(request.data.is_some().then_some(id));
    request
}
