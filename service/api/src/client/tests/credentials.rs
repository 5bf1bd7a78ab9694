//! Tokens: where they come from, where they are sent, and what follows a 401.

use std::{path::Path, sync::Arc};

use crate::{
    Applied, ErrorCode, Problem,
    client::{
        Client, ManualClock, WriteOptions,
        tests::{
            TTL, USABLE, client, client_on, held, json, keepalive_view,
            mock_server::{MockAction, MockResponse, MockServer},
            problem, session_view, unhedged, with_timeout,
        },
    },
};

pub(super) fn unauthenticated() -> MockAction {
    MockAction::Respond(problem(Problem::new(ErrorCode::Unauthenticated, "the token has expired")))
}

fn deleted() -> MockAction {
    MockAction::Respond(MockResponse::new(204))
}

fn sent_tokens(server: &MockServer) -> Vec<String> {
    let requests = server.requests().into_iter();
    requests.map(|mut request| request.headers.remove("authorization").unwrap_or_default()).collect()
}

fn write(dir: &Path, name: &str, text: &str) -> std::path::PathBuf {
    std::fs::write(dir.join(name), text).unwrap();
    dir.join(name)
}

#[tokio::test]
async fn a_token_file_is_read_for_every_request_and_its_last_token_outlives_it() {
    let dir = tempfile::tempdir().unwrap();
    let server = MockServer::start((0..4).map(|_| deleted())).await;
    let file = write(dir.path(), "token", "\u{feff}# for the nightly job\r\nfirst  \r\nolder\r\n");
    let client = unhedged(Client::builder([server.url()]).token_file(&file).unwrap());
    client.delete_session("s").await.unwrap();
    for text in ["second", ""] {
        write(dir.path(), "token", text);
        client.delete_session("s").await.unwrap();
    }
    let empty = Client::builder([server.address()]).token_file(&file).unwrap_err().to_string();
    assert!(empty.contains(file.to_str().unwrap()) && empty.contains("is empty"), "{empty}");
    std::fs::remove_file(&file).unwrap();
    client.delete_session("s").await.unwrap();
    assert_eq!(sent_tokens(&server), ["Bearer first", "Bearer second", "Bearer second", "Bearer second"]);
    assert!(!format!("{client:?}").contains("second"));
}

#[tokio::test]
async fn a_denial_after_a_lost_response_leaves_the_outcome_unknown() {
    for code in [ErrorCode::Unauthenticated, ErrorCode::Forbidden] {
        let denied = || MockAction::Respond(problem(Problem::new(code, "no")));
        let server = MockServer::start([denied(), MockAction::Close, denied()]).await;
        let client = client(&[&server]);
        for applied in [Applied::No, Applied::Unknown] {
            let put = client.put_config("default", "a", "1", "text/plain", &WriteOptions::default()).await;
            let error = put.unwrap_err();
            assert_eq!((error.code(), error.applied()), (Some(code), applied));
        }
    }
}

#[tokio::test]
async fn a_keepalive_is_retried_after_a_401_before_the_next_one_is_due() {
    let clock = Arc::new(ManualClock::default());
    let renewed = MockAction::Respond(json(200, &keepalive_view(Vec::new())));
    let created = MockAction::Respond(json(201, &session_view("s")));
    let server =
        MockServer::start([created, unauthenticated(), unauthenticated(), renewed, unauthenticated()]).await;
    let session = client_on(&clock, &[&server]).session(TTL).start().await.unwrap();
    let renewed = session.lease().renewed();
    clock.advance(TTL / 3);
    with_timeout(renewed).await;
    assert_eq!(session.remaining(), USABLE);
    let explicit = session.renew().await.unwrap_err();
    assert_eq!(explicit.code(), Some(ErrorCode::Unauthenticated), "a caller gets the error at once");
}

