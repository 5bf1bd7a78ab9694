//! Hostile input on a socket: oversized and truncated bodies, slow headers and garbage.
//!
//! The checks mostly wait, and none may change the store. So they run concurrently, in one test with its own cluster.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdfast_tests::harness::{Cluster, NodeOptions, Scratch};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::fixture::RestFixture;
use super::wire::{
    NoResponse, RawRequest, RawResponse, connect, exchange, raw_request, read_response, response_to_head,
};

const VALUE_BYTES_MAX: usize = 1 << 20;
const JSON_BYTES_MAX: usize = 64 << 10;
/// The input that a closing connection discards.
const LINGER_BYTES_MAX: usize = 32 << 20;
/// More than the socket buffers hold, so that the sender notices a server that stops reading.
const UNBUFFERED_BYTES: usize = 12 << 20;

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn oversized_broken_and_slow_requests_are_rejected_and_change_nothing() {
    let fixture = RestFixture::own().await;
    let nodes = fixture.both().await;
    let before = nodes[0].revision().await;
    tokio::join!(
        Box::pin(an_oversized_content_length_is_rejected_before_the_body(&fixture)),
        Box::pin(a_body_without_a_length_is_cut_off_at_its_limit(&fixture)),
        Box::pin(a_truncated_body_changes_nothing(&fixture)),
        Box::pin(slow_request_headers_time_out(&fixture)),
        Box::pin(garbage_on_any_port_is_harmless(&fixture)),
        Box::pin(an_early_error_reaches_a_client_that_sends_everything_first(&fixture)),
        Box::pin(an_early_error_keeps_the_connection_after_a_short_body(&fixture)),
    );
    for node in &nodes {
        assert_eq!(node.revision().await, before);
    }
    for node in &nodes {
        let value = format!("/v1/namespaces/default/config/chunked-{}", node.via);
        let whole = raw_request("PUT", &value)
            .header("Transfer-Encoding", "chunked")
            .body("3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n");
        node.send(whole).await.expect(201);
        assert_eq!(node.send(raw_request("GET", &value)).await.text(), "abcde");
        node.send(raw_request("DELETE", &value)).await.expect(204);
    }
    fixture.assert_healthy().await;
}

/// The headers of a request from a client that wants to keep its connection.
fn persistent_head(request: &RawRequest) -> Vec<u8> {
    String::from_utf8(request.head()).expect("text").replace("Connection: close\r\n", "").into_bytes()
}

/// Sends a large request as Python's `http.client` does, which gives up when a write fails. The response must announce that the
/// connection ends.
pub(crate) async fn send_all_then_read(
    api: SocketAddr,
    request: &RawRequest,
) -> Result<RawResponse, NoResponse> {
    let mut stream = connect(api).await;
    stream.write_all(&persistent_head(request)).await?;
    stream.write_all(request.body.as_deref().unwrap_or_default()).await?;
    let reply = read_response(&mut stream).await?;
    reply.validate_response(&request.method, &request.target);
    assert_eq!(reply.header("Connection"), Some("close"), "{}", reply.shown());
    Ok(reply)
}

async fn an_early_error_reaches_a_client_that_sends_everything_first(fixture: &RestFixture) {
    let scratch = Scratch::new().expect("a directory");
    let tokens = scratch.path().join("tokens");
    std::fs::write(&tokens, "an-admin-token-of-this-test\n").expect("a token file");
    let args = vec!["--admin-token-file".to_owned(), tokens.display().to_string()];
    let guarded = Cluster::launch(1, &NodeOptions { args, env: vec![] }).await.expect("a node");
    let [follower, _] = fixture.both().await;
    let api = follower.api();
    let key = "/v1/namespaces/default/config/early";
    for (api, request, status, code) in [
        (api, raw_request("PUT", format!("{key}?unknown=1")), 400, "invalid-field"),
        (
            guarded.nodes()[0].addresses().api,
            raw_request("POST", "/v1/cluster/members"),
            401,
            "unauthenticated",
        ),
        (api, raw_request("PUT", key).header("Sec-Fetch-Site", "cross-site"), 403, "forbidden"),
        (api, raw_request("PUT", "/nowhere"), 404, "route-not-found"),
        (api, raw_request("PATCH", key), 405, "method-not-allowed"),
        (api, raw_request("PUT", key), 413, "too-large"),
        (
            api,
            raw_request("PUT", key).header("Holdfast-Forwarded-To", "00000000000000ab"),
            400,
            "invalid-header",
        ),
    ] {
        let reply = send_all_then_read(api, &request.body(vec![b'x'; UNBUFFERED_BYTES])).await;
        reply.unwrap_or_else(|error| panic!("{code}: {error}")).rejected(status, code);
    }
}

