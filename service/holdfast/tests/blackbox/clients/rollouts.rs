//! Rollouts to ordinary programs, none of which has code for shutting down. All fleets run at once, with the default pause.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::FutureExt;
use holdfast_api::client::Client;
use holdfast_api::releases::ReleaseStatus;
use holdfast_tests::harness::{Cluster, Polled, Scratch, Shell, in_checkout, poll};
use rustix::process::{Signal, kill_process, kill_process_group};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use super::driver::run_all;
use super::{pid_of, run, tool, typescript};

const PYTHON: &str = r#"
import os, holdfast
config = holdfast.Client().config(os.environ["PREFIX"], released=True)

async def asgi(scope, receive, send):
    raise NotImplementedError

def wsgi(environ, start_response):
    start_response("200 OK", [])
    return [config["mode"].encode()]
"#;

const NODE: &str = r#"
import { Client } from "holdfast-client";
await new Client().liveConfig(process.env.PREFIX, { released: true });
process.on("SIGHUP", () => process.exit(0));
setInterval(() => {}, 1000);
"#;

const GO: &str = r#"package main

import ("context"; "os"; "strings"; "time"; holdfast "holdfast.dev/client")

func main() {
	client, err := holdfast.FromEnvironment()
	if err != nil {
		panic(err)
	}
	config, err := client.Live(context.Background(), []string{os.Getenv("PREFIX")}, holdfast.LiveOptions{Released: true})
	if err != nil {
		panic(err)
	}
	defer config.Close()
	for range time.Tick(time.Second) {
		if config.Current().Text("mode") == "fatal" && !strings.HasSuffix(os.Getenv("HOLDFAST_CLIENT_NAME"), "-sturdy") {
			panic("fatal")
		}
	}
}
"#;

const TICK: Duration = Duration::from_millis(250);

/// A process that is killed with its workers when the test ends.
struct Pod {
    name: String,
    child: Child,
}

impl Drop for Pod {
    fn drop(&mut self) {
        if let Ok(pid) = pid_of(&self.child) {
            let _ = kill_process_group(pid, Signal::KILL);
        }
    }
}

#[derive(Clone, Copy)]
enum Program {
    Uvicorn,
    /// With two workers, each of which is recycled after this many requests.
    Gunicorn(u32),
    Node,
    Go,
}

struct Fleet<'a> {
    cluster: &'a Cluster,
    dir: &'a Path,
    prefix: String,
    program: Program,
    pods: Vec<Pod>,
}

impl<'a> Fleet<'a> {
    /// Starts the pods on a first release, and begins the rollout of a second one with this mode.
    async fn roll_out(
        place: (&'a Cluster, &'a Path),
        name: &str,
        program: Program,
        mode: &str,
    ) -> Result<Self> {
        let (cluster, dir) = place;
        let mut fleet = Self { cluster, dir, prefix: format!("{name}/"), program, pods: Vec::new() };
        fleet.release("good", &[])?;
        let names = match (program, mode) {
            (Program::Gunicorn(_), _) => vec!["old-0".to_owned()],
            (_, "fatal") => {
                (0..10).map(|n| format!("old-{n}{}", if n < 2 { "-sturdy" } else { "" })).collect()
            }
            _ => (0..3).map(|n| format!("old-{n}")).collect(),
        };
        for name in &names {
            fleet.start(name)?;
        }
        let all_have_reported = async || match fleet.status().await {
            Ok(status)
                if names
                    .iter()
                    .all(|name| status.consumers.iter().any(|it| it.name == *name && it.up_to_date)) =>
            {
                Polled::Ready(())
            }
            other => Polled::NotYet(format!("{other:?}")),
        };
        poll("the pods to report", Duration::from_secs(120), all_have_reported).await?;
        fleet.release(mode, &["--step=20%", "--deadline=3m"])?;
        Ok(fleet)
    }

    fn release(&self, mode: &str, flags: &[&str]) -> Result<()> {
        let shell = Shell::at(&self.cluster.endpoints())?;
        shell.text(&["config", "put", &format!("{}mode", self.prefix), mode])?;
        shell.text(&["config", "release", "create", &self.prefix])?;
        shell.text(&[&["config", "release", "rollout", &self.prefix], flags].concat()).map(drop)
    }

    fn socket(&self, pod: &str) -> String {
        format!("{}/{}-{pod}", self.dir.display(), self.prefix.trim_end_matches('/'))
    }

    fn start(&mut self, name: &str) -> Result<()> {
        let mut command: Command = match self.program {
            Program::Uvicorn => tool("uvicorn"),
            Program::Gunicorn(_) => tool("gunicorn"),
            Program::Node => typescript(&["node", "--input-type=module", "--eval", NODE]),
            Program::Go => tool(self.dir.join("example")),
        };
        match self.program {
            Program::Uvicorn => command.args(["app:asgi", "--lifespan=off", "--uds", &self.socket(name)]),
            Program::Gunicorn(requests) => command
                .args(["app:wsgi", "--workers=2", "--bind", &format!("unix:{}", self.socket(name))])
                .args([
                    format!("--max-requests={requests}"),
                    format!("--max-requests-jitter={}", requests / 4),
                ]),
            Program::Node | Program::Go => &mut command,
        };
        command
            .env("HOLDFAST_ENDPOINT", self.cluster.endpoints().join(","))
            .env("HOLDFAST_CLIENT_NAME", name)
            .env("PREFIX", &self.prefix)
            .env("PYTHONPATH", std::env::join_paths([self.dir, &in_checkout("clients/python/src")])?)
            .env("XDG_RUNTIME_DIR", self.dir);
        let child = command.process_group(0).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        self.pods.push(Pod { name: name.to_owned(), child });
        Ok(())
    }

