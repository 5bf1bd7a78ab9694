//! Random pipelined requests of several sessions get the same responses and events from Holdfast and from ZooKeeper.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Zookeeper, soak};
use holdfast_types::Random;
use holdfast_zookeeper_wire::{Acl, Client, Code, Event, Identity, Op, Request, Response, Stat, flags};

use super::{connect, pipeline, start};

const SESSIONS: usize = 3;
const TURNS: usize = 60;

fn pick<T: Clone>(random: &mut Random, items: &[T]) -> T {
    items[random.index(items.len())].clone()
}

fn path(random: &mut Random, root: &str) -> String {
    let usual = ["/a", "/a", "/b", "/a/a", "/a/é", "/b/a", "/a/a/a", "/a/0000000000", "/a/"];
    let odd = ["//a", "/.", "/a/..", "/\u{1}", "/\u{9f}", "/\u{e000}", "/\u{fff0}", "/😀", "/.a b", "/x/y"];
    match random.below(100) {
        0 => pick(random, &["a", "a/b"]).to_owned(),
        1..6 => [root, pick(random, &odd)].concat(),
        _ => [root, pick(random, &usual)].concat(),
    }
}

fn acl(random: &mut Random) -> Vec<Acl> {
    let ids = [
        ("world", "anyone"),
        ("world", "anyone"),
        ("auth", ""),
        ("auth", "x"),
        ("digest", "u:p"),
        ("digest", "u:"),
        ("world", "x"),
        ("no", "x"),
    ];
    let entry = |random: &mut Random| {
        let (scheme, id) = pick(random, &ids);
        Acl {
            permissions: pick(random, &[31, 31, 30, 29, 27, 23, 15, 1]),
            identity: Identity::new(scheme, id),
        }
    };
    if random.percent(65) {
        Acl::world(Acl::ALL)
    } else {
        (0..random.below(4)).map(|_| entry(random)).collect()
    }
}

fn request(random: &mut Random, root: &str, ops: &[Op]) -> Request {
    let op = pick(random, ops);
    let mut it =
        Request { acl: acl(random), watch: random.percent(60), ..Request::new(op, path(random, root)) };
    it.data = pick(random, &[None, Some(""), Some("data"), Some("other data")]).map(Into::into);
    it.version = pick(random, &[-1, -1, -1, -1, 0, 0, 1]);
    let mut parts = |ops| (0..random.below(5)).map(|_| request(random, root, ops)).collect();
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others are complete")]
    match op {
        Op::Multi => {
            it.parts = parts(
                &[
                    Op::Create,
                    Op::Create2,
                    Op::CreateContainer,
                    Op::CreateTtl,
                    Op::Delete,
                    Op::Delete,
                    Op::SetData,
                    Op::Check,
                ][..],
            )
        }
        Op::MultiRead => it.parts = parts(&[Op::GetData, Op::GetChildren]),
        Op::Create | Op::Create2 => it.mode = pick(random, &[0, 0, 0, 0, 1, 1, 2, 3, 4]),
        Op::CreateContainer => it.mode = flags::CONTAINER,
        Op::CreateTtl => {
            it.mode = pick(random, &[flags::TTL, flags::TTL, flags::SEQUENTIAL_TTL]);
            it.ttl_ms = pick(random, &[86_400_000, 86_400_000, 86_400_000, 0, 1 << 40]);
        }
        Op::AddWatch => {
            it.mode = pick(random, &[0, 1]);
            it.path = [root, pick(random, &["", "/a", "/b", "/a/a"])].concat();
        }
        Op::CheckWatches | Op::RemoveWatches => it.mode = pick(random, &[1, 2, 3, 4, 5]),
        Op::SetWatches | Op::SetWatches2 => {
            for list in [
                &mut it.data_watches,
                &mut it.exist_watches,
                &mut it.child_watches,
                &mut it.persistent_watches,
                &mut it.recursive_watches,
            ] {
                // In an event for this invalid path, ZooKeeper sends invalid UTF-8.
                list.extend(
                    (0..random.below(3)).map(|_| path(random, root)).filter(|path| !path.contains('😀')),
                );
            }
        }
        _ => {}
    }
    it
}

#[rustfmt::skip]
const OPS: [Op; 24] = [
    Op::Create, Op::Create, Op::Create2, Op::CreateContainer, Op::CreateTtl, Op::Delete, Op::Delete, Op::SetData, Op::SetAcl,
    Op::Multi, Op::Multi, Op::Multi, Op::Exists, Op::GetData, Op::GetAcl, Op::GetChildren, Op::GetChildren2, Op::MultiRead,
    Op::GetEphemerals, Op::GetAllChildrenNumber, Op::AddWatch, Op::CheckWatches, Op::RemoveWatches, Op::WhoAmI,
];

/// A request, the events that came before its response, and that response.
type Exchange = (Request, Vec<Event>, Response);

async fn exchange(client: &mut Client, requests: Vec<Request>, log: &mut Vec<Exchange>) -> Result<()> {
    // ZooKeeper checks writes against the old ACL until a new one is committed.
    for requests in requests.split_inclusive(|request| request.op == Op::SetAcl) {
        client.send(requests).await?;
        for request in requests {
            let response = client.receive().await?;
            log.push((Request { zxid: 0, ..request.clone() }, client.events.drain(..).collect(), response));
        }
    }
    Ok(())
}

