//! Backup downloads: failover, and the difference between a complete and an interrupted one.

use crate::{
    ErrorCode, Problem,
    client::{
        AttemptError, Client,
        tests::{
            mock_server::{MockAction, MockServer, StreamChunk, StreamEnd},
            problem, refusing, with_timeout,
        },
    },
    query::{Consistency, SnapshotQuery},
};

fn stream(end: StreamEnd) -> MockAction {
    MockAction::Stream(vec![StreamChunk::text("first "), StreamChunk::text("second")], end)
}

#[tokio::test]
async fn a_backup_comes_from_the_first_endpoint_that_has_one_and_ends() {
    let leaderless =
        MockServer::start([MockAction::Respond(problem(Problem::new(ErrorCode::NoLeader, "none")))]).await;
    let server = MockServer::start([stream(StreamEnd::Finish)]).await;
    let (_socket, refusing) = refusing();
    let client = Client::new([refusing, leaderless.address(), server.address()]).unwrap();
    let query = SnapshotQuery { consistency: Some(Consistency::Stale) };
    let mut backup = with_timeout(client.back_up(&query)).await.unwrap().value;
    let mut bytes = Vec::new();
    while let Some(chunk) = with_timeout(backup.chunk()).await.unwrap() {
        bytes.extend_from_slice(&chunk);
    }
    assert_eq!(bytes, b"first second");
    assert_eq!(server.lines(), ["GET /v1/cluster/snapshot?consistency=stale"]);
}

#[tokio::test]
async fn an_interrupted_backup_is_an_error() {
    let server = MockServer::start([stream(StreamEnd::Break)]).await;
    let client = Client::new([server.address()]).unwrap();
    let mut backup = with_timeout(client.back_up(&SnapshotQuery::default())).await.unwrap().value;
    let broken = loop {
        match with_timeout(backup.chunk()).await {
            Ok(chunk) => assert!(chunk.is_some(), "it must not end"),
            Err(error) => break error,
        }
    };
    assert!(matches!(broken, AttemptError::NoAnswer(_)), "{broken}");
}