#[tokio::test]
async fn the_release_of_a_dropped_guard_is_not_forgotten_after_a_401() {
    let clock = Arc::new(ManualClock::default());
    let server = MockServer::start([
        MockAction::Respond(json(201, &session_view("s"))),
        MockAction::Respond(json(201, &held("mine", "s"))),
        unauthenticated(),
        MockAction::Respond(json(200, &keepalive_view(Vec::new()))),
        deleted(),
    ])
    .await;
    let client = client_on(&clock, &[&server]);
    let session = client.session(TTL).id("s").start().await.unwrap();
    drop(client.lock("default", "a").claim("mine").session(&session).acquire().await.unwrap());
    server.wait_for(3).await;
    clock.advance(TTL / 3);
    assert_eq!(server.wait_for(5).await[4].line(), "DELETE /v1/namespaces/default/locks/a/claims/mine");
}

#[cfg(feature = "tls")]
mod pod {
    use super::*;
    use crate::client::{ClientBuilder, ClientSettings};

    const ENDPOINT: &str = "https://localhost:7700";

    fn settings(dir: &Path) -> ClientSettings {
        write(dir, "endpoint", &format!("{ENDPOINT}\n"));
        write(dir, "token", "pod-token");
        ClientSettings { pod_dir: Some(dir.to_owned()), ..ClientSettings::default() }
    }

    /// Returns the token that a request to `endpoint` would have.
    fn token_for(builder: &ClientBuilder, endpoint: &str) -> Option<String> {
        let header = builder.token.as_ref()?.as_ref()?.header_for(&endpoint.parse().unwrap())?;
        Some(header.to_str().unwrap().replace("Bearer ", ""))
    }

    #[test]
    fn the_directory_supplies_what_the_settings_lack() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        assert_eq!(settings.builder().unwrap().build().unwrap().default_namespace(), "default");
        write(dir.path(), "namespace", "billing");
        let client = settings.builder().unwrap().build().unwrap();
        assert_eq!((client.endpoints().collect(), client.default_namespace()), (vec![ENDPOINT], "billing"));

        let own =
            ClientSettings { namespace: Some("shop".to_owned()), token: Some("own".to_owned()), ..settings };
        assert!(!format!("{own:?}").contains("own"));
        let builder = own.builder().unwrap();
        assert_eq!(token_for(&builder, ENDPOINT).as_deref(), Some("own"));
        assert_eq!(builder.build().unwrap().default_namespace(), "shop");
    }

    #[tokio::test]
    async fn its_token_goes_only_to_its_endpoint_and_never_over_plain_http() {
        let dir = tempfile::tempdir().unwrap();
        let server = MockServer::start([deleted(), deleted()]).await;
        let implicit = ClientSettings { endpoints: vec![server.url()], ..settings(dir.path()) };
        let builder = implicit.builder().unwrap();
        assert_eq!(token_for(&builder, "https://LOCALHOST:7700/").as_deref(), Some("pod-token"));
        for other in ["http://localhost:7700", "https://localhost:7710", "https://localhost:7700/other"] {
            assert_eq!(token_for(&builder, other), None, "{other}");
        }
        let explicit = ClientSettings { token_file: Some(dir.path().join("token")), ..implicit.clone() };
        assert!(token_for(&explicit.builder().unwrap(), "https://localhost:7710").is_some());
        for settings in [implicit, explicit] {
            unhedged(settings.builder().unwrap()).delete_session("s").await.unwrap();
        }
        assert_eq!(sent_tokens(&server), ["", ""]);
    }

    #[test]
    fn an_unusable_file_is_named_with_the_cause() {
        for (name, text, cause) in [
            ("endpoint", "http://localhost:7700", "expected https://"),
            ("token", "# none", "is empty"),
            ("ca.crt", "secret", "no `-----BEGIN CERTIFICATE-----` block"),
            ("ca.crt", "-----BEGIN CERTIFICATE-----\nsecret", "truncated"),
            ("ca.crt", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----", "no valid X.509"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let settings = settings(dir.path());
            let path = write(dir.path(), name, text);
            let error = settings.builder().unwrap_err().to_string();
            let error = error.split_once(path.to_str().unwrap()).expect(&error).1;
            assert!(error.contains(cause) && !error.contains("secret"), "{error}");
        }
    }
}
