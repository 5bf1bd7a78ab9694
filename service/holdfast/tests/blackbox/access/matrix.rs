//! Sends every operation of the OpenAPI document as every kind of caller, and compares the outcome with the right that the
//! operation declares.

use anyhow::{Context as _, Result, ensure};
use holdfast_api::access::Token;
use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest, document};
use holdfast_tests::harness::{AccessMode, Cluster, soak};
use serde_json::json;

use super::routes::{Api, Reply, sample};

/// The tenant whose data the requests aim at.
const NAMESPACE: &str = "payroll";
/// Stored in that tenant's values, sessions and claims.
const MARKER: &str = "payroll-confidential";
/// The session that holds the tenant's lock, election and lock set.
const SESSION: &str = "worker-7";
const CLAIM: &str = "held";
const SET: &str = "held-set";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Who {
    Anonymous,
    UnknownToken,
    /// An expired token of a subject that has the role `admin`.
    Expired,
    Unbound,
    Viewer,
    User,
    Owner,
    /// A `user` that owns [`SESSION`].
    Holder,
    /// The `owner` of another namespace.
    OtherTenant,
    Monitor,
    Backup,
    Admin,
    AdminToken,
}

use Who::*;

const EVERYONE: [Who; 13] = [
    Anonymous,
    UnknownToken,
    Expired,
    Unbound,
    Viewer,
    User,
    Owner,
    Holder,
    OtherTenant,
    Monitor,
    Backup,
    Admin,
    AdminToken,
];

impl Who {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn is_authenticated(self) -> bool {
        !matches!(self, Anonymous | UnknownToken | Expired)
    }

    fn binding(self) -> Option<(&'static str, Option<&'static str>)> {
        match self {
            Viewer => Some(("viewer", Some(NAMESPACE))),
            User | Holder => Some(("user", Some(NAMESPACE))),
            Owner => Some(("owner", Some(NAMESPACE))),
            OtherTenant => Some(("owner", Some("shop"))),
            Monitor => Some(("monitor", None)),
            Backup => Some(("backup", None)),
            Admin | Expired => Some(("admin", None)),
            Anonymous | UnknownToken | Unbound | AdminToken => None,
        }
    }

    fn has(self, right: &str) -> bool {
        let holders: &[Self] = match right {
            "none" => return true,
            "authenticated" => return self.is_authenticated(),
            "namespace" | "read keys" | "read locks" | "read elections" => &[Viewer, User, Holder, Owner],
            "write keys" | "acquire locks" | "acquire elections" => &[User, Holder, Owner],
            "break locks" | "publish keys" | "own namespace" => &[Owner],
            "session" => &[User, Holder, Owner, OtherTenant],
            "owner" => &[Holder],
            "monitor" => &[Monitor],
            "backup" => &[Backup],
            "admin" => &[],
            other => panic!("the matrix does not know the right {other:?}"),
        };
        holders.contains(&self) || matches!(self, Admin | AdminToken)
    }

    /// Returns the status of the denial that the caller gets, if any.
    fn denial(self, mode: AccessMode, operation: &ApiOperation) -> Option<u16> {
        let is_checked = match mode {
            AccessMode::Open if operation.is_secure_only() => return Some(404),
            AccessMode::Open => return (operation.needs_admin_token() && self != AdminToken).then_some(401),
            AccessMode::Permissive => {
                operation.needs_admin_token() || (operation.is_secure_only() && operation.right() == "admin")
            }
            AccessMode::Enforced => true,
        };
        (is_checked && !self.has(operation.right())).then_some(if self.is_authenticated() {
            403
        } else {
            401
        })
    }
}

/// Registers the credential and the binding of a caller, and returns its token.
async fn enroll(cluster: &Cluster, mode: AccessMode, who: Who) -> Result<Option<String>> {
    if who == Anonymous {
        return Ok(None);
    } else if who == AdminToken {
        return Ok(Some(cluster.security().admin_token().to_owned()));
    } else if who == UnknownToken || !mode.is_secure() {
        return Ok(Some("not-a-registered-token".to_owned()));
    }
    let token = cluster.create_token(&who.name()).await?;
    if who == Expired {
        let admin = Api::admin(cluster, 0)?;
        let list = admin.get("/v1/access/tokens").await?.expect(200)?.json();
        let records: Vec<Token> = serde_json::from_value(list["items"].clone())?;
        let record = records.iter().find(|record| record.subject.as_deref() == Some("token:expired"));
        let record = record.context("the token is not listed")?;
        let expired =
            json!({ "subject": record.subject, "sha256": record.sha256, "issued_at": 1, "expires_at": 2 });
        admin.put(&format!("/v1/access/tokens/{}", record.name), &expired).await?.expect(200)?;
    }
    if let Some((role, namespace)) = who.binding() {
        cluster.bind(&format!("token:{}", who.name()), role, namespace).await?;
    }
    Ok(Some(token))
}

/// Stores the tenant's data, and returns the fencing token of its election.
async fn populate(holder: &Api) -> Result<u64> {
    let at = |path: &str| format!("/v1/namespaces/{NAMESPACE}/{path}");
    holder.put(&at("config/app/settings"), &json!(MARKER)).await?.expect(201)?;
    let session = json!({ "ttl_ms": 600_000, "name": MARKER });
    holder.put(&format!("/v1/sessions/{SESSION}"), &session).await?.expect(201)?;
    let claim = json!({ "session": SESSION, "label": MARKER });
    holder.put(&at(&format!("locks/jobs%2Fnightly/claims/{CLAIM}")), &claim).await?.expect(201)?;
    let set = json!({ "session": SESSION, "label": MARKER, "locks": [{ "name": "a" }, { "name": "b" }] });
    holder.put(&at(&format!("lock-sets/{SET}")), &set).await?.expect(201)?;
    let elected = holder.put(&at(&format!("elections/scheduler/candidates/{CLAIM}")), &claim).await?;
    elected.expect(201)?.json()["fencing_token"].as_u64().context("no fencing token")
}