async fn an_early_error_keeps_the_connection_after_a_short_body(fixture: &RestFixture) {
    let [follower, _] = fixture.both().await;
    let mut stream = connect(follower.api()).await;
    let body = vec![b'x'; 40_000];
    let request = [persistent_head(&raw_request("PUT", "/nowhere").body(body.clone())), body].concat();
    for _ in 0..3 {
        stream.write_all(&request).await.expect("the connection is open");
        let reply = read_response(&mut stream).await.expect("a response").expect(404);
        assert_eq!(reply.header("Connection"), None);
    }
}

/// Sends chunks until the server responds or closes. Returns the response and the number of bytes sent.
async fn response_to_chunks(api: SocketAddr, request: &RawRequest, bytes_max: usize) -> (RawResponse, usize) {
    let (mut read, mut write) = connect(api).await.into_split();
    write.write_all(&request.head()).await.expect("the head goes out");
    let chunk = [b"4000\r\n".as_slice(), &[b'x'; 0x4000], b"\r\n"].concat();
    let sender = tokio::spawn(async move {
        let mut sent = 0;
        while sent < bytes_max && write.write_all(&chunk).await.is_ok() {
            sent += 0x4000;
        }
        // Dropping the write half would end the body, and the response must not depend on that.
        (write, sent)
    });
    let mut bytes = Vec::new();
    let wait = async {
        while read.read_buf(&mut bytes).await.is_ok_and(|count| count > 0) {
            if bytes.ends_with(b"}") {
                break;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(20), wait).await.expect("a response before the body's end");
    let (_, sent) = sender.await.expect("the sender ends");
    let text = String::from_utf8(bytes).expect("text");
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no response: {text:?}"));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    let headers = head.split("\r\n").skip(1).filter_map(|line| line.split_once(": "));
    let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    (RawResponse { status, headers, body: body.as_bytes().to_vec() }, sent)
}

async fn an_oversized_content_length_is_rejected_before_the_body(fixture: &RestFixture) {
    for node in fixture.both().await {
        let value = format!("/v1/namespaces/default/config/large-{}", node.via);
        for (method, target, bytes_max) in [
            ("PUT", value.as_str(), VALUE_BYTES_MAX),
            ("PUT", "/v1/sessions/large", JSON_BYTES_MAX),
            ("PUT", "/v1/namespaces/default/locks/large/claims/a", JSON_BYTES_MAX),
            ("PUT", "/v1/namespaces/large", JSON_BYTES_MAX),
            ("POST", "/v1/cluster/members", JSON_BYTES_MAX),
            ("POST", "/v1/sessions/large/keepalive", 256),
        ] {
            for length in [(bytes_max + 1).to_string(), (1_u64 << 40).to_string()] {
                let request = raw_request(method, target).header("Content-Type", "application/json");
                let request = request.header("Content-Length", length);
                let response = response_to_head(node.api(), &request).await;
                node.check_headers(&response);
                response.rejected(413, "too-large");
                let expecting = response_to_head(node.api(), &request.header("Expect", "100-continue")).await;
                expecting.rejected(413, "too-large");
            }
        }
    }
}

async fn a_body_without_a_length_is_cut_off_at_its_limit(fixture: &RestFixture) {
    for node in fixture.both().await {
        let value = format!("/v1/namespaces/default/config/endless-{}", node.via);
        for (target, bytes_max) in [(value.as_str(), VALUE_BYTES_MAX), ("/v1/sessions/large", JSON_BYTES_MAX)]
        {
            let request = raw_request("PUT", target).header("Content-Type", "application/json");
            let request = request.header("Transfer-Encoding", "chunked");
            let (response, sent) = response_to_chunks(node.api(), &request, 4 * LINGER_BYTES_MAX).await;
            response.rejected(413, "too-large");
            // Socket buffers hold some megabytes; beyond its limit the node only lingered.
            assert!(sent < bytes_max + LINGER_BYTES_MAX + (16 << 20), "{sent} bytes were accepted");
        }
    }
}

async fn a_truncated_body_changes_nothing(fixture: &RestFixture) {
    for node in fixture.both().await {
        let key = format!("/v1/namespaces/default/config/broken-{}", node.via);
        for request in [
            raw_request("PUT", &key).header("Content-Length", "10").body("12345"),
            raw_request("PUT", &key).header("Transfer-Encoding", "chunked").body("5\r\n12345\r\n"),
            raw_request("PUT", &key).header("Transfer-Encoding", "chunked").body("5\r\n12345\r\nzz\r\n"),
        ] {
            let mut stream = connect(node.api()).await;
            stream.write_all(&request.bytes()).await.expect("it goes out");
            stream.shutdown().await.expect("the sending side closes");
            if let Ok(response) = read_response(&mut stream).await {
                assert!((400..500).contains(&response.status), "{}", response.shown());
            }
        }
        node.send(raw_request("GET", &key)).await.rejected(404, "key-not-found");
    }
}

async fn slow_request_headers_time_out(fixture: &RestFixture) {
    let nodes = fixture.nodes().await;
    let cut = async |address: SocketAddr| {
        let mut stream = connect(address).await;
        let began = Instant::now();
        let (mut read, mut write) = stream.split();
        let drip = async {
            // One byte now and then keeps the socket busy, and must not keep the request alive.
            for byte in
                b"GET /v1/cluster HTTP/1.1\r\nX-Slow: ".iter().chain(std::iter::repeat_n(&b'x', 1_000))
            {
                if write.write_all(&[*byte]).await.is_err() {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        let mut rest = Vec::new();
        tokio::select! {
            () = drip => {}
            // EOF or a reset: either way the server closed the connection.
            _ = read.read_to_end(&mut rest) => {}
        }
        (began.elapsed(), rest)
    };
    let (api, follower, ops) =
        tokio::join!(cut(nodes[0].addresses.api), cut(nodes[1].addresses.api), cut(nodes[0].addresses.ops));
    for (elapsed, rest) in [api, follower, ops] {
        let seconds = elapsed.as_secs_f64();
        assert!((4.0..12.0).contains(&seconds), "cut after {seconds} s, 5 are documented");
        assert!(!rest.starts_with(b"HTTP/1.1 2"), "{:?}", String::from_utf8_lossy(&rest));
    }
}

async fn garbage_on_any_port_is_harmless(fixture: &RestFixture) {
    let long_line = [b"GET /".as_slice(), &vec![b'a'; 200 << 10], b" HTTP/1.1\r\n\r\n"].concat();
    let many_headers =
        [b"GET / HTTP/1.1\r\n".to_vec(), b"a: b\r\n".repeat(10_000), b"\r\n".to_vec()].concat();
    let garbage: Vec<Vec<u8>> = vec![
        b"\0\0\0\0".to_vec(),
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(),
        b"\xff".repeat(100_000),
        b"GET\r\n\r\n".to_vec(),
        b"GET / HTTP/9.9\r\n\r\n".to_vec(),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        b"GET /v1/cluster HTTP/1.1\r\nHost: a\r\nContent-Length: x\r\n\r\n".to_vec(),
        b"GET /v1/cluster HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n".to_vec(),
        b"GET /v1/sessions HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n".to_vec(),
        b"GET /v1/cluster HTTP/1.1\r\nbad header\r\n\r\n".to_vec(),
        b"\x7f\xff\xff\xff".repeat(64),
        (0..=255).collect(),
        long_line,
        many_headers,
    ];
    for node in fixture.nodes().await {
        for address in [node.addresses.api, node.addresses.ops, node.addresses.peer] {
            for bytes in &garbage {
                let mut stream = connect(address).await;
                // The other side may close in the middle.
                let _ = stream.write_all(bytes).await;
                let _ = stream.shutdown().await;
                let mut response = Vec::new();
                let read = stream.read_to_end(&mut response);
                // EOF or a reset, but the connection must not stay open.
                let ended = tokio::time::timeout(Duration::from_secs(20), read).await;
                assert!(
                    ended.is_ok(),
                    "{address} keeps {:?} open",
                    String::from_utf8_lossy(&bytes[..bytes.len().min(40)])
                );
                assert!(!response.starts_with(b"HTTP/1.1 5"), "{:?}", String::from_utf8_lossy(&response));
            }
        }
        exchange(node.addresses.ops, &raw_request("GET", "/livez").bytes()).await.expect("it lives");
    }
}
