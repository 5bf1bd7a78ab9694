//! The Java client's own tests, and the manual's Java examples, which are built from the packed jars outside the checkout.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{AccessMode, Binary, Cluster, Polled, Scratch, Shell, in_checkout, poll};
use jiff::Timestamp;
use tokio::process::{Child, Command};

use super::packages::MANUALS;
use super::{java, run, without_settings};

/// The time for three JVMs to start beside each other.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The period of the guide's job, in seconds.
const PERIOD: i64 = 3;

/// Runs tests of `clients/java/tests` on one of the class paths of `get-java-client`.
async fn suite(class_path: &str, selection: &[&str]) -> Result<()> {
    let scratch = Scratch::new()?;
    let temporary = format!("-Djava.io.tmpdir={}", scratch.path().display());
    let launcher = "org.junit.platform.console.ConsoleLauncher";
    let mut command = java(&["java", &format!("@{class_path}.args"), &temporary, launcher, "execute"]);
    command.args(["--fail-if-no-tests", "--disable-banner", "--disable-ansi-colors"]).args(selection);
    let printed = run(command.env("HOLDFAST_BIN", Binary::locate()?.path().canonicalize()?)).await?;
    ensure!(printed.contains(" 0 tests skipped") && printed.contains(" 0 tests aborted"), "{printed}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_tests_of_the_client_pass() -> Result<()> {
    suite("boot3", &["--select-package=dev.holdfast", "--exclude-tag=spring"]).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_tests_of_the_starter_pass_on_boot_3() -> Result<()> {
    suite("boot3", &["--select-package=dev.holdfast", "--include-tag=spring"]).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_tests_of_the_starter_pass_on_boot_4() -> Result<()> {
    suite("boot4", &["--select-package=dev.holdfast", "--include-tag=spring"]).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_tests_of_the_config_pass_without_spring_cloud() -> Result<()> {
    suite("no-cloud", &["--select-class=dev.holdfast.tests.SpringConfigTest"]).await
}

/// Returns the projects with the examples of a manual, one for each Spring Boot.
async fn projects(manual: &str) -> Result<Vec<PathBuf>> {
    let printed = run(without_settings(in_checkout(".ci/tools/get-java-examples")).arg(manual)).await?;
    let projects: Vec<_> = printed.lines().map(PathBuf::from).collect();
    ensure!(projects.len() == 2, "{printed}");
    Ok(projects)
}

/// Builds the command of the guide's application.
fn shop(project: &Path) -> Command {
    let mut command = without_settings("java");
    command
        .args(["-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-jar"])
        .arg(project.join("target/shop-1.jar"));
    command
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_examples_of_the_client_and_of_tests_run() -> Result<()> {
    for manual in MANUALS {
        run_examples(manual).await.context(manual)?;
    }
    Ok(())
}

async fn run_examples(manual: &str) -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let projects = projects(manual).await?;
    let script = r#"dev=$MAVEN_REPOSITORY/dev/holdfast
        libraries=$(tr : '\n' <tests/target/boot3.classpath | grep -E '/(httpcore5|jackson-core)-[^/]*$' | paste -sd:)
        java -cp "$(ls "$dev"/holdfast-client/*/*[0-9].jar | tail -n1):$libraries" "$0/Examples.java""#;
    let mut examples = java(&["sh", "-ec", script]);
    examples.arg(&projects[0]).env("HOLDFAST_ENDPOINT", cluster.endpoints().join(","));
    let expected = "held: true\nleader: 10.0.0.7:8080\ntheme: forest\n[put blog/theme]\n[delete blog/theme]\nport 8080\n";
    assert_eq!(run(&mut examples).await?, expected);

    for project in projects {
        let mut tests = java(&["mvn", "--batch-mode", "--offline", "surefire:test", "-f"]);
        tests.arg(project).env("HOLDFAST_BIN", Binary::locate()?.path().canonicalize()?);
        // The extension must hide this from Spring.
        let printed = run(tests.env("HOLDFAST_TOKEN_FILE", "/missing")).await?;
        ensure!(printed.contains("Tests run: 2, Failures: 0, Errors: 0, Skipped: 0\n"), "{printed}");
    }
    Ok(())
}

/// Replicas of the guide's application, which follow the releases of `shop/`.
struct Replicas {
    scratch: Scratch,
    processes: Vec<Child>,
}

impl Replicas {
    fn start(project: &Path, cluster: &Cluster) -> Result<Self> {
        let mut replicas = Self { scratch: Scratch::new()?, processes: Vec::new() };
        for number in 0..3 {
            let log = File::create(replicas.scratch.path().join(number.to_string()))?;
            let mut command = shop(project);
            command.args(["--holdfast.config.released=true", "--holdfast.leader-role=shop"]);
            command.env("HOLDFAST_ENDPOINT", cluster.endpoints().join(","));
            command.env("HOLDFAST_CLIENT_NAME", format!("shop-{number}"));
            replicas.processes.push(command.stderr(log.try_clone()?).stdout(log).spawn()?);
        }
        Ok(replicas)
    }

    fn log(&self) -> String {
        let read = |number: usize| std::fs::read_to_string(self.scratch.path().join(number.to_string()));
        (0..self.processes.len()).map(|number| read(number).unwrap_or_default()).collect()
    }

    /// Returns the pages of each report, by its time.
    fn reports(&self) -> BTreeMap<Timestamp, u32> {
        let parse = |line: &str| {
            let (pages, time) = line.strip_prefix("report of ")?.split_once(" pages at ")?;
            Some((time.parse().ok()?, pages.parse().ok()?))
        };
        self.log().lines().filter_map(parse).collect()
    }

    /// Waits for this many further reports, which must all have these pages.
    async fn expect_reports(&self, count: usize, pages: u32) -> Result<()> {
        let since = Timestamp::now();
        let seen = poll("reports", START_TIMEOUT, async || {
            match self.reports().split_off(&since).into_values().collect::<Vec<_>>() {
                seen if seen.len() >= count => Polled::Ready(seen),
                _ => Polled::NotYet(self.log()),
            }
        })
        .await?;
        ensure!(seen.iter().all(|seen| *seen == pages), "{seen:?} pages, not {pages}");
        Ok(())
    }
}

fn release(shell: &Shell, pages: &str) -> Result<()> {
    shell.text(&["config", "put", "shop/report/pages", pages])?;
    shell.text(&["config", "release", "create", "shop/"]).map(drop)
}

async fn three_replicas(project: &Path) -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let roll_out = |flags: &[&str]| shell.run(&[&["config", "release", "rollout", "shop/"], flags].concat());
    release(&shell, "10")?;
    ensure!(roll_out(&["--wait"])?.status.success());
    let replicas = Replicas::start(project, &cluster)?;
    poll("the replicas to start", START_TIMEOUT, async || match replicas.log() {
        log if log.matches("Started Shop").count() == 3 => Polled::Ready(()),
        log => Polled::NotYet(log),
    })
    .await?;

    let began = Timestamp::now();
    replicas.expect_reports(2, 10).await?;
    let leader = cluster.wait_leader().await?;
    cluster.node_mut(leader).kill()?;
    replicas.expect_reports(4, 10).await?;

    release(&shell, "20")?;
    let output = roll_out(&["--step=30%", "--pause=2s", "--wait"])?;
    ensure!(output.status.success(), "{output:?}\n{}", replicas.log());
    replicas.expect_reports(1, 20).await?;

    release(&shell, "many")?;
    ensure!(!roll_out(&["--step=30%", "--wait"])?.status.success(), "a bad release has passed");
    release(&shell, "30")?;
    ensure!(roll_out(&["--pause=1h"])?.status.success());
    poll("a report of the release", START_TIMEOUT, async || match replicas.reports().pop_last() {
        Some((_, 30)) => Polled::Ready(()),
        _ => Polled::NotYet(replicas.log()),
    })
    .await?;
    shell.text(&["config", "release", "abort", "shop/"])?;
    poll("the replicas to go back", START_TIMEOUT, async || match replicas.log() {
        log if log.matches("Applied the release v2").count() == 6 => Polled::Ready(()),
        log => Polled::NotYet(log),
    })
    .await?;
    replicas.expect_reports(2, 20).await?;

    // A run that waits for a new Raft leader begins late, but within its period.
    let periods: Vec<_> =
        replicas.reports().split_off(&began).keys().map(|time| time.as_second() / PERIOD).collect();
    ensure!(
        periods.windows(2).all(|pair| pair[1] == pair[0] + 1),
        "not once in each period:\n{}",
        replicas.log()
    );
    ensure!(replicas.log().matches("leading: true").count() == 1, "{}", replicas.log());
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn three_replicas_run_each_job_once_and_follow_releases() -> Result<()> {
    for project in projects("docs/guides").await? {
        Box::pin(three_replicas(&project)).await.with_context(|| project.display().to_string())?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn in_a_pod_the_application_needs_no_settings_and_names_a_missing_right() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let token = cluster.token_with_role("user", "user", None).await?;
    cluster.shell()?.with_env("HOLDFAST_TOKEN", &token).text(&[
        "config",
        "put",
        "shop/report/pages",
        "10",
    ])?;
    let endpoint = cluster.nodes()[0].api_url();
    let pod = |name: &str, token: &str| cluster.security().pod_dir(name, &endpoint, token);
    let unbound = pod("unbound", &cluster.create_token("unbound").await?)?;
    let reader = pod("reader", &cluster.token_with_role("reader", "viewer", None).await?)?;
    let user = pod("user", &token)?;
    for project in projects("docs/guides").await? {
        for (pod, missing) in [(&unbound, "shop/"), (&reader, "report")] {
            let output = shop(&project).env("HOLDFAST_POD_DIR", pod).output().await?;
            let printed = String::from_utf8_lossy(&output.stdout);
            let cause = printed.split_once("APPLICATION FAILED TO START").map_or("", |(_, cause)| cause);
            ensure!(
                !output.status.success() && cause.contains("forbidden") && cause.contains(missing),
                "{output:?}"
            );
        }
        let mut started = Replicas { scratch: Scratch::new()?, processes: Vec::new() };
        let log = File::create(started.scratch.path().join("0"))?;
        started.processes.push(shop(&project).env("HOLDFAST_POD_DIR", &user).stdout(log).spawn()?);
        started.expect_reports(1, 10).await?;
    }
    Ok(())
}
