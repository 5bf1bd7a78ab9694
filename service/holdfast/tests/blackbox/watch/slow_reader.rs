//! A reader that does not keep up catches up on the same stream, and does not slow down writers.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::soak::is_too_slow;
use holdfast_tests::harness::{SentEvent, soak};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use crate::watch::fixture::{EVENT_TIMEOUT, WatchFixture, id_of};

const WATCH: &str = "/v1/namespaces/default/watch";
/// The key of the change after which the reader stops.
const LAST_KEY: &str = "the-last-key";
/// Bytes of one value.
const VALUE_BYTES: usize = 64 << 10;
/// Writes with and without the slow reader: together far more than the sockets and the queue hold.
const WRITES: usize = 200;
/// Bytes per read while the reader is slow.
const SLOW_READ_BYTES: usize = 4 << 10;
/// The pause before each read.
const SLOW_READ_PAUSE: Duration = Duration::from_millis(250);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_slow_reader_catches_up_and_does_not_slow_writers() -> Result<()> {
    let nodes = WatchFixture::start(1, &[]).await?;
    let (_, without) = write(&nodes).await?;
    let address = nodes.cluster.nodes()[0].addresses().api;
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let (stream, start) = connect(address).await?;
    let reader = tokio::spawn(read_slowly(stream, start, stopped));
    let (mut written, with) = write(&nodes).await?;
    written.push(nodes.put(LAST_KEY, "1").await?);
    // A reader that has failed reports why below.
    let _ = stop.send(());
    let events = events(&reader.await??)?;
    let changes = events.iter().filter(|event| event.kind == "change");
    let seen = changes.map(|event| Ok(id_of(event)?.revision)).collect::<Result<Vec<_>>>()?;
    ensure!(seen == written, "it received {seen:?} of {written:?}");

    // Not through `println!`, which the test runner captures.
    writeln!(
        std::io::stdout(),
        "slow reader: {WRITES} writes of {VALUE_BYTES} bytes took {} µs in the median without it and {} µs with it, {} µs and \
         {} µs at worst",
        without.median.as_micros(),
        with.median.as_micros(),
        without.worst.as_micros(),
        with.worst.as_micros(),
    )?;
    // A loose bound that only detects a real slowdown, because the machine may be busy.
    ensure!(
        !is_too_slow(with.median, 5 * without.median + Duration::from_millis(50)),
        "{with:?}, without {without:?}"
    );
    Ok(())
}

/// How long writes took.
#[derive(Debug)]
struct WriteLatency {
    median: Duration,
    worst: Duration,
}

/// Writes large values sequentially. Returns their revisions and latencies.
async fn write(nodes: &WatchFixture) -> Result<(Vec<u64>, WriteLatency)> {
    let mut revisions = Vec::new();
    let mut took = Vec::new();
    for number in 0..WRITES {
        let began = Instant::now();
        revisions.push(nodes.put(&format!("large/{}", number % 8), vec![b'x'; VALUE_BYTES]).await?);
        took.push(began.elapsed());
    }
    took.sort_unstable();
    Ok((revisions, WriteLatency { median: took[WRITES / 2], worst: took[WRITES - 1] }))
}

/// Opens a watch with a small receive buffer. Returns it with the bytes up to its first progress event.
async fn connect(address: SocketAddr) -> Result<(TcpStream, Vec<u8>)> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(16 << 10)?;
    let mut stream = socket.connect(address).await?;
    let request = format!("GET {WATCH} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut sent = Vec::new();
    while !String::from_utf8_lossy(&sent).contains("event: progress") {
        ensure!(
            tokio::time::timeout(EVENT_TIMEOUT, stream.read_buf(&mut sent)).await?? > 0,
            "the watch ended"
        );
    }
    Ok((stream, sent))
}

/// Reads slowly until it is signalled, then reads up to the last key at full speed. Returns all bytes received.
async fn read_slowly(
    mut stream: TcpStream,
    mut sent: Vec<u8>,
    mut hurry: tokio::sync::oneshot::Receiver<()>,
) -> Result<Vec<u8>> {
    let mut buffer = vec![0; SLOW_READ_BYTES];
    let mut is_slow = true;
    while is_slow {
        is_slow = hurry.try_recv().is_err();
        tokio::time::sleep(SLOW_READ_PAUSE).await;
        match stream.read(&mut buffer).await? {
            0 => return Ok(sent),
            bytes => sent.extend_from_slice(&buffer[..bytes]),
        }
    }
    // At full size, it stands still for longer than the reader of any other response may.
    tokio::time::sleep(Duration::from_secs(soak::amount(0, 15))).await;
    let is_complete = |sent: &[u8]| {
        let tail = String::from_utf8_lossy(&sent[sent.len().saturating_sub(1 << 10)..]);
        tail.contains(LAST_KEY) && tail.ends_with("\n\n\r\n")
    };
    // One deadline for all reads, because progress events never stop.
    let deadline = tokio::time::Instant::now() + EVENT_TIMEOUT * soak::amount(2, 6);
    while !is_complete(&sent) {
        ensure!(tokio::time::Instant::now() < deadline, "the last key did not arrive");
        ensure!(
            tokio::time::timeout(EVENT_TIMEOUT, stream.read_buf(&mut sent)).await?? > 0,
            "the watch ended"
        );
    }
    sent.extend_from_slice(b"0\r\n\r\n");
    Ok(sent)
}

/// Parses the events of a chunked response (RFC 9112 §7.1).
fn events(sent: &[u8]) -> Result<Vec<SentEvent>> {
    let head = sent.windows(4).position(|bytes| bytes == b"\r\n\r\n").context("no head")?;
    let mut rest = &sent[head + 4..];
    let mut text = Vec::new();
    loop {
        let line = rest.windows(2).position(|bytes| bytes == b"\r\n").context("no length of a chunk")?;
        let length = usize::from_str_radix(std::str::from_utf8(&rest[..line])?, 16)?;
        if length == 0 {
            break;
        }
        let begin = line + 2;
        text.extend_from_slice(rest.get(begin..begin + length).context("a chunk is cut off")?);
        rest = &rest[begin + length + 2..];
    }
    let text = String::from_utf8(text)?;
    let events = text.split("\n\n").filter(|lines| !lines.is_empty());
    let events = events.map(|lines| SentEvent::of_lines(lines).map(Option::into_iter));
    Ok(events.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
}

#[test]
fn events_are_parsed_across_chunks() -> Result<()> {
    let sent = b"HTTP/1.1 200 OK\r\n\r\n7\r\nretry: \r\n3\r\n1\n\n\r\n1b\r\nevent: progress\ndata: {\"a\"\r\n6\r\n:1}\n\n\n\r\n0\r\n\r\n";
    let found = events(sent).err();
    ensure!(found.is_some(), "a chunk of the wrong length is accepted");
    let sent = b"HTTP/1.1 200 OK\r\n\r\n7\r\nretry: \r\n3\r\n1\n\n\r\n1a\r\nevent: progress\ndata: {\"a\"\r\n5\r\n:1}\n\n\r\n0\r\n\r\n";
    let found = events(sent)?;
    ensure!(found.len() == 1 && found[0].parse::<Value>()?["a"] == 1, "{found:?}");
    Ok(())
}
