//! Two Kubernetes clusters with different issuers are two regions, as in `docs/guides/standby.md`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_crds::HoldfastCluster;
use serde_json::{Value, json};

use crate::applications::{self, Application};
use crate::cluster::{KubeCluster, is, is_blocked_by};
use crate::consumers::certificates;
use crate::examples::{self, UserShell};
use crate::habits::{self, Git};
use crate::helm_release::{HelmRelease, chart, values_within};
use crate::kube::Kube;
use crate::nodes::NodeControl;
use crate::operator_killer::OperatorKiller;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

/// A tenant that both regions have, and one of only the first.
pub(crate) const SHOP: &str = "standby-shop";
pub(crate) const ONLY_EU: &str = "standby-eu";
/// The addresses at which the regions reach each other. `tests/kubernetes/local-cluster/link` sets them.
const EU: &str = "10.198.0.1";
const US: &str = "10.198.0.2";
const NODE_PORT: u16 = 30_700;
const PAUSE_MAX: Duration = Duration::from_secs(5);

struct Region {
    cluster: KubeCluster,
    release: HelmRelease,
    nodes: NodeControl,
    git: Git,
    shell: UserShell,
    url: String,
}

/// The fault that is injected during a switch.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    OperatorsAreKilled,
    NodesAreCordoned,
    PrimaryIsResumed,
}

pub(crate) async fn run_steps(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    let is_linked = suite.kube.try_kubectl(&["config", "get-contexts", "us"]).await?.code == Some(0);
    let Some(nodes) = nodes.filter(|_| is_linked) else {
        suite.skip("a switch of regions", "the two clusters of tests/kubernetes/local-cluster");
        return Ok(());
    };
    let installed = async {
        let far = suite.kube.at("us");
        far.create_namespace().await?;
        crate::install_crds(&far).await?;
        let eu = Region::install(suite.kube.at("eu"), nodes.clone(), EU, &[SHOP, ONLY_EU]);
        let (eu, us) = tokio::try_join!(eu, Region::install(far, nodes.far(), US, &[SHOP]))?;
        eu.git.apply().await?;
        eu.cluster.settled().await?;
        anyhow::Ok((eu, us))
    };
    let (eu, us) = suite.stage("an enforced primary starts", installed).await?;
    suite.stage("the guide creates its standby in another Kubernetes", follow(&eu, &us)).await?;

    let switches = async {
        let holders = suite.stage("tenants of both regions take locks", start_holders(&eu, &us)).await?;
        for trouble in [Trouble::OperatorsAreKilled, Trouble::NodesAreCordoned, Trouble::PrimaryIsResumed] {
            let title = format!("they keep them through a switch there and back: {trouble:?}");
            suite.step(&title, there_and_back(suite, &eu, &us, &holders, trouble)).await?;
        }
        let withdrawn = withdraw(&eu, &us, &holders[4]);
        suite
            .step("each region withdraws its own certificates, and a switch ends no right", withdrawn)
            .await?;
        for holder in holders {
            holder.stop().await?;
        }
        Ok(())
    };
    eu.git.during(us.git.during(switches)).await?;
    let forced = us.git.during(by_force(suite, &eu, &us));
    suite.step("a forced switch retires the lost region, which Git cannot bring back", forced).await?;
    tokio::try_join!(eu.release.uninstall(), us.release.uninstall()).map(drop)
}

impl Region {
    async fn install(kube: Kube, nodes: NodeControl, address: &str, tenants: &[&str]) -> Result<Self> {
        for tenant in tenants {
            kube.within(tenant).create_namespace().await?;
        }
        let mut values = values_within(kube.namespace());
        values["watchNamespaces"] = json!([&[kube.namespace()], tenants].concat());
        let release = HelmRelease::install(&kube, "holdfast-standby", &chart(), &values).await?;
        habits::create_key(&kube).await?;
        let selector = json!({ "holdfast.dev/cluster": "prod", "app.kubernetes.io/name": "holdfast-node" });
        let ports = json!([{ "port": 7700, "nodePort": NODE_PORT }]);
        kube.make(
            "Service",
            "external",
            &json!({ "type": "NodePort", "selector": selector, "ports": ports }),
        )
        .await?;

        let mut spec = habits::spec();
        spec["security"] = json!({ "mode": "Enforced", "tenants": ["*"], "clientCertificates": true, "tls": { "extraNames": [address] } });
        let cluster = KubeCluster::named(&kube, "prod");
        let git = Git::new(&cluster, spec);
        let shell = UserShell::open(&kube).await?;
        Ok(Self { cluster, release, nodes, git, shell, url: format!("https://{address}:{NODE_PORT}") })
    }

