//! Requests as Python, Node and Go send them by default.

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::fixture::RestFixture;
use super::wire::{connect, exchange, raw_request, read_response};

const CONFIG: &str = "/v1/namespaces/default/config";

#[tokio::test]
async fn json_may_have_a_default_media_type_a_bom_and_whole_floats() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let cases = [
            (None, r#"{"ttl_ms":60000}"#),
            (Some("text/plain;charset=UTF-8"), r#"{"ttl_ms":60000}"#),
            (Some("application/x-www-form-urlencoded"), r#"{"ttl_ms":60000}"#),
            (Some("application/json"), "\u{feff}{\"ttl_ms\":60000}\r\n"),
            (Some("application/json"), r#"{"ttl_ms": 60000.0}"#),
            (Some("application/json"), r#"{"ttl_ms":6e4}"#),
        ];
        for (index, (media_type, body)) in cases.into_iter().enumerate() {
            let id = format!("habits-{}-{index}", node.via);
            for target in
                [&format!("/v1/sessions/{id}"), &format!("/v1/namespaces/default/locks/{id}/claims/a")]
            {
                let mut request = raw_request("PUT", target).body(body);
                request.headers.extend(media_type.map(|text| ("Content-Type".to_owned(), text.to_owned())));
                let created = node.send(request).await.expect(201).value();
                let owner = created["session"].as_str().unwrap_or(&id);
                let renewed = node
                    .send(raw_request("POST", format!("/v1/sessions/{owner}/keepalive")).json(&json!({})))
                    .await;
                assert_eq!(renewed.expect(200).value()["ttl_ms"], 60_000, "{body}");
                node.send(raw_request("DELETE", target).json(&json!({}))).await.expect(204);
            }
        }
        let session = || raw_request("PUT", "/v1/sessions/habits");
        let latin_1 = node.send(session().body(&b"{\"name\":\"Zo\xEB\"}"[..])).await;
        assert!(latin_1.rejected(400, "invalid-json")["detail"].to_string().contains("UTF-8"));
        let twice = session().body(r#"{"ttl_ms":1000.0,"ttl_ms":2000}"#);
        node.send(twice).await.rejected(400, "invalid-field");
        let from_page = session().header("Origin", "http://localhost").header("Content-Type", "text/plain");
        node.send(from_page.body("{}")).await.rejected(415, "unsupported-media-type");
    }
}

#[tokio::test]
async fn queries_and_header_text_are_read_as_their_clients_meant_them() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = format!("{CONFIG}/habits-{}/caf%C3%A9%20a+b", node.via);
        let list = |query: &str| {
            raw_request("GET", format!("{CONFIG}?prefix=habits-{}/caf%C3%A9+a%2B&{query}", node.via))
        };
        for name in ["Zoë".as_bytes(), b"Zo\xEB"] {
            let head = raw_request("PUT", &key).body("grün").header("Holdfast-Managed-By", "@").bytes();
            let request = head.split(|byte| *byte == b'@').collect::<Vec<_>>().join(name);
            assert!(exchange(node.api(), &request).await.expect("a response").status < 300);
            let page = node.send(list("")).await.expect(200).value();
            assert_eq!(page["items"][0]["managed_by"], "Zoë", "{page}");
        }
        for (query, value) in [
            ("values=True&cursor=", json!("grün")),
            ("values=1", json!("grün")),
            ("values=False", json!(null)),
        ] {
            let page = node.send(list(query)).await.expect(200).value();
            assert_eq!(page["items"][0]["value"], value, "{query}: {page}");
        }
        node.send(raw_request("GET", format!("{CONFIG}?prefix=caf%E9"))).await.rejected(400, "invalid-field");
        let slash =
            node.send(raw_request("GET", format!("{CONFIG}/"))).await.rejected(404, "route-not-found");
        assert!(slash["detail"].to_string().contains("ends with a slash"), "{slash}");
    }
}

#[tokio::test]
async fn a_client_that_expects_100_continue_gets_it() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let key = format!("{CONFIG}/continued-{}", node.via);
        let mut stream = connect(node.api()).await;
        let request = raw_request("PUT", &key).header("Expect", "100-continue").body("later");
        stream.write_all(&request.head()).await.expect("the head is sent");
        let mut interim = [0; 25];
        stream.read_exact(&mut interim).await.expect("an interim response");
        assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
        stream.write_all(b"later").await.expect("the body is sent");
        read_response(&mut stream).await.expect("a response").expect(201);
        assert_eq!(node.send(raw_request("GET", &key)).await.text(), "later");
    }
}
