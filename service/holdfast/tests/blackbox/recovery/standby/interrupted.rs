//! The command, the primary or the standby is killed at each step of a switch. A step is a message between two of them.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::client::ClientError;
use holdfast_api::header;
use holdfast_tests::harness::{Cluster, Polled, Shell, poll};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{start, wait_caught_up};
use crate::recovery::{NAMESPACE, TIMEOUT, check_value, client, impatient, put, rejected, run};

/// A switch has at least these messages: the command's request, and a request and a response each for the standby's position,
/// the rehearsal and the handover.
const STEPS_MIN: usize = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    Command,
    Primary,
    Standby,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gate {
    Open,
    /// So many more messages pass.
    Closing(usize),
    Closed,
}

/// Relays to a node through the gate, and returns the URL for that.
async fn gated(node: &Cluster, gate: &watch::Sender<Gate>, tasks: &mut JoinSet<()>) -> Result<String> {
    let target: SocketAddr = node.nodes()[0].addresses().api;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    let gate = gate.clone();
    tasks.spawn(async move {
        let mut copies = JoinSet::new();
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(target).await else { continue };
            let (from_near, to_near) = near.into_split();
            let (from_far, to_far) = far.into_split();
            copies.spawn(copy(from_near, to_far, gate.clone()));
            copies.spawn(copy(from_far, to_near, gate.clone()));
        }
    });
    Ok(url)
}

async fn copy(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, gate: watch::Sender<Gate>) -> Result<()> {
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = from.read(&mut buffer).await? {
        gate.send_modify(|gate| {
            if let Gate::Closing(passing) = *gate {
                *gate = passing.checked_sub(1).map_or(Gate::Closed, Gate::Closing);
            }
        });
        gate.subscribe().wait_for(|gate| *gate != Gate::Closed).await?;
        to.write_all(&buffer[..length]).await?;
    }
    Ok(())
}

/// A read that a cluster has confirmed, and that only an active one serves.
#[derive(Debug)]
struct Served {
    began: Instant,
    ended: Instant,
    cluster: String,
}

/// Reads from a node until `done`.
async fn observe(http: reqwest::Client, node: String, done: watch::Receiver<bool>) -> Vec<Served> {
    let url = node + &holdfast_api::path::config_key(NAMESPACE, "kept");
    let mut served = Vec::new();
    let mut pace = tokio::time::interval(Duration::from_millis(10));
    while !*done.borrow() {
        pace.tick().await;
        let began = Instant::now();
        let Ok(response) = http.get(&url).send().await.and_then(reqwest::Response::error_for_status) else {
            continue;
        };
        let cluster = String::from_utf8_lossy(response.headers()[header::CLUSTER_ID].as_bytes()).into_owned();
        served.push(Served { began, ended: Instant::now(), cluster });
    }
    served
}

/// Kills the victim after `step` messages, and repeats the command. Returns false if the switch had fewer messages.
async fn interrupt(victim: Victim, step: usize) -> Result<bool> {
    let gate = watch::Sender::new(Gate::Open);
    let mut relays = JoinSet::new();
    let mut primary = Cluster::start(1).await?;
    let old = client(&primary)?;
    put(&old, "kept", "yes").await?;
    let held = old.lock(NAMESPACE, "job").ttl(10 * TIMEOUT).acquire().await?;
    let mut standby = start(&[gated(&primary, &gate, &mut relays).await?], &[]).await?;
    let new = client(&standby)?;
    wait_caught_up(&new).await?;
    let done = watch::Sender::new(false);
    let observers = [&primary, &standby]
        .map(|node| tokio::spawn(observe(node.http().clone(), node.nodes()[0].api_url(), done.subscribe())));

    let shell = Shell::without_endpoint()?;
    let switchover = ["standby", "switchover", &gated(&standby, &gate, &mut relays).await?];
    gate.send_replace(Gate::Closing(step));
    let mut command = tokio::process::Command::from(shell.command(&switchover));
    let mut command = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    let mut closing = gate.subscribe();
    let was_reached = tokio::select! {
        closed = closing.wait_for(|gate| *gate == Gate::Closed) => closed.is_ok(),
        ended = command.wait() => {
            ensure!(ended?.success(), "the switch has failed without a fault");
            false
        }
    };
    let killed = match victim {
        Victim::Command => None,
        Victim::Primary => Some(&mut primary),
        Victim::Standby => Some(&mut standby),
    };
    if let Some(node) = killed {
        node.node_mut(0).kill()?;
        gate.send_replace(Gate::Open);
        node.node_mut(0).start()?;
    } else if was_reached {
        command.kill().await?;
    }
    gate.send_replace(Gate::Open);
    tokio::time::timeout(TIMEOUT, command.wait()).await??;

    let repeated = poll("the repeated command", TIMEOUT, async || match run(&shell, &switchover).await {
        Ok(_) => Polled::Ready(()),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    });
    repeated.await.map_err(|error| standby.explain(error))?;
    check_value(&new, "kept", "yes").await?;
    new.keepalive(held.session()).await?;
    primary.wait_leader().await?;
    // The deadline can cut off the last retry, which then has no response to check.
    let write = poll("a response of the old primary", TIMEOUT, async || {
        match put(&impatient(&old), "kept", "no").await {
            Err(error @ ClientError::OutcomeUnknown { .. }) => Polled::NotYet(error.to_string()),
            responded => Polled::Ready(responded),
        }
    });
    rejected(write.await?, "cluster-retired")?;

    done.send_replace(true);
    let [at_old, at_new] = observers;
    let at_old = at_old.await?;
    let at_new = at_new.await?;
    let first = at_new.first().context("the successor has served no read")?;
    ensure!(at_new.iter().all(|served| served.cluster == first.cluster), "two successors: {at_new:?}");
    let late = at_old.iter().find(|served| first.ended < served.began);
    ensure!(late.is_none(), "the primary has served {late:?} after {first:?}");
    Ok(was_reached)
}

async fn interrupt_every_step(victim: Victim) -> Result<()> {
    let mut step = 0;
    while interrupt(victim, step).await.with_context(|| format!("step {step}"))? {
        step += 1;
    }
    ensure!(STEPS_MIN <= step, "the switch had only {step} steps");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_command_can_be_killed_at_every_step() -> Result<()> {
    interrupt_every_step(Victim::Command).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_primary_can_be_killed_at_every_step() -> Result<()> {
    interrupt_every_step(Victim::Primary).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_standby_can_be_killed_at_every_step() -> Result<()> {
    interrupt_every_step(Victim::Standby).await
}
