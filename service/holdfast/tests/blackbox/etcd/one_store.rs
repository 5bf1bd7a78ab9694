//! An etcd key is a config key and a lease is a session: REST, the CLI and the console show them.

use anyhow::{Context, Result, ensure};
use holdfast_etcd_wire::{CampaignRequest, Empty, LockResponse, RevisionRequest};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Scratch, Shell};
use serde_json::json;
use tonic::Code;

use super::{COMPACT, LOCK, bytes, client, expect_error, get, grant, put, start};

/// Keys that are not paths, each with its text form.
const KEYS: [(&[u8], &str); 6] = [
    (b"\x00\x01", "\u{1a}00\u{1}"),
    (b"..", ".."),
    (b"/app/", "/app/"),
    (b"/app//x y?#%", "/app//x y?#%"),
    (b"/app/\xfe", "/app/\u{1a}fe"),
    (b"/app/\xff\x1a", "/app/\u{1a}ff\u{1a}1a"),
];

#[tokio::test]
async fn any_key_has_history_diff_rollback_and_export() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let shell = Shell::at(&cluster.endpoints())?;
    shell.text(&["config", "retention", "--etcd-compact", "keep"])?;
    for (key, text) in KEYS {
        let first = put(&etcd, key, "old\n", 0).await?.to_string();
        let revision = put(&etcd, key, "new\n", 0).await?;
        etcd.call::<_, Empty>(COMPACT, RevisionRequest { revision }).await?;
        ensure!(shell.text(&["config", "get", text, "--at", &first])? == "old\n");
        ensure!(
            shell.json(&["config", "history", text])?["versions"]
                .as_array()
                .is_some_and(|versions| versions.len() == 2)
        );
        ensure!(shell.run(&["config", "diff", text, &first])?.stdout.ends_with(b"-old\n+new\n"));
        ensure!(shell.refusal(2, &["config", "rollback", text, "--to", &first])?.contains("--any-key"));
        shell.text(&["config", "rollback", text, "--to", &first, "--any-key"])?;
        ensure!(get(&etcd, key).await?.is_some_and(|kv| kv.value == "old\n" && kv.version == 3));
    }
    ensure!(shell.json(&["config", "get", KEYS[5].1])?["version"] == 3);
    let listed = shell.text(&["config", "list"])?;
    ensure!(listed.lines().count() == 7 && !listed.contains(['\0', '\u{1}', '\u{1a}']), "{listed:?}");
    ensure!(shell.run(&["config", "list", "/other/"])?.stderr.is_empty(), "names can start with '/' here");
    let rest = holdfast_api::client::Client::new(cluster.endpoints())?;
    let mut query = holdfast_api::query::ListQuery { limit: Some(1), ..Default::default() };
    for (key, _) in KEYS {
        let page = rest.list_config("default", &query).await?.value;
        ensure!(holdfast_types::ConfigKey::from_text(&page.items[0].key)?.as_bytes() == key);
        query.cursor = page.next_cursor;
    }

    let scratch = Scratch::new()?;
    let export = scratch.path().join("export.ndjson");
    std::fs::write(&export, shell.text(&["config", "export"])?)?;
    for (_, text) in KEYS {
        shell.text(&["config", "rm", text])?;
    }
    let export = export.to_str().context("the path is text")?;
    ensure!(shell.refusal(2, &["config", "import", export])?.contains("add --any-key"));
    shell.text(&["config", "import", export, "--any-key"])?;
    for (key, _) in KEYS {
        ensure!(get(&etcd, key).await?.is_some_and(|kv| kv.value == "old\n" && kv.version == 1));
    }

    let url = cluster.nodes()[0].api_url();
    for (query, shown) in [
        ("prefix=/app/", "key=/app/\""),
        ("prefix=/app/", ">\\xfe<"),
        ("key=/app/%1Afe", "old"),
        ("key=..", "old"),
    ] {
        let page = cluster.http().get(format!("{url}/console/config?{query}")).send().await?;
        let status = page.status();
        let text = page.text().await?;
        ensure!(status == 200 && text.contains(shown), "{query}: {status} {text}");
    }
    Ok(())
}

#[tokio::test]
async fn a_key_that_is_not_a_path_is_still_a_mistake_unless_it_exists_or_is_asked_for() -> Result<()> {
    let cluster = holdfast_tests::harness::Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let api = cluster.nodes()[0].api_url();
    for (args, explanation) in [
        (&["config", "get", "/app/x", "-o", "json"] as &[&str], "did you mean app/x?"),
        (&["config", "history", "app//x"], "did you mean app/x?"),
        (&["config", "rm", "app/"], "a key cannot end with '/'"),
    ] {
        let message = shell.refusal(2, args)?;
        ensure!(message.contains(explanation), "{args:?}: {message}");
    }
    let write =
        |query: &str| send(cluster.http().put(format!("{api}/v1/namespaces/default/config/%2Fa{query}")));
    ensure!(write("").await?.status == 400 && write("?any_key=false").await?.status == 400);
    ensure!(write("?any_key=true").await?.status == 201);
    Ok(())
}