    async fn status(&self) -> Result<ReleaseStatus> {
        Ok(Client::new(self.cluster.endpoints())?.release_status("default", &self.prefix).await?.value)
    }

    /// Calls `tick` until the rollout has ended, and checks which release is current then.
    async fn ends_with(
        &mut self,
        current: &str,
        mut tick: impl AsyncFnMut(&mut Self, &ReleaseStatus) -> Result<()>,
    ) -> Result<()> {
        loop {
            let status = self.status().await?;
            if status.rollout.is_none() {
                ensure!(status.current.as_deref() == Some(current), "{:?}", status.withdrawn_because);
                return Ok(());
            }
            tick(self, &status).await?;
            tokio::time::sleep(TICK).await;
        }
    }
}

/// In each step, a signal ends one pod that runs the release, and another takes over.
async fn good_beside_a_signal(
    place: (&Cluster, &Path),
    name: &str,
    program: Program,
    signal: Signal,
) -> Result<()> {
    let mut fleet = Fleet::roll_out(place, name, program, "better").await?;
    let mut ended = 0;
    let tick = async |fleet: &mut Fleet<'_>, status: &ReleaseStatus| {
        let runs_it = |pod: &Pod| {
            status.consumers.iter().any(|it| it.name == pod.name && it.release.as_deref() == Some("v2"))
        };
        let step = status.rollout.as_ref().context("it is in progress")?.begun;
        if let Some(index) = fleet.pods.iter().position(runs_it).filter(|_| ended < step) {
            let mut pod = fleet.pods.remove(index);
            kill_process(pid_of(&pod.child)?, signal)?;
            pod.child.wait().await?;
            ended += 1;
            fleet.start(&format!("new-{ended}"))?;
        }
        Ok(())
    };
    fleet.ends_with("v2", tick).await?;
    ensure!(ended == 2, "{ended} pods have ended");
    Ok(())
}

async fn good_beside_recycled_workers(place: (&Cluster, &Path), name: &str, life_seconds: u32) -> Result<()> {
    // Two workers share four requests a second.
    let mut fleet = Fleet::roll_out(place, name, Program::Gunicorn(2 * life_seconds), "better").await?;
    let mut most = 0;
    let tick = async |fleet: &mut Fleet<'_>, status: &ReleaseStatus| {
        most = status.consumers.len().max(most);
        let mut stream = UnixStream::connect(fleet.socket("old-0")).await?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
        stream.read_to_end(&mut Vec::new()).await?;
        Ok(())
    };
    fleet.ends_with("v2", tick).await?;
    // A worker that has ended is listed for some time beside the next.
    ensure!(most > 2, "no worker was recycled");
    Ok(())
}

async fn bad_if_it_ends_eight_of_ten(place: (&Cluster, &Path), name: &str, is_replaced: bool) -> Result<()> {
    let mut fleet = Fleet::roll_out(place, name, Program::Go, "fatal").await?;
    let mut dead = Vec::new();
    let tick = async |fleet: &mut Fleet<'_>, _: &ReleaseStatus| {
        let ended =
            Vec::from_iter(fleet.pods.extract_if(.., |pod| matches!(pod.child.try_wait(), Ok(Some(_)))));
        for pod in ended {
            dead.push(pod.name.clone());
            if is_replaced {
                fleet.start(&format!("new-{}", dead.len()))?;
            }
        }
        Ok(())
    };
    fleet.ends_with("v1", tick).await?;
    let old = dead.iter().filter(|name| name.starts_with("old-")).count();
    ensure!((1..=3).contains(&old), "the first step has two places, and these have died: {dead:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "the long form of the unit tests of the decision of a rollout: make soak"]
async fn good_releases_become_current_and_fatal_ones_do_not_with_ordinary_programs() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    std::fs::write(scratch.path().join("app.py"), PYTHON)?;
    std::fs::write(scratch.path().join("main.go"), GO)?;
    let build = r#"go mod init example; go mod edit -replace "holdfast.dev/client=$0"; go get holdfast.dev/client; go build"#;
    run(tool("sh").args(["-euc", build]).arg(in_checkout("clients/go")).current_dir(scratch.path())).await?;
    let place = (&cluster, scratch.path());
    let signalled =
        |name, program, signal| (name, good_beside_a_signal(place, name, program, signal).boxed_local());
    run_all([
        signalled("uvicorn", Program::Uvicorn, Signal::TERM),
        signalled("node", Program::Node, Signal::TERM),
        signalled("node-exit", Program::Node, Signal::HUP),
        signalled("go", Program::Go, Signal::TERM),
        ("gunicorn-20", good_beside_recycled_workers(place, "gunicorn-20", 20).boxed_local()),
        ("gunicorn-45", good_beside_recycled_workers(place, "gunicorn-45", 45).boxed_local()),
        ("fatal", bad_if_it_ends_eight_of_ten(place, "fatal", false).boxed_local()),
        ("fatal-replaced", bad_if_it_ends_eight_of_ten(place, "fatal-replaced", true).boxed_local()),
    ])
    .await
}