    async fn await_switch_ready(&self) -> Result<()> {
        let is_ready =
            |it: &HoldfastCluster| ["Ready", "Following", "SwitchReady"].iter().all(|kind| is(it, kind));
        self.cluster.until("to be ready for a switch", is_ready).await
    }

    async fn await_failure_of(&self, check: &str) -> Result<()> {
        let failure = format!("check `{check}` failed");
        let has_failed = |it: &HoldfastCluster| {
            let mut conditions = it.status.iter().flat_map(|status| &status.conditions);
            conditions.any(|it| it.type_ == "SwitchReady" && it.message.contains(&failure))
        };
        self.cluster.until(&format!("to fail the check {check}"), has_failed).await
    }

    /// Puts the present `spec.standby` into Git.
    async fn commit(&self) -> Result<()> {
        let standby = json!(self.cluster.read().await?.spec.standby);
        self.git.spec.borrow_mut()["standby"] = standby;
        Ok(())
    }

    /// Makes the members accept the client certificates of the other region.
    async fn trust_clients_of(&self, other: &Self) -> Result<()> {
        let get = ["get", "configmap", "prod-clients.ca", r"--output=jsonpath={.data.ca\.crt}"];
        let ca = format!("--from-literal=ca.crt={}", other.cluster.kube.kubectl(&get).await?);
        self.cluster.kube.kubectl(&["create", "configmap", "other-clients", &ca]).await?;
        self.git.spec.borrow_mut()["security"]["clientCA"] = json!({ "configMapName": "other-clients" });
        self.git.apply().await?;
        let kube = &self.cluster.kube;
        let is_bundled = async || {
            ensure!(certificates(kube, "prod-clients.ca", "ca.crt").await?.len() == 2, "the Secret lacks it");
            Ok(())
        };
        eventually("the other CA to be trusted", TIMEOUT, is_bundled).await?;
        // A kubelet otherwise takes up to 90 s to update the Secret.
        kube.kubectl(&["annotate", "pods", "--all", "refreshed=once"]).await.map(drop)
    }

    fn endpoints_with(&self, other: &Self) -> String {
        format!("https://prod.{}.svc:7700,{}", self.cluster.kube.namespace(), other.url)
    }

    async fn promote_in_git(&self, mode: &str) -> Result<()> {
        let status = self.cluster.read().await?.status.and_then(|status| status.standby);
        let primary = status.context("it is no standby")?.primary_cluster_id;
        self.git.spec.borrow_mut()["standby"]["promote"] = json!({ "mode": mode, "clusterId": primary });
        self.git.apply().await
    }

    /// Returns whether the region accepts a write at once.
    async fn is_active(&self, client: &Application) -> Result<bool> {
        let put = ["config", "put", "probe", "yes", "--timeout=300ms", "--endpoint", &self.url];
        Ok(client.holdfast(&put).await?.code == Some(0))
    }
}