/// Lets the sessions take turns, and returns what they saw, with ranks in place of zxids and session ids.
async fn run(servers: &[SocketAddr], seed: u64) -> Result<Vec<Exchange>> {
    let random = &mut Random::new(seed);
    let root = &format!("/{seed}");
    let mut log = Vec::new();
    let mut clients: [Option<Client>; SESSIONS] = Default::default();
    let close = || Request::new(Op::CloseSession, "");
    pipeline(&mut connect(servers[0]).await?, &[Request::create(root, "", 0), close()]).await?;
    for _ in 0..TURNS {
        let slot = &mut clients[random.index(SESSIONS)];
        let server = servers[random.index(3) % servers.len()];
        let mut client = match slot.take() {
            None => connect(server).await?,
            Some(Client { resume, .. }) if random.percent(15) => {
                let restore = Request {
                    zxid: resume.last_zxid,
                    ..request(random, root, &[Op::SetWatches, Op::SetWatches2])
                };
                let mut client = Client::connect(server, resume).await?;
                exchange(&mut client, vec![restore], &mut log).await.map(|()| client)?
            }
            Some(client) => client,
        };
        exchange(&mut client, vec![Request::new(Op::Sync, root)], &mut log).await?;
        if random.percent(30) {
            // ZooKeeper lets it overtake other requests.
            exchange(&mut client, vec![Request::digest(pick(random, &["ann:1", "bob:2:3"]))], &mut log)
                .await?;
        }
        exchange(&mut client, (0..random.below(16)).map(|_| request(random, root, &OPS)).collect(), &mut log)
            .await?;
        if random.percent(7) {
            // ZooKeeper deletes a session's znodes in no particular order, which decides how often a watch fires between them.
            let mut owned = client.run(Request::new(Op::GetEphemerals, "/")).await?.names;
            owned.sort();
            let deletes: Vec<_> = owned.iter().skip(1).map(|path| Request::new(Op::Delete, path)).collect();
            if pipeline(&mut client, &deletes).await?.iter().all(|response| response.error == Code::OK) {
                exchange(&mut client, vec![close()], &mut log).await?;
                continue;
            }
        }
        *slot = Some(client);
    }
    for mut client in clients.into_iter().flatten() {
        client.run(close()).await?;
    }
    let mut seen = BTreeSet::from([-1, 0]);
    normalize(&mut log, &mut |zxid| seen.extend([*zxid]));
    let ranks: BTreeMap<_, _> = seen.into_iter().zip(-1..).collect();
    normalize(&mut log, &mut |zxid| *zxid = ranks[zxid]);
    Ok(log)
}

/// Removes the documented differences, and visits every zxid.
fn normalize(log: &mut [Exchange], visit: &mut impl FnMut(&mut i64)) {
    let mut owners = BTreeMap::from([(0, 0)]);
    for (_, events, response) in log {
        events.iter_mut().for_each(|event| visit(&mut event.zxid));
        let mut parts = std::mem::take(&mut response.parts);
        for Response { stat, names, identities, acl, .. } in parts.iter_mut().chain([&mut *response]) {
            let next = i64::try_from(owners.len()).unwrap_or(0);
            let ephemeral_owner = *owners.entry(stat.ephemeral_owner).or_insert(next);
            *stat = Stat { ctime: stat.ctime.signum(), mtime: stat.mtime.signum(), ephemeral_owner, ..*stat };
            [&mut stat.czxid, &mut stat.mzxid, &mut stat.pzxid].into_iter().for_each(&mut *visit);
            names.sort();
            // ZooKeeper keeps a connection's identities in a hash set.
            acl.sort_by_key(|entry| (entry.identity.id.clone(), entry.permissions));
            identities.retain(|identity| identity.scheme != "ip");
            identities.sort_by_key(|identity| identity.id.clone());
        }
        response.parts = parts;
    }
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn responses_and_events_are_those_of_zookeeper() -> Result<()> {
    let ((_cluster, servers), zookeeper) = tokio::try_join!(start(3), Zookeeper::start(1, false))?;
    for path in ["/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"] {
        let mut requests = [Op::GetData, Op::GetAcl, Op::GetAllChildrenNumber, Op::Delete]
            .map(|op| Request::new(op, path))
            .to_vec();
        requests.push(Request::create(path, "", 0));
        let ask = async |server| pipeline(&mut connect(server).await?, &requests).await;
        assert_eq!(ask(servers[0]).await?, ask(zookeeper.addresses[0]).await?, "{path}");
    }
    let first = soak::seed(1)?;
    let mut results = BTreeSet::new();
    let mut events = 0;
    for seed in first..first + soak::amount(8, 400) {
        let (ours, theirs) = tokio::try_join!(run(&servers, seed), run(&zookeeper.addresses, seed))?;
        for (at, (ours, theirs)) in ours.iter().zip(&theirs).enumerate() {
            ensure!(
                ours == theirs,
                "seed {seed}, request {at}: {:?}\nHoldfast:  {:?}\nZooKeeper: {:?}",
                ours.0,
                (&ours.1, &ours.2),
                (&theirs.1, &theirs.2)
            );
            results.insert((ours.0.op, ours.2.error()));
            events += ours.1.len();
        }
    }
    ensure!(results.len() >= 70 && events >= 200, "too little happened: {events} events, {results:?}");
    Ok(())
}
