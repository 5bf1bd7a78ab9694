//! The rules for settings. The tap ends TLS, so it sees which credential goes where.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::query::ReadQuery;
use holdfast_runtime::pki;
use holdfast_tests::harness::{Polled, Security, TestCa, poll};
use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use serde_json::json;
use tokio::net::TcpSocket;
use tokio_rustls::TlsAcceptor;

use super::case::{during, soon};
use super::watches::{expect_next, watch};
use super::{
    Action, CLAIMS, ContractCase, EVENT_TIMEOUT, KEEPALIVES, TappedRequest, at, for_each_client,
    for_each_holder,
};
use crate::clients::driver::Driver;

const LOOPBACK: &str = "127.0.0.1";

/// A case whose endpoint 0 serves TLS, with a pod directory for that endpoint.
struct SecureCase<'a> {
    case: &'a ContractCase,
    security: Security,
    pod: PathBuf,
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the paths of tests are UTF-8")
}

fn expect_token(request: &TappedRequest, token: Option<&str>) -> Result<()> {
    let sent = request.header("Authorization");
    let expected = token.map(|token| format!("Bearer {token}"));
    ensure!(sent == expected.as_deref(), "{request:?} has the credential {sent:?}, not {expected:?}");
    Ok(())
}

impl<'a> SecureCase<'a> {
    fn new(case: &'a ContractCase) -> Result<Self> {
        let security = Security::generate()?;
        let pod = security.pod_dir("pod", &format!("https://{}", case.tap.address(0)), "pod-token")?;
        let this = Self { case, security, pod };
        this.serve(0, this.security.ca(), LOOPBACK)?;
        Ok(this)
    }

    /// Gives an endpoint a certificate of this CA for this name, and closes all connections.
    fn serve(&self, endpoint: usize, ca: &TestCa, name: &str) -> Result<()> {
        let served = ca.issue("node", &[name])?;
        let roots = Arc::new(pki::trust_roots(self.security.client_ca().pem())?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, pki::provider());
        let mut config = ServerConfig::builder_with_provider(pki::provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier.allow_unauthenticated().build()?)
            .with_single_cert(pki::certificates(&served.cert_pem)?, pki::private_key(&served.key_pem)?)?;
        // As on a node, no TLS session is resumed.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        self.case.tap.secure(endpoint, TlsAcceptor::from(Arc::new(config)));
        self.case.tap.disconnect();
        Ok(())
    }