/// Runs the guide, with the addresses of these clusters and the spec that they have in Git.
async fn follow(eu: &Region, us: &Region) -> Result<()> {
    let own = us.git.spec.borrow().as_object().cloned().unwrap_or_default();
    let fields = Vec::from_iter(own.iter().map(|(name, value)| format!("  {name}: {value}"))).join("\n");
    let script = examples::STANDBY.scripts()?.join("\n");
    let guide = "  security: {mode: Enforced, tenants: [\"*\"], tls: {extraNames: [prod.us.example.org]}}";
    ensure!(script.contains(guide), "the guide has changed");
    let script = script.replace(guide, &fields).replace("https://prod.eu.example.org:7700", &eu.url);
    eu.shell.run(&script.replace("https://prod.us.example.org:7700", &us.url)).await?;
    tokio::try_join!(eu.commit(), us.commit(), eu.cluster.settled(), us.await_failure_of("access"))?;
    tokio::try_join!(eu.trust_clients_of(us), us.trust_clients_of(eu))?;
    us.await_switch_ready().await?;
    let status = us.cluster.read().await?.status.context("it has no status")?;
    ensure!(status.cluster_id.is_none() && status.standby.is_some_and(|it| it.complete_as_of.is_some()));
    Ok(())
}

/// Starts pods that list their own region and the other one.
async fn start_holders(eu: &Region, us: &Region) -> Result<Vec<Application>> {
    let start = async |own: &Region, other: &Region, tenant: &str, name: &str| {
        let kube = own.cluster.kube.within(tenant);
        let env = json!([
            { "name": "HOLDFAST_ENDPOINT", "value": own.endpoints_with(other) },
            { "name": "HOLDFAST_TOKEN_FILE", "value": "/var/run/secrets/holdfast.dev/token" },
        ]);
        Application::start_with_env(&kube, &own.cluster, name, &env).await
    };
    let (first, second, third) = tokio::try_join!(
        start(eu, us, SHOP, "eu"),
        start(us, eu, SHOP, "us"),
        start(eu, us, ONLY_EU, "only")
    )?;
    let mut holders = vec![first, second, third];
    for (own, other, name) in [(eu, us, "eu-certificate"), (us, eu, "us-certificate")] {
        holders.push(start_with_certificate(own, other, name).await?);
    }
    Ok(holders)
}

/// Starts a pod with the certificate of a `HoldfastAccess` that both regions have.
async fn start_with_certificate(own: &Region, other: &Region, name: &str) -> Result<Application> {
    let home = own.cluster.kube.namespace();
    let spec = json!({ "clusterRef": "prod", "clusterNamespace": home, "role": "user", "certificate": { "secretName": name } });
    let shops = [own, other].map(|region| region.cluster.kube.within(SHOP));
    tokio::try_join!(
        applications::grant(&shops[0], name, &spec),
        applications::grant(&shops[1], name, &spec)
    )?;
    Application::start_with_certificate(&shops[0], name, &own.endpoints_with(other)).await
}

/// Deletes the resource of a holder in the standby's region.
async fn withdraw(active: &Region, standby: &Region, holder: &Application) -> Result<()> {
    let shop = standby.cluster.kube.within(SHOP);
    shop.delete("holdfastaccess/us-certificate").await?;
    let is_lost = async || {
        ensure!(holder.still_holds().await.is_err(), "it still holds its lock");
        Ok(())
    };
    eventually("the certificate to be rejected", TIMEOUT, is_lost).await?;

    let refuses = |it: &HoldfastCluster| !is(it, "SwitchReady");
    standby.cluster.until("to miss the rights of the active region", refuses).await?;
    let shown = standby.shell.run("kubectl holdfast switchover prod --dry-run 2>&1 || true").await?;
    ensure!(shown.contains("check `grants` failed") && shown.contains("us-certificate"), "{shown}");
    active.cluster.kube.within(SHOP).delete("holdfastaccess/us-certificate").await?;
    standby.await_switch_ready().await
}

async fn there_and_back(
    suite: &Suite,
    eu: &Region,
    us: &Region,
    holders: &[Application],
    trouble: Trouble,
) -> Result<()> {
    let pvcs = tokio::try_join!(eu.cluster.pvcs(), us.cluster.pvcs())?;
    // The promotion stays in Git, and must not be repeated after the switch back.
    switch(suite, eu, us, holders, trouble, us.promote_in_git("Planned")).await?;
    let command = examples::SWITCH.scripts()?.remove(0).replace("--context us", "--context eu");
    let by_command = async {
        let shown = eu.shell.run(&command).await?;
        ensure!(shown.contains("handover: ok") && shown.contains("Nothing is lost"), "{shown}");
        Ok(())
    };
    switch(suite, us, eu, holders, trouble, by_command).await?;
    ensure!(tokio::try_join!(eu.cluster.pvcs(), us.cluster.pvcs())? == pvcs, "a PVC was replaced");
    Ok(())
}

