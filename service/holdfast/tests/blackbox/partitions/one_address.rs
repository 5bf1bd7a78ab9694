//! All clients share one address, which keeps sending connections to a node that has failed.
//!
//! ```text
//!   holders, waiters, watchers ─▶ load balancer ─▶ three nodes, one of them cut off, frozen or removed
//! ```
//!
//! One session, the gate, owns everything that the waiters and watchers wait for. It ends right after the
//! fault, through a healthy node.

use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::claims::{ClaimRequest, ClaimView};
use holdfast_api::client::{Client, Watch, WatchItem, Watched, WriteOptions};
use holdfast_api::lock_sets::LockSetView;
use holdfast_api::query::{EventsQuery, ReadQuery, WatchQuery};
use holdfast_api::sessions::SessionRequest;
use holdfast_tests::harness::{Binary, Cluster, Network, NodeOptions, Polled, Relay, Shell, poll, soak};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

const NAMESPACE: &str = "default";
const HOLDERS: usize = 12;
/// Waiters and watchers of each kind.
const CLIENTS_PER_KIND: usize = 3;
/// The time from the fault within which every waiter and watcher must continue.
const CONTINUE_WITHIN: Duration = Duration::from_secs(5);
/// With a TTL of 10 s, `lock run` stops its command 6.06 s after it sent the last successful keepalive.
const HOLDER_STOPS_AFTER: Duration = Duration::from_millis(6_200);
/// Timeout of every step that is not measured.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
enum NodeFault {
    Cut,
    Freeze,
    Remove,
}

#[derive(Debug, Clone, Copy)]
enum VictimRole {
    Leader,
    Follower,
}

/// The tasks of waiters and watchers. Each returns its kind when it has continued.
type ClientTasks = JoinSet<Result<&'static str>>;

#[test]
#[ignore = "the long form of partitions::holder: make soak"]
fn no_client_behind_one_address_is_held_up_by_one_failed_node() -> Result<()> {
    let short = vec![
        (NodeFault::Freeze, VictimRole::Leader),
        (NodeFault::Cut, VictimRole::Leader),
        (NodeFault::Remove, VictimRole::Follower),
    ];
    let all = [NodeFault::Cut, NodeFault::Freeze, NodeFault::Remove]
        .into_iter()
        .flat_map(|fault| [VictimRole::Leader, VictimRole::Follower].map(|victim| vec![(fault, victim)]));
    // Each list of cases gets a new cluster.
    for (run, cases) in (0..).zip(soak::amount(vec![short], all.collect())) {
        Network::new(3)?.run(async move |network: Network| -> Result<()> {
            let mut cluster =
                Cluster::start_in(&network, &Binary::locate()?, &NodeOptions::default()).await?;
            let result = survive(&network, &mut cluster, &cases, soak::seed(1)? + run).await;
            result.map_err(|error| cluster.explain(error))
        })?;
    }
    Ok(())
}

async fn survive(
    network: &Network,
    cluster: &mut Cluster,
    cases: &[(NodeFault, VictimRole)],
    seed: u64,
) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let nodes = cluster.nodes().iter().map(|node| node.addresses().api).collect();
    let _balancer = Relay::balance(listener, nodes, seed);
    let mut holders = Vec::new();
    for index in 0..HOLDERS {
        holders.push(lock_run(&address, &format!("held-{index}"))?);
    }
    for holder in &mut holders {
        timeout(SETTLE_TIMEOUT, command_runs(holder)).await.context("a holder does not start")??;
    }

    for (case, &(fault, victim)) in cases.iter().enumerate() {
        network.heal()?;
        cluster.wait_serving().await?;
        let leader = cluster.wait_leader().await?;
        let failing = match victim {
            VictimRole::Leader => leader,
            VictimRole::Follower => (leader + 1) % 3,
        };
        let healthy = Client::new([cluster.nodes()[(failing + 1) % 3].api_url()])?;
        let gate = format!("gate-{case}");
        let mut tasks = wait_at_gate(&healthy, &address, &gate).await?;
        watch_gate(&address, &gate, &mut tasks).await?;

        let began = Instant::now();
        match fault {
            NodeFault::Cut => network.cut(|from, to| (from == failing) != (to == failing))?,
            NodeFault::Freeze => cluster.node_mut(failing).pause()?,
            NodeFault::Remove => remove(&healthy, &cluster.status(failing).await?.this.id).await?,
        }
        healthy.delete_session(&gate).await?;
        let opened = began.elapsed();
        let mut slowest = "";
        while let Some(kind) = timeout(SETTLE_TIMEOUT, tasks.join_next()).await.context("a client hangs")? {
            slowest = kind??;
        }
        let took = began.elapsed();
        let figures = format!(
            "{fault:?} {victim:?}, seed {seed}: gate ended after {opened:.2?}, last client ({slowest}) after {took:.2?}"
        );
        // Not through `println!`, which the test runner captures.
        writeln!(std::io::stdout(), "one address: {figures}")?;
        ensure!(took <= CONTINUE_WITHIN, "{figures}");

        sleep_until(began + soak::amount(HOLDER_STOPS_AFTER, 2 * HOLDER_STOPS_AFTER)).await;
        for (index, holder) in holders.iter_mut().enumerate() {
            command_runs(holder).await.with_context(|| format!("{figures}: holder {index} lost its lock"))?;
        }
        if matches!(fault, NodeFault::Freeze) {
            cluster.node_mut(failing).resume()?;
        }
    }
    for holder in holders {
        finish(holder).await?;
    }
    Ok(())
}

