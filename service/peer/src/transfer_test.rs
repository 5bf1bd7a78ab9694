//! Tests of file transfers between two nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::frame::{FrameError, FrameType, FramedStream};
use crate::handshake::put_text;
use crate::limits::{CHUNK_BYTES, TRANSFER_FILES_MAX};
use crate::test_support::{ServiceCalls, TestNode, TestService, connect_raw, hello, id, pool, receive, send};
use crate::transfer::{
    self, InvalidFiles, ReceiveError, SendOptions, TransferManifest, decode_offsets, encode_file_end,
};
use crate::{Channel, FileSpec, HandshakeRejection, SourceFile, TransferError};

/// Frames for a raw sender, as types and payloads.
type Frames<'a> = &'a [(FrameType, &'a [u8])];

/// Files of every interesting size, with bytes that differ from chunk to chunk.
pub(super) fn sample() -> BTreeMap<String, Vec<u8>> {
    let sizes = [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES + 77];
    let content =
        |bytes| (0..bytes).map(|n| u8::try_from((n ^ (n >> 8) ^ (n >> 16)) % 256).unwrap()).collect();
    sizes.into_iter().enumerate().map(|(n, bytes)| (format!("00000{n}.sst"), content(bytes))).collect()
}

fn source(name: &str, path: PathBuf, content: &[u8]) -> SourceFile {
    let spec = FileSpec { name: name.to_owned(), bytes: content.len() as u64 };
    SourceFile { spec, path, crc: crc32c::crc32c(content) }
}

pub(super) fn on_disk(files: &BTreeMap<String, Vec<u8>>) -> (TempDir, Vec<SourceFile>) {
    let dir = TempDir::new().unwrap();
    let sources = files.iter().map(|(name, content)| {
        let path = dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        source(name, path, content)
    });
    let sources = sources.collect();
    (dir, sources)
}

async fn send_files(
    node: &TestNode,
    header: &'static str,
    sources: &[SourceFile],
) -> Result<Bytes, TransferError> {
    let (pool, _) = pool(id(1));
    let peer = pool.peer(id(2), &node.address.to_string());
    let sent = peer.send_files(&header.into(), sources, &CancellationToken::new(), &|| {}).await;
    pool.close().await;
    sent
}

/// Returns options without a rate limit or a progress callback.
fn options(idle_max: Duration) -> SendOptions<'static> {
    static IGNORE: fn() = || {};
    SendOptions { idle_max, rate_limiter: None, on_progress: &IGNORE }
}

async fn assert_a_whole_transfer_works(node: &TestNode) {
    let files = sample();
    let (_dir, sources) = on_disk(&files);
    assert_eq!(send_files(node, "whole", &sources).await.unwrap(), "installed whole");
    assert_eq!(node.service.installed(), files);
    assert_eq!(node.service.leftovers(), Vec::<PathBuf>::new());
}

/// Returns a raw sender that has announced `files` and received `TransferReady`.
async fn begun(node: &TestNode, header: &'static str, files: &[(&str, u64)]) -> FramedStream<TcpStream> {
    let mut link = connect_raw(node.address, &hello(id(1), id(2), Channel::Snapshot)).await;
    let files =
        files.iter().map(|(name, bytes)| FileSpec { name: (*name).to_owned(), bytes: *bytes }).collect();
    send(&mut link, FrameType::TransferBegin, &TransferManifest { header: header.into(), files }.encode())
        .await;
    assert_eq!(receive(&mut link).await.kind, FrameType::TransferReady);
    link
}

async fn failure(link: &mut FramedStream<TcpStream>) -> String {
    let frame = receive(link).await;
    assert_eq!(frame.kind, FrameType::TransferFailed, "{frame:?}");
    String::from_utf8(frame.payload[2..].to_vec()).unwrap()
}

#[tokio::test]
async fn files_of_every_size_arrive_whole_and_are_installed() {
    let node = TestNode::start(id(2)).await;
    assert_a_whole_transfer_works(&node).await;
    let calls = ServiceCalls { begun: 1, finishing: 1, installed: 1, aborted: 0, disconnected: 0 };
    assert_eq!(*node.service.calls.borrow(), calls);
    assert!(node.metrics.channel(Channel::Snapshot).bytes_in() > 6 << 20);
    node.stop().await;
}

#[tokio::test]
async fn a_transfer_without_files_is_installed_too() {
    let node = TestNode::start(id(2)).await;
    assert_eq!(send_files(&node, "empty", &[]).await.unwrap(), "installed empty");
    node.stop().await;
}

#[tokio::test]
async fn a_transfer_that_the_service_rejects_fails_with_its_reason() {
    let node = TestNode::start(id(2)).await;
    let refused = send_files(&node, "refuse", &[]).await;
    assert!(matches!(&refused, Err(TransferError::Refused(why)) if why == "the disk is full"), "{refused:?}");
    assert_eq!(node.service.leftovers(), Vec::<PathBuf>::new());
    node.stop().await;
}

#[tokio::test]
async fn a_transfer_to_a_node_that_refuses_the_handshake_is_unreachable() {
    let node = TestNode::start(id(2)).await;
    *node.service.refuse.lock().unwrap() = Some(HandshakeRejection::Removed);
    let refused = send_files(&node, "x", &[]).await;
    assert!(matches!(refused, Err(TransferError::Unreachable(_))), "{refused:?}");
    node.stop().await;
}

#[tokio::test]
async fn an_interrupted_transfer_resumes() {
    let node = TestNode::start(id(2)).await;
    let files = sample();
    let (_dir, sources) = on_disk(&files);
    let specs: Vec<_> = files.iter().map(|(name, content)| (name.as_str(), content.len() as u64)).collect();
    let mut link = begun(&node, "kept", &specs).await;
    // The empty file already exists. Send all of the second file and the start of the third.
    let second = &files["000001.sst"];
    let third = &files["000002.sst"];
    send(&mut link, FrameType::TransferChunk, second).await;
    send(&mut link, FrameType::TransferFileEnd, &encode_file_end(crc32c::crc32c(second))).await;
    send(&mut link, FrameType::TransferChunk, &third[..1_000]).await;
    drop(link);
    node.service.until(|calls| calls.aborted == 1).await;
    assert_eq!(*node.service.progress.lock().unwrap(), [0, 1, 1_001]);

    assert_eq!(send_files(&node, "kept", &sources).await.unwrap(), "installed kept");
    assert_eq!(node.service.installed(), files);
    let progress = node.service.progress.lock().unwrap().clone();
    let total: u64 = specs.iter().map(|(_, bytes)| bytes).sum();
    assert_eq!((progress[3], progress.last()), (1_001, Some(&total)), "only the rest was sent");
    node.stop().await;
}

#[tokio::test]
async fn an_invalid_partial_file_is_not_resumed() {
    let node = TestNode::start(id(2)).await;
    let mut link = begun(&node, "kept", &[("a", 5), ("b", 5)]).await;
    send(&mut link, FrameType::TransferChunk, b"01234").await;
    send(&mut link, FrameType::TransferFileEnd, &encode_file_end(crc32c::crc32c(b"01234"))).await;
    send(&mut link, FrameType::TransferChunk, b"012").await;
    send(&mut link, FrameType::TransferFileEnd, &encode_file_end(0)).await;
    assert_eq!(failure(&mut link).await, "file \"b\" is 2 bytes shorter than announced");
    drop(link);
    node.service.until(|calls| calls.aborted == 1).await;
    let files = BTreeMap::from([("a".to_owned(), b"01234".to_vec()), ("b".to_owned(), b"56789".to_vec())]);
    let (_dir, sources) = on_disk(&files);
    assert_eq!(send_files(&node, "kept", &sources).await.unwrap(), "installed kept");
    assert_eq!(node.service.installed(), files);
    assert_eq!(*node.service.progress.lock().unwrap(), [0, 5, 8, 5, 10]);
    node.stop().await;
}

#[test]
fn resume_offsets_beyond_the_file_sizes_are_rejected() {
    let files = [("a", 5), ("b", 0)].map(|(name, bytes)| FileSpec { name: name.to_owned(), bytes });
    let decoded = |offsets: &[u64]| {
        let payload: Vec<u8> = offsets.iter().flat_map(|bytes| bytes.to_be_bytes()).collect();
        decode_offsets(payload.into(), &files)
    };
    assert_eq!(decoded(&[]).unwrap(), [0, 0]);
    assert_eq!(decoded(&[5, 0]).unwrap(), [5, 0]);
    for bad in [&[6, 0][..], &[5], &[5, 0, 0], &[0, 1], &[u64::MAX, u64::MAX]] {
        assert!(matches!(decoded(bad), Err(FrameError::Malformed { .. })), "{bad:?}");
    }
}

#[tokio::test]
async fn a_service_can_end_a_transfer_for_another_one() {
    let node = TestNode::start(id(2)).await;
    let mut link = begun(&node, "x", &[("a", 5)]).await;
    node.service.stop.lock().unwrap().cancel();
    assert_eq!(failure(&mut link).await, "node is shutting down, or another transfer replaced this one");
    drop(link);
    assert_a_whole_transfer_works(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn a_transfer_cut_in_the_middle_leaves_nothing_and_the_next_one_works() {
    let node = TestNode::start(id(2)).await;
    let mut link = begun(&node, "cut", &[("a", 10), ("b", 10)]).await;
    send(&mut link, FrameType::TransferChunk, b"0123456789").await;
    send(&mut link, FrameType::TransferFileEnd, &encode_file_end(crc32c::crc32c(b"0123456789"))).await;
    send(&mut link, FrameType::TransferChunk, b"01234").await;
    drop(link);
    node.service.until(|calls| calls.aborted == 1).await;
    assert_eq!(node.service.leftovers(), Vec::<PathBuf>::new());
    assert_a_whole_transfer_works(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn wrong_lengths_checksums_and_frames_are_refused_and_leave_nothing() {
    let node = TestNode::start(id(2)).await;
    let crc = encode_file_end(crc32c::crc32c(b"01234"));
    let oversized = vec![0; CHUNK_BYTES + 1];
    let cases: [(Frames<'_>, &str); 7] = [
        (&[(FrameType::TransferChunk, b"012345")], "file \"a\" is longer than announced"),
        (
            &[(FrameType::TransferChunk, b"01"), (FrameType::TransferFileEnd, &crc)],
            "file \"a\" is 3 bytes shorter than announced",
        ),
        (
            &[(FrameType::TransferChunk, b"01235"), (FrameType::TransferFileEnd, &crc)],
            "checksum mismatch in file \"a\": computed 9dce9e9b, expected 6fa51d98",
        ),
        (&[(FrameType::TransferFinish, b"")], "unexpected frame of type 10"),
        (&[(FrameType::TransferChunk, b"")], "unexpected frame of type 8"),
        (&[(FrameType::TransferChunk, &oversized)], "unexpected frame of type 8"),
        (
            &[(FrameType::TransferChunk, b"01234"), (FrameType::TransferFileEnd, b"1")],
            "malformed end-of-file frame",
        ),
    ];
    for (n, (frames, why)) in cases.into_iter().enumerate() {
        let mut link = begun(&node, "bad", &[("a", 5)]).await;
        for (kind, payload) in frames {
            send(&mut link, *kind, payload).await;
        }
        assert_eq!(failure(&mut link).await, why);
        drop(link);
        node.service.until(|calls| calls.aborted == n + 1).await;
        assert_eq!(node.service.leftovers(), Vec::<PathBuf>::new());
    }
    assert_a_whole_transfer_works(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn names_that_leave_the_directory_are_refused_by_the_receiver() {
    let node = TestNode::start(id(2)).await;
    for name in ["", ".", "..", "../x", "/etc/passwd", "a/b", "a\0b", "a b", "ä", &"x".repeat(256)] {
        let mut payload = BytesMut::new();
        payload.put_u32(0);
        payload.put_u32(1);
        put_text(&mut payload, name, 1_000);
        payload.put_u64(1);
        let mut link = connect_raw(node.address, &hello(id(1), id(2), Channel::Snapshot)).await;
        send(&mut link, FrameType::TransferBegin, &payload).await;
        let why = failure(&mut link).await;
        let refused = why.starts_with("invalid file name ") || why == "malformed transfer start frame";
        assert!(refused, "{name:?}: {why}");
    }
    assert_eq!(node.service.calls.borrow().begun, 0);
    node.stop().await;
}

#[test]
fn lists_of_files_are_bounded_on_both_sides() {
    let spec = |name: &str, bytes| FileSpec { name: name.to_owned(), bytes };
    let check = |files: Vec<FileSpec>| TransferManifest { header: Bytes::new(), files }.check();
    let many = |count| (0..count).map(|n| spec(&n.to_string(), 0)).collect::<Vec<_>>();
    assert_eq!(check(vec![spec("CURRENT", 16), spec("MANIFEST-000004", 1 << 39)]), Ok(()));
    assert_eq!(check(many(TRANSFER_FILES_MAX)), Ok(()));
    let count = TRANSFER_FILES_MAX + 1;
    assert_eq!(check(many(count)), Err(InvalidFiles::TooMany { count }));
    assert_eq!(check(vec![spec("a", u64::MAX), spec("b", u64::MAX)]), Err(InvalidFiles::TooLarge));
    let name = "a".to_owned();
    assert_eq!(check(vec![spec("a", 1), spec("a", 2)]), Err(InvalidFiles::Duplicate { name }));
    let header = Bytes::from(vec![0; (1 << 20) + 1]);
    let long = TransferManifest { header, files: vec![] }.check();
    assert_eq!(long, Err(InvalidFiles::HeaderTooLarge { bytes: (1 << 20) + 1 }));
    let longest =
        TransferManifest { header: Bytes::new(), files: vec![spec(&"x".repeat(255), 1); TRANSFER_FILES_MAX] };
    assert!(longest.encode().len() + (1 << 20) < crate::CALL_BYTES_MAX, "the list fits a frame");
}

#[tokio::test]
async fn a_cancelled_transfer_ends_at_once_and_leaves_nothing() {
    let node = TestNode::start(id(2)).await;
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("sparse");
    std::fs::File::create(&path).unwrap().set_len(1 << 38).unwrap();
    let files = [SourceFile { spec: FileSpec { name: "sparse".to_owned(), bytes: 1 << 38 }, path, crc: 0 }];
    let (pool, _) = pool(id(1));
    let peer = pool.peer(id(2), &node.address.to_string());
    let cancel = CancellationToken::new();
    let header = Bytes::from_static(b"large");
    let on_progress = || {};
    let sending = peer.send_files(&header, &files, &cancel, &on_progress);
    let cancelling = async {
        node.service.until(|calls| calls.begun == 1).await;
        let second = peer.send_files(&header, &[], &CancellationToken::new(), &|| {}).await;
        assert!(matches!(second, Err(TransferError::InProgress)), "{second:?}");
        cancel.cancel();
    };
    let (sent, ()) = tokio::join!(sending, cancelling);
    assert!(matches!(sent, Err(TransferError::Cancelled)), "{sent:?}");
    node.service.until(|calls| calls.aborted == 1).await;
    assert_eq!(node.service.leftovers(), Vec::<PathBuf>::new());
    pool.close().await;
    node.stop().await;
}

#[tokio::test]
async fn a_receiver_that_shuts_down_removes_what_it_has_and_says_so() {
    let node = TestNode::start(id(2)).await;
    let mut link = begun(&node, "x", &[("a", 5)]).await;
    send(&mut link, FrameType::TransferChunk, b"012").await;
    node.begin_shutdown();
    assert_eq!(failure(&mut link).await, "node is shutting down, or another transfer replaced this one");
    drop(link);
    let service = node.stop().await;
    assert_eq!(service.leftovers(), Vec::<PathBuf>::new());
    assert_eq!(service.calls.borrow().aborted, 1);
}

#[tokio::test]
async fn an_installation_runs_to_its_end_when_the_sender_is_gone() {
    let node = TestNode::start(id(2)).await;
    let mut link = begun(&node, "gated", &[]).await;
    send(&mut link, FrameType::TransferFinish, &[]).await;
    node.service.until(|calls| calls.finishing == 1).await;
    drop(link);
    let again = send_files(&node, "again", &[]).await;
    assert!(matches!(again, Err(TransferError::Unreachable(_))), "a second installation began: {again:?}");
    node.service.gate.add_permits(1);
    node.service.until(|calls| calls.installed == 1).await;
    node.stop().await;
}

#[tokio::test]
async fn sources_that_are_missing_shrink_or_change_fail_the_transfer_by_name() {
    let node = TestNode::start(id(2)).await;
    let missing = send_files(&node, "x", &[source("a", "/nonexistent/a".into(), b"x")]).await;
    assert!(matches!(&missing, Err(TransferError::ReadFile { name, .. }) if name == "a"), "{missing:?}");
    assert!(!missing.unwrap_err().is_source_damaged());

    let (dir, sources) = on_disk(&BTreeMap::from([("a".to_owned(), vec![1; 100])]));
    std::fs::write(dir.path().join("a"), [1; 50]).unwrap();
    let shrank = send_files(&node, "x", &sources).await;
    assert!(matches!(&shrank, Err(TransferError::FileShrank { name }) if name == "a"), "{shrank:?}");
    assert!(shrank.unwrap_err().is_source_damaged());
    std::fs::write(dir.path().join("a"), [2; 100]).unwrap();
    let changed = send_files(&node, "x", &sources).await;
    assert!(matches!(&changed, Err(TransferError::SourceDamaged { name }) if name == "a"), "{changed:?}");
    assert!(changed.unwrap_err().is_source_damaged());
    node.service.until(|calls| calls.aborted == 3).await;
    assert_eq!(node.service.leftovers(), Vec::<PathBuf>::new());
    node.stop().await;
}

#[tokio::test]
async fn an_idle_transfer_times_out_on_both_sides() {
    let idle = Duration::from_millis(100);
    let (near, _mute) = tokio::io::duplex(1 << 10);
    let silent = transfer::send(FramedStream::new(near, idle), &Bytes::new(), &[], &options(idle)).await;
    assert!(matches!(silent, Err(TransferError::Broken(FrameError::Silent { .. }))), "{silent:?}");

    let service = TestService::new(id(2));
    let (near, far) = tokio::io::duplex(1 << 10);
    let mut link = FramedStream::new(far, idle);
    let mut sender = FramedStream::new(near, idle);
    let begin =
        TransferManifest { header: Bytes::new(), files: vec![FileSpec { name: "a".to_owned(), bytes: 1 }] };
    sender.writer.write(FrameType::TransferBegin, 0, &[], &begin.encode()).await.unwrap();
    sender.writer.flush().await.unwrap();
    let stop = CancellationToken::new();
    let given_up = transfer::receive(&service, id(1), &mut link, idle, &stop).await;
    assert!(matches!(given_up, Err(ReceiveError::Broken(FrameError::Silent { .. }))), "{given_up:?}");
    assert_eq!(service.calls.borrow().aborted, 1);
    assert_eq!(service.leftovers(), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn keepalives_prevent_a_timeout_during_a_slow_installation() {
    // Three pauses follow the first frame. Together they exceed the sender's idle timeout.
    let idle = Duration::from_secs(2);
    let (near, far) = tokio::io::duplex(1 << 10);
    let receiving = async {
        let mut link = FramedStream::new(far, idle);
        link.opened(&std::sync::Arc::default());
        let ready = [FrameType::TransferReady, FrameType::TransferWorking, FrameType::TransferWorking];
        for kind in ready {
            tokio::time::sleep(idle * 4 / 10).await;
            link.writer.write(kind, 0, &[], &[]).await.unwrap();
            link.writer.flush().await.unwrap();
        }
        tokio::time::sleep(idle * 4 / 10).await;
        link.writer.write(FrameType::TransferResponse, 0, &[], b"done").await.unwrap();
        link.writer.flush().await.unwrap();
        link
    };
    let header = Bytes::new();
    let options = options(idle);
    let sending = transfer::send(FramedStream::new(near, idle), &header, &[], &options);
    let (sent, link) = tokio::join!(sending, receiving);
    assert_eq!(sent.unwrap(), "done");
    drop(link);
}