    /// Starts a driver with the pod directory and these variables.
    async fn driver(&self, variables: &[(&'static str, &str)]) -> Result<Driver> {
        self.case.tap.reset();
        self.case.driver_with(&[&[("HOLDFAST_POD_DIR", text(&self.pod))], variables].concat()).await
    }

    /// Writes a file of the pod directory, and returns its path.
    fn write(&self, name: &str, contents: &str) -> Result<PathBuf> {
        let path = self.pod.join(name);
        self.security.replace_file(&path, contents)?;
        Ok(path)
    }
}

/// Acquires a lock below the client's name, and returns the request that was granted.
async fn acquire(case: &ContractCase, driver: &Driver, lock: &str) -> Result<TappedRequest> {
    driver.call(case.command("lock", json!({ "lock": case.below(lock) }))).await?;
    case.tap.wait_success(format!("{CLAIMS} %2F{lock}/").as_str()).await
}

/// Releases such a lock on a new connection, and returns the request. Also for `lock run`, its process is not a new one.
async fn release(case: &ContractCase, driver: &Driver, lock: &str) -> Result<TappedRequest> {
    case.tap.reset();
    case.tap.disconnect();
    driver.call(case.command("release", json!({ "lock": case.below(lock) }))).await?;
    case.tap.wait_success("DELETE").await
}

/// Returns the name under which the holder of such a lock is listed.
async fn holder_name(case: &ContractCase, namespace: &str, lock: &str) -> Result<String> {
    let status = case.admin.get_lock_status(namespace, &case.below(lock), &ReadQuery::default()).await?;
    let holder = status.value.lock.holders.into_iter().next();
    let holder = holder.with_context(|| format!("the lock has no holder in the namespace {namespace}"))?;
    holder.label.or(holder.session_name).context("the holder has no name")
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_a_setting_comes_from_its_variable_or_else_from_the_pod_directory() -> Result<()> {
    for_each_holder(async |case| {
        let secure = SecureCase::new(case)?;
        for namespace in ["of-pod", "of-variable"] {
            case.admin.put_namespace(namespace).await?;
        }
        secure.write("namespace", "of-pod\n")?;
        let driver = secure.driver(&[]).await?;
        expect_token(&acquire(case, &driver, "pod").await?, Some("pod-token"))?;
        let name = holder_name(case, "of-pod", "pod").await?;
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        ensure!(name.starts_with(&format!("{host}:")), "the holder is {name}, not host:program");

        // Each of these differs from the pod directory, and the endpoint has no scheme.
        let other_ca = TestCa::generate("other CA")?;
        secure.serve(1, &other_ca, Security::TLS_NAME)?;
        let endpoint = case.tap.address(1).to_string();
        let ca_file = secure.write("other.crt", other_ca.pem())?;
        let variables = [
            ("HOLDFAST_ENDPOINT", endpoint.as_str()),
            ("HOLDFAST_NAMESPACE", "of-variable"),
            ("HOLDFAST_CA_FILE", text(&ca_file)),
            ("HOLDFAST_TOKEN", "variable-token"),
            ("HOLDFAST_TLS_SERVER_NAME", Security::TLS_NAME),
            ("HOLDFAST_CLIENT_NAME", "named"),
        ];
        let driver = secure.driver(&variables).await?;
        let request = acquire(case, &driver, "variables").await?;
        ensure!(request.endpoint == 1, "{request:?}");
        expect_token(&request, Some("variable-token"))?;
        let name = holder_name(case, "of-variable", "variables").await?;
        ensure!(name == "named", "the holder is {name}, despite HOLDFAST_CLIENT_NAME");
        Ok(())
    })
    .await
}

/// The CLI has a default endpoint.
#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_a_client_without_an_endpoint_does_not_start() -> Result<()> {
    for_each_client(async |case| {
        let error = case.driver_with(&[]).await.err().context("it has started")?;
        ensure!(format!("{error:#}").contains("HOLDFAST_ENDPOINT"), "the error names no remedy: {error:#}");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_a_token_goes_only_where_it_may() -> Result<()> {
    for_each_holder(async |case| {
        // The client tries plain HTTP, then another address with TLS, and then the pod's endpoint.
        let secure = SecureCase::new(case)?;
        secure.serve(1, secure.security.ca(), LOOPBACK)?;
        let endpoints = [2, 1, 0].map(|endpoint| case.tap.url(endpoint)).join(",");
        let pods = secure.pod.join("token");
        let other = secure.write("other", "file-token\n")?;
        for (lock, file, expected) in [
            ("unnamed", None, [Some("pod-token"), None, None]),
            ("named", Some(&pods), [Some("pod-token"), Some("pod-token"), None]),
            ("other", Some(&other), [Some("file-token"); 3]),
        ] {
            let mut variables = vec![("HOLDFAST_ENDPOINT", endpoints.as_str())];
            if let Some(file) = file {
                variables.extend([("HOLDFAST_TOKEN_FILE", text(file)), ("HOLDFAST_TOKEN", "overridden")]);
            }
            let driver = secure.driver(&variables).await?;
            for endpoint in [1, 2] {
                case.tap.on(at(endpoint, ""), Action::problem(ErrorCode::NoLeader));
            }
            acquire(case, &driver, lock).await?;
            for (endpoint, token) in expected.into_iter().enumerate() {
                let request = case.tap.wait_request(at(endpoint, "PUT")).await?;
                expect_token(&request, token).with_context(|| format!("HOLDFAST_TOKEN_FILE={file:?}"))?;
            }
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_a_token_travels_in_plaintext_only_to_an_endpoint_that_says_http() -> Result<()> {
    for_each_holder(async |case| {
        let secure = SecureCase::new(case)?;
        let file = secure.write("other", "file-token\n")?;
        // Without a CA, only its token can select TLS.
        std::fs::remove_file(secure.pod.join("ca.crt"))?;
        // The node serves plain HTTP, so it would grant the lock to a client that does not insist on TLS.
        let address = case.node.to_string();
        for source in [
            ("HOLDFAST_TOKEN", "variable-token"),
            ("HOLDFAST_TOKEN_FILE", text(&file)),
            ("HOLDFAST_POD_DIR", text(&secure.pod)),
        ] {
            let driver = case.driver_with(&[("HOLDFAST_ENDPOINT", &address), source]).await?;
            let result = soon(driver.send(&case.command("lock", json!({ "forever": true })))).await?;
            ensure!(!result["error"].is_null(), "with {source:?}, it has used plain HTTP: {result}");
            let message = result["error"]["message"].to_string() + &driver.file("warnings");
            ensure!(message.contains("start the endpoint with http://"), "no remedy in {message}");
        }

        // Nor does a redirect take the token elsewhere.
        let location = format!("Location: {}/v1/whoami", case.tap.url(2));
        let endpoint = case.tap.url(1);
        case.tap.on_next(1, at(1, CLAIMS), Action::response(307, &[&location], ""));
        let variables = [("HOLDFAST_ENDPOINT", endpoint.as_str()), ("HOLDFAST_TOKEN", "variable-token")];
        let driver = case.driver_with(&variables).await?;
        expect_token(&acquire(case, &driver, "plain").await?, Some("variable-token"))?;
        ensure!(case.tap.count(at(2, "")) == 0, "it has followed a redirect");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_an_endpoint_can_have_a_path() -> Result<()> {
    for_each_holder(async |case| {
        case.tap.on("", Action::EditPath(|path| path.replacen("/sub/path/v1/", "/v1/", 1)));
        let endpoint = format!("{}/sub/path", case.tap.address(0));
        let driver = case.driver_with(&[("HOLDFAST_ENDPOINT", &endpoint)]).await?;
        let request = acquire(case, &driver, "lock").await?;
        ensure!(request.path().starts_with("/sub/path/v1/namespaces/default/"), "{request:?}");
        expect_token(&request, None)
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_the_token_and_the_ca_are_read_again_unless_they_are_unusable() -> Result<()> {
    for_each_holder(async |case| {
        let secure = SecureCase::new(case)?;
        let driver = secure.driver(&[]).await?;
        acquire(case, &driver, "first").await?;

        let new_ca = TestCa::generate("new CA")?;
        secure.write("token", "new-token")?;
        secure.write("ca.crt", new_ca.pem())?;
        secure.serve(0, &new_ca, LOOPBACK)?;
        expect_token(&release(case, &driver, "first").await.context("with a new CA")?, Some("new-token"))?;

        acquire(case, &driver, "second").await?;
        std::fs::remove_file(secure.pod.join("token"))?;
        secure.write("ca.crt", "half of a certificate")?;
        expect_token(
            &release(case, &driver, "second").await.context("with unusable files")?,
            Some("new-token"),
        )
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_a_client_certificate_replaces_the_pods_token_and_is_read_again() -> Result<()> {
    for_each_holder(async |case| {
        let secure = SecureCase::new(case)?;
        let cert_file = secure.pod.join("client.crt");
        let key_file = secure.pod.join("client.key");
        let issue = |name: &str| {
            let issued = secure.security.client_ca().issue(name, &[name])?;
            secure.write("client.crt", &issued.cert_pem)?;
            secure.write("client.key", &issued.key_pem)?;
            anyhow::Ok(pki::certificates(&issued.cert_pem)?.first().map(|der| der.to_vec()))
        };
        let first = issue("first")?;
        let driver = secure
            .driver(&[("HOLDFAST_CERT_FILE", text(&cert_file)), ("HOLDFAST_KEY_FILE", text(&key_file))])
            .await?;
        let request = acquire(case, &driver, "first").await?;
        ensure!(request.certificate == first, "it has not presented its certificate");
        expect_token(&request, None)?;

        let second = issue("second")?;
        ensure!(
            release(case, &driver, "first").await?.certificate == second,
            "it has kept the old certificate"
        );

        acquire(case, &driver, "second").await?;
        secure.write("client.key", "half of a key")?;
        ensure!(
            release(case, &driver, "second").await?.certificate == second,
            "it has not kept the usable one"
        );
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c4_an_unknown_ca_at_every_endpoint_ends_a_wait() -> Result<()> {
    for_each_holder(async |case| {
        let _secure = SecureCase::new(case)?;
        // It trusts only the system's CAs.
        let endpoint = case.tap.url(0);
        let driver = case.driver_with(&[("HOLDFAST_ENDPOINT", &endpoint)]).await?;
        let result = driver.send(&case.command("lock", json!({ "forever": true }))).await?;
        ensure!(
            !result["error"].is_null() && case.tap.count("") == 0,
            "it has trusted an unknown CA: {result}"
        );
        ensure!(case.tap.failed_handshakes() > 0, "it has failed for another reason: {result}");

        case.tap.on(at(2, "CONNECT"), Action::page(403));
        let proxy = case.tap.url(2);
        let variables =
            [("HOLDFAST_ENDPOINT", endpoint.as_str()), ("HTTPS_PROXY", &proxy), ("NO_PROXY", "example.org")];
        let driver = case.driver_with(&variables).await?;
        let wait = case.command("lock", json!({ "forever": true }));
        let result = soon(driver.send(&wait)).await.context("beside a proxy that rejects the endpoint")?;
        ensure!(!result["error"].is_null() && case.tap.count(at(2, "CONNECT")) > 0, "{result}");
        Ok(())
    })
    .await
}

/// Serves a certificate that the client does not trust, for more than a round of attempts.
async fn untrusted_for_a_while(secure: &SecureCase<'_>) -> Result<()> {
    let tap = &secure.case.tap;
    let enough = tap.failed_handshakes() + 5;
    secure.serve(0, &TestCa::generate("unknown CA")?, LOOPBACK)?;
    poll("the client to go on trying", EVENT_TIMEOUT, async || match tap.failed_handshakes() {
        count if count < enough => Polled::NotYet(format!("{} more attempts are missing", enough - count)),
        _ => Polled::Ready(()),
    })
    .await?;
    tap.reset();
    secure.serve(0, secure.security.ca(), LOOPBACK)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_keepalives_and_established_watches_outlast_an_unknown_ca() -> Result<()> {
    for_each_holder(async |case| {
        let secure = SecureCase::new(case)?;
        let driver = secure.driver(&[]).await?;
        if !case.is_lock_run() {
            case.put("key", "old").await?;
            watch(case, &driver).await?;
            expect_next(&driver, &["old"]).await?;
            let change = async {
                untrusted_for_a_while(&secure).await?;
                case.put("key", "new").await
            };
            during(expect_next(&driver, &["new"]), change).await.context("the watch")?;
        }
        // The watch would make attempts too.
        drop(driver);
        let driver = secure.driver(&[]).await?;
        driver.call(case.command("lock", json!({ "ttl_ms": 9_000 }))).await?;
        untrusted_for_a_while(&secure).await?;
        case.tap.wait_success(KEEPALIVES).await?;
        ensure!(driver.holding().await? == 1, "it has lost its lock");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_the_proxy_is_the_last_resort_for_https_endpoints() -> Result<()> {
    for_each_holder(async |case| {
        let secure = SecureCase::new(case)?;
        // This port refuses connections. Only the proxy, which is endpoint 2, leads from it to endpoint 0.
        let closed = TcpSocket::new_v4()?;
        closed.bind(format!("{LOOPBACK}:0").parse()?)?;
        let hidden = closed.local_addr()?;
        let endpoints = format!("https://{hidden},{}", case.tap.url(1));
        let proxy = case.tap.url(2);
        for variable in ["HTTPS_PROXY", "https_proxy"] {
            let variables = [
                ("HOLDFAST_ENDPOINT", endpoints.as_str()),
                (variable, &proxy),
                ("NO_PROXY", "example.org,127.0"),
            ];
            let driver = secure.driver(&variables).await?;
            acquire(case, &driver, &format!("direct-{variable}")).await?;
            ensure!(case.tap.count(at(2, "")) == 0, "it has used the proxy before a direct endpoint");

            case.tap.on(at(1, ""), Action::problem(ErrorCode::NoLeader));
            case.tap.on(at(2, "CONNECT"), Action::Tunnel(case.tap.address(0)));
            let request = soon(acquire(case, &driver, variable)).await.context(variable)?;
            ensure!(request.endpoint == 0, "{request:?}");
            for request in case.tap.requests(at(2, "")) {
                ensure!(request.text.starts_with(&format!("CONNECT {hidden} ")), "the proxy got {request:?}");
            }
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c17_no_proxy_exempts_hosts_from_the_proxy() -> Result<()> {
    for_each_holder(async |case| {
        let secure = SecureCase::new(case)?;
        let proxy = case.tap.url(2);
        for (lock, variable, hosts) in [
            ("equal", "NO_PROXY", "example.org,127.0.0.1"),
            ("end", "no_proxy", "0.0.1"),
            ("all", "NO_PROXY", "*"),
        ] {
            let driver = secure.driver(&[("HTTPS_PROXY", &proxy), (variable, hosts)]).await?;
            case.tap.on_next(3, at(0, ""), Action::problem(ErrorCode::NoLeader));
            case.tap.on(at(2, ""), Action::page(502));
            acquire(case, &driver, lock).await?;
            ensure!(case.tap.count(at(2, "")) == 0, "it has used the proxy despite {variable}={hosts}");
        }
        Ok(())
    })
    .await
}
