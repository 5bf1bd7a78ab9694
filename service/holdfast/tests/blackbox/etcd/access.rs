//! The etcd API of an enforced cluster has the TLS, the credentials and the rights of REST.

use anyhow::{Result, ensure};
use holdfast_etcd_wire::{
    AuthenticateRequest, AuthenticateResponse, Compare, Empty, LeaseId, LeaseLeasesResponse, RequestOp,
    RevisionRequest, TxnRequest,
};
use holdfast_tests::harness::{Access, AccessMode, Binary, Cluster, GrpcClient, NodeOptions, Security};
use tonic::Code;

use super::{
    COMPACT, RANGE, REVOKE, TXN, bytes, client, create, expect_error, follower, get, grant, next, put, range,
    watch, watching,
};

#[tokio::test]
async fn a_client_reaches_only_the_keys_and_leases_of_its_role() -> Result<()> {
    let security = Security::generate()?;
    let options = NodeOptions::default().with_etcd();
    let cluster =
        Cluster::start_secured(&Binary::locate()?, 3, AccessMode::Enforced, &security, &options).await?;
    cluster.wait_etcd().await?;
    let node = follower(&cluster).await?;
    let tls = Access::tls(&security, "h2")?;
    let address = cluster.nodes()[node].etcd_address();
    let with = |token: &str| GrpcClient::new(tls.with_token(token.to_owned()).to(address));
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", security.admin_token());
    shell.text(&[
        "access",
        "role",
        "put",
        "app",
        "--rule",
        "write:keys//app/*",
        "--rule",
        "read:keys//shared",
    ])?;
    let token = cluster.create_token("app").await?;
    let binding = cluster.bind("token:app", "app", Some("default")).await?;
    let app = with(&token)?;
    let admin = with(security.admin_token())?;
    let anonymous = GrpcClient::new(tls.to(address))?;

    expect_error(get(&client(&cluster, node)?, "a").await, Code::FailedPrecondition, "requires TLS")?;
    expect_error(get(&anonymous, "a").await, Code::InvalidArgument, "etcdserver: user name is empty")?;
    expect_error(get(&with("wrong")?, "a").await, Code::Unauthenticated, "etcdserver: invalid auth token")?;
    let login = |password: &str| {
        let request = AuthenticateRequest { name: "any".to_owned(), password: password.to_owned() };
        anonymous.call::<_, AuthenticateResponse>("/etcdserverpb.Auth/Authenticate", request)
    };
    ensure!(login(&token).await?.token == token);
    expect_error(login("wrong").await, Code::InvalidArgument, "etcdserver: authentication failed")?;

    let own = grant(&app, 600).await?;
    let other = grant(&admin, 600).await?;
    put(&app, "/app/a", "1", own).await?;
    get(&app, "/shared").await?;
    app.call::<_, Empty>(RANGE, range("/app/", "/app0")).await?;
    let leases: LeaseLeasesResponse = app.call("/etcdserverpb.Lease/LeaseLeases", Empty {}).await?;
    ensure!(leases.leases == [LeaseId { id: own }], "{leases:?}");
    let compare = vec![Compare { key: bytes("/secret"), ..Compare::default() }];
    let request_txn = Some(TxnRequest { compare, ..TxnRequest::default() });
    let hidden = TxnRequest {
        failure: vec![RequestOp { request_txn, ..RequestOp::default() }],
        ..TxnRequest::default()
    };
    for denied in [
        put(&app, "/shared", "1", 0).await.map(drop),
        put(&app, "/app/b", "1", other).await.map(drop),
        app.call::<_, Empty>(RANGE, range("/app/", "/app1")).await.map(drop),
        app.call::<_, Empty>(RANGE, range("/app/", "\0")).await.map(drop),
        app.call::<_, Empty>(TXN, hidden).await.map(drop),
        app.call::<_, Empty>(REVOKE, LeaseId { id: other }).await.map(drop),
        app.call::<_, Empty>(COMPACT, RevisionRequest { revision: 1 }).await.map(drop),
        app.call::<_, Empty>("/etcdserverpb.Maintenance/HashKV", Empty {}).await.map(drop),
    ] {
        expect_error(denied, Code::PermissionDenied, "etcdserver: permission denied")?;
    }

    let mut stream = watch(&app, watching("/app/", "/app0", 0)).await?;
    stream.send(create(watching("/", "0", 0)));
    let refused = next(&mut stream).await?;
    ensure!(
        refused.created && refused.canceled && refused.cancel_reason.ends_with("permission denied"),
        "{refused:?}"
    );
    put(&admin, "/app/c", "1", 0).await?;
    ensure!(next(&mut stream).await?.events.len() == 1);
    shell.text(&["access", "binding", "delete", &binding])?;
    put(&admin, "/app/c", "2", 0).await?;
    let ended = next(&mut stream).await?;
    ensure!(
        ended.canceled && ended.events.is_empty() && ended.cancel_reason.ends_with("permission denied"),
        "{ended:?}"
    );
    Ok(())
}