/// Switches under writes, and waits until the old region follows the new one.
async fn switch(
    suite: &Suite,
    old: &Region,
    new: &Region,
    holders: &[Application],
    trouble: Trouble,
    request: impl Future<Output = Result<()>>,
) -> Result<()> {
    let began = Instant::now();
    let switched = async {
        Box::pin(request).await?;
        let is_active =
            |it: &HoldfastCluster| it.status.as_ref().is_some_and(|status| status.cluster_id.is_some());
        new.cluster.until("to take over", is_active).await?;
        tokio::try_join!(new.cluster.settled(), old.await_switch_ready()).map(drop)
    };
    let mut pause = Duration::ZERO;
    tokio::select! {
        switched = Box::pin(with_trouble(suite, old, new, trouble, switched)) => switched,
        failed = Box::pin(write(&holders[0], &mut pause)) => failed,
        failed = Box::pin(check_one_is_active(old, new, &holders[1])) => failed,
    }?;
    suite.bound("the longest write", pause, PAUSE_MAX);
    suite.report(&format!("both regions were Ready again after {:.0?}", began.elapsed()));
    for holder in holders {
        holder.still_holds().await?;
    }
    ensure!(
        is(&new.cluster.read().await?, "PrimaryRetired") && !is(&old.cluster.read().await?, "PrimaryRetired")
    );
    Ok(())
}