#[tokio::test]
async fn a_lease_is_a_session_without_locks_and_schemas_apply() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let shell = Shell::at(&cluster.endpoints())?;
    let api = cluster.nodes()[0].api_url();
    let lease = grant(&etcd, 3_660).await?;
    let session = format!("c-etcd-{lease:016x}");
    ensure!(shell.text(&["session", "list"])?.contains(&session));
    shell.text(&["config", "put", "a", "1", "--session", &session])?;
    ensure!(get(&etcd, "a").await?.is_some_and(|kv| kv.lease == lease));
    let claim = cluster.http().post(format!("{api}/v1/namespaces/default/locks/l/claims"));
    let claim = send(claim.json(&json!({ "session": session }))).await?;
    ensure!(claim.status.is_client_error() && claim.text().contains("etcd lease"), "{}", claim.text());
    ensure!(send(cluster.http().delete(format!("{api}/v1/sessions/{session}"))).await?.status == 204);
    ensure!(get(&etcd, "a").await?.is_none());

    let rest = holdfast_api::client::Client::new(cluster.endpoints())?;
    rest.put_schema("default", "/ports/", &json!({"type": "integer"})).await?;
    put(&etcd, "/ports/web", "80", 0).await?;
    expect_error(put(&etcd, "/ports/web", "http", 0).await, Code::InvalidArgument, "/ports/web")
}

#[tokio::test]
async fn the_locks_of_etcd_clients_are_listed_with_holder_and_queue() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let shell = Shell::at(&cluster.endpoints())?;
    let contend = async |name: &[u8]| {
        let lease = grant(&etcd, 600).await?;
        let revision = put(&etcd, [name, format!("/{lease:x}").as_bytes()].concat(), "", lease).await?;
        anyhow::Ok((format!("c-etcd-{lease:016x}"), revision))
    };
    let lease = grant(&etcd, 600).await?;
    let held: LockResponse =
        etcd.call(LOCK, CampaignRequest { name: bytes("job"), lease, value: bytes("") }).await?;
    let token = get(&etcd, &held.key).await?.context("the holder's key exists")?.create_revision;
    let mut waiters = Vec::new();
    for _ in 0..12 {
        waiters.push(contend(b"job").await?.0);
    }
    // The key of `a/b` is under `a/` too, and older.
    let mut others = Vec::new();
    for name in [&b"a/b"[..], b"a", b"a-\xff", b""] {
        others.push(contend(name).await?);
    }
    // These keys do not end in their own lease.
    put(&etcd, format!("plain/{lease:x}"), "", 0).await?;
    put(&etcd, "leased/1f", "", lease).await?;

    let listed = shell.text(&["lock", "list", "--etcd", "job"])?;
    let row = format!("NAME HOLDER TOKEN QUEUE job c-etcd-{lease:016x} {token} 10+");
    ensure!(listed.split_whitespace().eq(row.split(' ')), "{listed}");
    ensure!(shell.json(&["lock", "list"])?["items"] == json!([]));
    ensure!(shell.json(&["lock", "list", "--etcd", "job/"])?["items"] == json!([]));

    let rest = holdfast_api::client::Client::new(cluster.endpoints())?;
    let mut query = holdfast_api::query::ListQuery { limit: Some(1), ..Default::default() };
    for (name, holder, queue) in [
        ("", Some(others[3].1), &[] as &[String]),
        ("a", None, std::slice::from_ref(&others[1].0)),
        ("a-\u{1a}ff", Some(others[2].1), &[]),
        ("a/b", Some(others[0].1), &[]),
        ("job", Some(token), &waiters[..10]),
    ] {
        let page = rest.list_etcd_locks("default", &query).await?.value;
        let [lock] = page.items.as_slice() else { anyhow::bail!("{page:?}") };
        let held_since = lock.holder.as_ref().map(|holder| holder.create_revision.cast_signed());
        ensure!(lock.name == name && held_since == holder, "{lock:?}");
        ensure!(lock.queue.iter().map(|waiter| &waiter.session).eq(queue), "{lock:?}");
        ensure!(page.next_cursor.is_none() == (name == "job"));
        query.cursor = page.next_cursor;
    }
    Ok(())
}
