//! Writes while hostile clients hold idle connections, send requests byte by byte, or send malformed HTTP.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::closed_loop::{Window, drive, measurement, sample_counters};
use crate::figures::{Figure, Measurement};
use crate::options::{BenchOptions, TargetNodes};
use crate::scenario::requests::{RequestMix, Requests};
use crate::scenario::{KEYS, load};
use crate::system::System;

/// The number of writing clients.
const WRITERS: usize = 64;
/// Connections that send nothing.
const IDLE: usize = 5_000;
/// Connections that send a byte now and then.
const SLOW: usize = 500;
const SLOW_PAUSE: Duration = Duration::from_millis(500);
/// Connections that repeatedly send malformed requests.
const MALFORMED: usize = 8;
const MALFORMED_PAUSE: Duration = Duration::from_millis(20);
/// The time in which the server must accept all connections.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

const SLOW_HEAD: &[u8] =
    b"PUT /v1/namespaces/default/config/slow HTTP/1.1\r\nHost: slow\r\nContent-Length: 1000000\r\n\r\n";
const MALFORMED_REQUESTS: [&[u8]; 5] = [
    b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
    b"GET / HTTP/9.9\r\n\r\n",
    b"PUT /v1/namespaces/default/config/x HTTP/1.1\r\nHost: a\r\nContent-Length: -1\r\n\r\n",
    b"GET \x00\x01\x02 HTTP/1.1\r\n\r\n",
    b"POST /v1/namespaces/default/txn HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
];

/// Measures the writes alone, and again beside the hostile clients.
pub(super) async fn measure(system: &System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    load(system, KEYS, 4).await?;
    let leader = system.address(system.leader().await?);
    let alone = writes(system, options, "put, 64 clients alone").await?;
    let others = tokio::time::timeout(OPEN_TIMEOUT, start_hostile_clients(leader))
        .await
        .context("open all connections")??;
    let mut beside = writes(system, options, "put, 64 clients beside hostile ones").await?;
    drop(others);
    if let (Some(before), Some(after)) = (alone.figure(Figure::P99Ms), beside.figure(Figure::P99Ms)) {
        beside.figures.push((Figure::P99Growth, after / before));
    }
    Ok(vec![alone, beside])
}

async fn writes(system: &System, options: &BenchOptions, case: &str) -> Result<Measurement> {
    let clients = system.clients(WRITERS, TargetNodes::Leader).await?;
    let window = Window::after(options.warmup(), options.measured());
    let work = Requests::new(RequestMix::Put, KEYS);
    let (stats, samples) = tokio::try_join!(drive(clients, window, work), sample_counters(system, window))?;
    Ok(measurement(case.to_owned(), system, window, stats, &samples))
}

/// Starts the hostile clients, which run until the result is dropped.
async fn start_hostile_clients(server: SocketAddr) -> Result<JoinSet<()>> {
    let mut others = JoinSet::new();
    for _ in 0..IDLE {
        let stream = TcpStream::connect(server).await?;
        others.spawn(stay_idle(server, stream));
    }
    for _ in 0..SLOW {
        others.spawn(send_slowly(server));
    }
    for number in 0..MALFORMED {
        others.spawn(send_malformed(server, number));
    }
    Ok(others)
}

/// Holds an idle connection, and reconnects when the server closes it.
async fn stay_idle(server: SocketAddr, mut stream: TcpStream) {
    loop {
        wait_closed(&mut stream).await;
        match TcpStream::connect(server).await {
            Ok(another) => stream = another,
            Err(_) => return,
        }
    }
}

async fn send_slowly(server: SocketAddr) {
    loop {
        let Ok(mut stream) = TcpStream::connect(server).await else { return };
        for byte in SLOW_HEAD {
            if stream.write_all(&[*byte]).await.is_err() {
                break;
            }
            tokio::time::sleep(SLOW_PAUSE).await;
        }
    }
}

async fn send_malformed(server: SocketAddr, mut number: usize) {
    loop {
        let Ok(mut stream) = TcpStream::connect(server).await else { return };
        // The server may close the connection at any point.
        let _ = stream.write_all(MALFORMED_REQUESTS[number % MALFORMED_REQUESTS.len()]).await;
        let _ = tokio::time::timeout(SLOW_PAUSE, wait_closed(&mut stream)).await;
        number += 1;
        tokio::time::sleep(MALFORMED_PAUSE).await;
    }
}

async fn wait_closed(stream: &mut TcpStream) {
    let mut buffer = [0; 512];
    while stream.read(&mut buffer).await.is_ok_and(|bytes| bytes != 0) {}
}