async fn with_trouble(
    suite: &Suite,
    old: &Region,
    new: &Region,
    trouble: Trouble,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    match trouble {
        Trouble::OperatorsAreKilled => {
            let mut of_old = OperatorKiller::new(&old.release, Some(&old.nodes))?;
            let mut of_new = OperatorKiller::new(&new.release, Some(&new.nodes))?;
            of_old.during(of_new.during(work)).await?;
            suite.report(&format!(
                "the operators were killed after {:?} and {:?}",
                of_new.killed_after(),
                of_old.killed_after()
            ));
            ensure!(
                of_new.has_interrupted("Switch") && of_old.has_interrupted("Demote"),
                "a step was not interrupted"
            );
            Ok(())
        }
        Trouble::NodesAreCordoned => {
            let all = "--selector=kubernetes.io/os=linux";
            new.cluster.kube.kubectl(&["cordon", all]).await?;
            Box::pin(work).await?;
            new.cluster.kube.kubectl(&["uncordon", all]).await.map(drop)
        }
        Trouble::PrimaryIsResumed => {
            let resumes = async {
                loop {
                    // It fails from the handover on.
                    drop(old.cluster.holdfast(&["cluster", "resume", "--timeout=1s"]).await);
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            };
            tokio::select! {
                worked = Box::pin(work) => worked,
                never = resumes => never,
            }
        }
    }
}

/// Writes for ever, each time on the condition that the last write is still there. Records the longest time that one took.
async fn write(client: &Application, longest: &mut Duration) -> Result<()> {
    let mut condition = Vec::new();
    loop {
        let mut put = vec!["config", "put", "chain", "value", "--timeout=30s", "--output=json"];
        put.extend(condition.iter().map(String::as_str));
        let began = Instant::now();
        let written: Value = serde_json::from_str(&client.holdfast(&put).await?.text()?)?;
        *longest = began.elapsed().max(*longest);
        condition = vec![format!("--if-match={}", written["mod_revision"])];
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Fails if the old region accepts a write after the new one has.
async fn check_one_is_active(old: &Region, new: &Region, client: &Application) -> Result<()> {
    loop {
        ensure!(!(new.is_active(client).await? && old.is_active(client).await?), "both regions are active");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn by_force(suite: &Suite, old: &Region, new: &Region) -> Result<()> {
    let token = old.cluster.token("other").await?;
    old.cluster.put("key", "last").await?;
    eventually("the write to arrive", TIMEOUT, async || {
        new.cluster.holdfast(&["config", "get", "--stale", "key"]).await?.text()
    })
    .await?;
    // The command would set the fields that Git has.
    new.git.spec.borrow_mut()["standby"].as_object_mut().context("it has spec.standby")?.remove("promote");
    new.git.apply().await?;
    let force = "kubectl holdfast switchover prod --force --quiet-period 1s";
    let refused = new.shell.run(&format!("{force} 2>&1 || echo exit $?")).await?;
    ensure!(refused.contains("still serves") && refused.contains("exit 4"), "{refused}");

    new.promote_in_git("Forced").await?;
    new.cluster.until("to refuse", |resource| is_blocked_by(resource, "SwitchRefused")).await?;

    old.cluster.edit(&json!({ "hibernate": true })).await?;
    old.cluster.gone().await?;
    let stays_standby = |it: &HoldfastCluster| !is(it, "Following") && is_blocked_by(it, "SwitchRefused");
    new.cluster.until("to stay a standby", stays_standby).await?;
    new.git.spec.borrow_mut()["standby"].as_object_mut().context("it has spec.standby")?.remove("promote");
    new.git.apply().await?;
    let began = Instant::now();
    let shown = new.shell.run(force).await?;
    suite.report(&format!("the forced switch took {:.1?}", began.elapsed()));
    ensure!(shown.contains("may be lost"), "{shown}");
    new.cluster.settled().await?;
    ensure!(!is(&new.cluster.read().await?, "PrimaryRetired"));
    ensure!(
        new.cluster.value("key").await?.as_deref() == Some("last")
            && token < new.cluster.token("other").await?
    );
    let shop = new.cluster.kube.within(SHOP);
    let (is_written, log) =
        applications::run_once(&shop, &new.cluster, "after", &["config", "put", "after", "yes"]).await?;
    ensure!(is_written, "the tenant is locked out: {log}");

    old.cluster.edit(&json!({ "hibernate": false })).await?;
    new.cluster.until("to retire its old primary", |resource| is(resource, "PrimaryRetired")).await?;
    old.cluster.kube.wait(&old.cluster.object(), "jsonpath={.status.phase}=Retired", TIMEOUT).await?;
    let has_settled = |it: &HoldfastCluster| {
        is_blocked_by(it, "Retired") && !is(it, "Reconciling") && !is(it, "Progressing")
    };
    old.cluster.until("to report that it is replaced", has_settled).await?;

    // Git has the manifest from before there was a standby.
    let kube = &old.cluster.kube;
    let standby =
        old.git.spec.borrow_mut().as_object_mut().and_then(|spec| spec.remove("standby")).unwrap_or_default();
    old.cluster.delete().await?;
    kube.kubectl(&["delete", "persistentvolumeclaims", "--all"]).await?;
    old.git.apply().await?;
    old.cluster
        .until("to refuse a second cluster", |resource| is_blocked_by(resource, "ForeignData"))
        .await?;
    ensure!(old.cluster.pods().await?.is_empty());
    old.git.spec.borrow_mut()["standby"] = standby;
    old.git.apply().await?;

    // The new resource has new CAs, for its members and for its clients.
    old.await_failure_of("access").await?;
    let clients =
        kube.kubectl(&["get", "configmap", "prod-clients.ca", r"--output=jsonpath={.data.ca\.crt}"]).await?;
    new.cluster.kube.patch("configmap/other-clients", &json!({ "data": { "ca.crt": clients } })).await?;
    old.await_failure_of("trust").await?;
    let ca = kube.kubectl(&["get", "secret", "prod-tls", r"--output=jsonpath={.data.ca\.crt}"]).await?;
    new.cluster.kube.patch("secret/other-region", &json!({ "data": { "ca.crt": ca } })).await?;
    old.await_switch_ready().await
}