/// Returns the example request of an operation, aimed at the tenant's data. What it creates gets an id of its own.
fn request(operation: &'static ApiOperation, api: &Api, who: Who, elected: u64) -> SampleRequest<'static> {
    let mut request = sample(operation, api);
    let is_set = operation.path.contains("/lock-sets/");
    let creates = operation.right() == "session" || operation.right().starts_with("acquire");
    for (name, value) in &mut request.path {
        match name.as_str() {
            "namespace" => NAMESPACE.clone_into(value),
            "session" | "claim" if creates => *value = who.name(),
            "claim" => (if is_set { SET } else { CLAIM }).clone_into(value),
            _ => {}
        }
    }
    for (_, guard) in request.headers.iter_mut().filter(|(name, _)| name == "Holdfast-Guard") {
        *guard = format!("election=scheduler; token={elected}");
    }
    if let Some((_, body)) = request.body.as_mut().filter(|_| is_set) {
        *body = json!({ "session": who.name(), "locks": [{ "name": "a" }] }).to_string().into();
    }
    request
}

struct Case {
    who: Who,
    operation: &'static ApiOperation,
    api: Api,
    denial: Option<u16>,
}

impl Case {
    async fn send(&self, elected: u64) -> Result<(Reply, String)> {
        let reply = self.api.send_sample(&request(self.operation, &self.api, self.who, elected)).await?;
        let shown = format!("{} as {:?} at {}: {reply}", self.operation.name(), self.who, self.api.url);
        Ok((reply, shown))
    }
}

/// The long form sends every request to every node. The short form uses the nodes in turn, leaves out the public pages, and
/// gives most callers every third operation.
async fn run(mode: AccessMode, nodes: usize, callers: &[Who]) -> Result<()> {
    let cluster = Cluster::start_secure(nodes, mode).await?;
    let admin = Api::admin(&cluster, 0)?;
    for namespace in [NAMESPACE, "shop"] {
        admin.put(&format!("/v1/namespaces/{namespace}"), &json!({})).await?.expect(201)?;
    }
    let mut cases = Vec::new();
    let mut elected = 0;
    for (turn, who) in callers.iter().copied().enumerate() {
        let token = enroll(&cluster, mode, who).await?;
        let apis = (0..nodes).map(|node| Api::new(&cluster, node, token.as_deref()));
        let apis = apis.collect::<Result<Vec<_>>>()?;
        if who == Holder {
            elected = populate(&apis[0]).await?;
        }
        for (number, operation) in document().operations.iter().enumerate() {
            let is_sampled = matches!(who, Holder | OtherTenant) || (turn + number) % 3 == 0;
            if !soak::amount(is_sampled && operation.right() != "none", true) {
                continue;
            }
            let asked = apis
                .iter()
                .enumerate()
                .filter(|(node, _)| soak::amount(*node == (turn + number) % nodes, true));
            let denial = who.denial(mode, operation);
            cases.extend(asked.map(|(_, api)| Case { who, operation, api: api.clone(), denial }));
        }
    }

    let revision = async || {
        Ok::<_, anyhow::Error>(admin.get("/v1/namespaces").await?.expect(200)?.json()["revision"].clone())
    };
    let before = revision().await?;
    let (denied, mut allowed): (Vec<_>, Vec<_>) = cases.into_iter().partition(|case| case.denial.is_some());
    for case in &denied {
        let (reply, shown) = case.send(elected).await?;
        ensure!(Some(reply.status) == case.denial && !reply.text.contains(MARKER), "{shown}");
        ensure!(reply.json()["applied"] == "no", "{shown}");
        if reply.status == 403 && case.operation.right() != "owner" {
            ensure!(reply.json()["missing"].is_object() && reply.json()["hint"].is_string(), "{shown}");
        }
    }
    ensure!(revision().await? == before, "a denied request changed the store");

    // Reads come first and deletions last, so that each request finds the data.
    allowed.sort_by_key(|case| (case.operation.method != "GET", case.operation.method == "DELETE"));
    let mut markers_seen = 0;
    for case in &allowed {
        let (reply, shown) = case.send(elected).await?;
        ensure!(reply.status < 500 && ![401, 403, 429].contains(&reply.status), "{shown}");
        let may_read = !mode.is_enforced() || case.who.has("read keys") || case.who == Backup;
        ensure!(
            may_read
                || !(reply.text.contains(MARKER) || reply.text.contains(NAMESPACE))
                || case.operation.right() == "none",
            "{shown}"
        );
        markers_seen += usize::from(reply.text.contains(MARKER));
    }
    ensure!(markers_seen >= 10, "only {markers_seen} responses had the marker");
    Ok(())
}

#[tokio::test]
async fn enforced_mode_allows_exactly_the_declared_rights() -> Result<()> {
    run(AccessMode::Enforced, soak::amount(2, 3), &EVERYONE).await
}

#[tokio::test]
async fn permissive_mode_denies_only_administration() -> Result<()> {
    let callers = soak::amount(&[Anonymous, Holder][..], &EVERYONE);
    run(AccessMode::Permissive, soak::amount(1, 3), callers).await
}

#[tokio::test]
async fn open_mode_knows_only_the_admin_token() -> Result<()> {
    let callers = soak::amount(&[Holder][..], &[Anonymous, Holder, AdminToken]);
    run(AccessMode::Open, soak::amount(1, 3), callers).await
}