/// Starts `lock run` with a command that echoes its input until that ends.
fn lock_run(address: &str, lock: &str) -> Result<Child> {
    let args = ["lock", "run", lock, "--ttl", "10s", "--wait", "60s", "--", "cat"];
    let mut command = Command::from(Shell::at(&[address.to_owned()])?.command(&args));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Ok(command.kill_on_drop(true).spawn()?)
}

/// Waits until the command has echoed a byte.
async fn command_runs(run: &mut Child) -> Result<()> {
    run.stdin.as_mut().context("no input")?.write_all(b"\n").await?;
    run.stdout.as_mut().context("no output")?.read_u8().await?;
    Ok(())
}

/// Lets the command end, and checks that the lock was held until then.
async fn finish(run: Child) -> Result<()> {
    let output = timeout(SETTLE_TIMEOUT, run.wait_with_output()).await.context("lock run does not end")??;
    ensure!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Creates the gate with its locks, and returns once a waiter is queued for each.
async fn wait_at_gate(direct: &Client, address: &str, gate: &str) -> Result<ClientTasks> {
    direct.put_session(gate, &SessionRequest { ttl_ms: Some(600_000), ..SessionRequest::default() }).await?;
    let hold = ClaimRequest { session: Some(gate.to_owned()), ..ClaimRequest::default() };
    let mut tasks = ClientTasks::new();
    let mut locks = Vec::new();
    let mut elections = Vec::new();
    for index in 0..CLIENTS_PER_KIND {
        let [run, guard, set, election] =
            ["run", "guard", "set", "election"].map(|kind| format!("{gate}-{kind}-{index}"));
        for lock in [&run, &guard, &set] {
            direct.put_claim(NAMESPACE, lock, gate, &hold).await?;
            locks.push(lock.clone());
        }
        direct.put_candidate(NAMESPACE, &election, gate, &hold).await?;
        elections.push(election.clone());

        let mut child = lock_run(address, &run)?;
        tasks.spawn(async move { command_runs(&mut child).await.map(|()| "lock run") });
        let request = Client::new([address])?.lock(NAMESPACE, guard).wait(SETTLE_TIMEOUT);
        tasks.spawn(async move { Ok(request.acquire().await.map(|_| "lock guard")?) });
        let client = Client::new([address])?;
        tasks.spawn(async move {
            let wait = ClaimRequest { ttl_ms: Some(10_000), wait_ms: 60_000, ..ClaimRequest::default() };
            let view = client.post_candidate(NAMESPACE, &election, &wait).await?.value;
            ensure!(matches!(view, ClaimView::Held(_)), "{view:?}");
            Ok("candidate")
        });
        let client = Client::new([address])?;
        tasks.spawn(async move {
            let session = client.session(Duration::from_secs(10)).start().await?;
            let wait = json!({ "session": session.id(), "locks": [{ "name": set }], "wait_ms": 60_000 });
            let view = client.put_lock_set(NAMESPACE, &set, &serde_json::from_value(wait)?).await?.value;
            ensure!(matches!(view, LockSetView::Held(_)), "{view:?}");
            Ok("lock set")
        });
    }
    let read = ReadQuery::default();
    let queued = poll("all waiters to be queued", SETTLE_TIMEOUT, async || {
        for lock in &locks {
            if !direct.get_lock(NAMESPACE, lock, &read).await.is_ok_and(|lock| !lock.value.queue.is_empty()) {
                return Polled::NotYet(format!("no waiter for {lock}"));
            }
        }
        for name in &elections {
            let election = direct.get_election(NAMESPACE, name, &read).await;
            if !election.is_ok_and(|election| !election.value.queue.is_empty()) {
                return Polled::NotYet(format!("no candidate for {name}"));
            }
        }
        Polled::Ready(())
    });
    queued.await?;
    Ok(tasks)
}

/// Opens watches of every kind whose next change is the end of the gate.
async fn watch_gate(address: &str, gate: &str, tasks: &mut ClientTasks) -> Result<()> {
    let client = || Client::new([address]);
    let ephemeral = WriteOptions { session: Some(gate.to_owned()), ..WriteOptions::default() };
    client()?.put_config(NAMESPACE, gate, "closed", "text/plain", &ephemeral).await?;
    let lock = format!("{gate}-guard-0");
    let election = format!("{gate}-election-0");
    let from_now = EventsQuery::default();
    for _ in 0..CLIENTS_PER_KIND {
        follow(tasks, "config watch", client()?.watch_config(NAMESPACE, &WatchQuery::default())).await?;
        follow(tasks, "lock watch", client()?.watch_lock(NAMESPACE, &lock, &from_now)).await?;
        follow(tasks, "election watch", client()?.watch_election(NAMESPACE, &election, &from_now)).await?;
        follow(tasks, "session watch", client()?.watch_session(gate, &from_now)).await?;
    }
    Ok(())
}

async fn follow<C: Watched + 'static>(
    tasks: &mut ClientTasks,
    kind: &'static str,
    mut watch: Watch<C>,
) -> Result<()> {
    ensure!(matches!(watch.next().await?, WatchItem::Progress(_)), "a {kind} starts with its position");
    tasks.spawn(async move {
        while !matches!(watch.next().await?, WatchItem::Change(_)) {}
        Ok(kind)
    });
    Ok(())
}

async fn remove(client: &Client, id: &str) -> Result<()> {
    let id = id.parse()?;
    let step = async || -> Result<bool> {
        let view = client.cluster().await?.value;
        let is_member = view.members.iter().any(|member| member.id == id);
        if is_member {
            client.remove_member(id, &view.membership_log_id.context("no membership")?).await?;
        }
        Ok(is_member)
    };
    poll("the member to be removed", SETTLE_TIMEOUT, async || match step().await {
        Ok(false) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}
