//! Rollouts whose consumers fall ill, and rollouts together with secrets, rights, the audit log and a restore.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::access::{Resource, Role, Rule, Verb};
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, Metrics, Node, NodeOptions, Polled, Scratch, Shell, poll, write_program,
};

use super::layers::config;
use super::sync::{Running, contains};
use crate::cli::config::{CONFLICT, FAILED, node, put, text};

fn release(shell: &Shell, mode: &str) -> Result<()> {
    put(shell, "app/mode", mode)?;
    shell.text(&config("release create app/")).map(drop)
}

fn release_first(shell: &Shell) -> Result<()> {
    release(shell, "good")?;
    shell.text(&config("release rollout app/")).map(drop)
}

/// Runs a rollout that must be withdrawn, and returns all that it prints.
fn withdrawn(shell: &Shell, flags: &str) -> Result<String> {
    let output = shell.run(&config(&format!("release rollout app/ --wait=1m {flags}")))?;
    ensure!(output.status.code() == Some(FAILED), "{output:?}");
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

async fn status_shows(shell: &Shell, wanted: &str) -> Result<()> {
    poll(wanted, Duration::from_secs(60), async || match shell.text(&config("release status app/")) {
        Ok(status) if status.contains(wanted) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

#[tokio::test]
async fn illness_and_a_deadline_withdraw_a_release_and_only_a_current_one_is_saved() -> Result<()> {
    let scratch = Scratch::new()?;
    let [folder, log, cache, audit] = ["conf", "log", "cache", "audit"].map(|name| scratch.path().join(name));
    let options = NodeOptions { args: vec![format!("--audit-file={}", text(&audit)?)], env: Vec::new() };
    let cluster = Cluster::start_with(1, &options).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    release_first(&shell)?;
    shell.text(&config(&format!("sync app/ {} --released --once", text(&folder)?)))?;
    let flags =
        ["--released", "--health", "grep -v ill {}/mode", "--health-failures=2", "--cache", text(&cache)?];
    let _sync = Running::sync(&shell, &folder, &log, &flags)?;
    contains(&cache, "good").await?;
    status_shows(&shell, "1 of 1 up to date").await?;

    release(&shell, "ill")?;
    let printed = withdrawn(&shell, "--pause 0")?;
    ensure!(printed.contains("failed while it ran the release: unhealthy (2x)"), "{printed}");
    contains(&audit, r#""action":"withdraw-release","resource":"default/keys/app/*","release":"v2""#).await?;
    release(&shell, "better")?;
    let printed = withdrawn(&shell, "--step zone=none --pause 0 --deadline 1s")?;
    ensure!(
        printed.contains("deadline of 1s while it waited for a running consumer that the step zone=none"),
        "{printed}"
    );
    let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[0].ops_url()).await?;
    assert_eq!(metrics.value("holdfast_rollouts_withdrawn_total", &[("cause", "failure")]), Some(1.0));

    shell.text(&config("release rollout app/ --pause 1h"))?;
    status_shows(&shell, "1 of 1 run v3").await?;
    ensure!(!fs::read_to_string(&cache)?.contains("better"));
    shell.text(&config("release promote app/"))?;
    contains(&cache, "better").await?;
    let history = shell.text(&config("release history app/"))?;
    let events: Vec<_> = history.lines().skip(1).filter_map(|line| line.split_whitespace().nth(2)).collect();
    assert_eq!(events, ["promoted", "started", "withdrawn", "started", "withdrawn", "started", "completed"]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn one_crash_of_a_process_withdraws_a_release_and_a_requested_restart_does_not() -> Result<()> {
    for signal in ["hup", "term"] {
        let (_cluster, shell) = node().await?;
        let scratch = Scratch::new()?;
        // Only this test's own program has this name.
        let name = format!("hf{:08x}", rand::random::<u32>());
        let [folder, log, starts, program] =
            ["conf", "log", "starts", &name].map(|name| scratch.path().join(name));
        write_program(
            &program,
            "trap : HUP; echo started >>starts\n\
             while kill -0 $PPID 2>&-; do\n\
               sleep 0.1; rm crash 2>&- && exit 1\n\
             done\n",
        )?;
        release_first(&shell)?;
        // A withdrawal does not wait for changes to settle.
        let flags =
            ["--released", "--process", &name, "--signal", signal, "--health-failures=3", "--settle=1h"];
        let _sync = Running::sync(&shell, &folder, &log, &flags)?;
        status_shows(&shell, "1 of 1 up to date").await?;
        let supervise = format!("while :; do ./{name}; done 2>&-");
        let _supervisor =
            Running(Command::new("sh").args(["-c", &supervise]).current_dir(scratch.path()).spawn()?);
        contains(&starts, "started").await?;

        release(&shell, "better")?;
        shell.text(&config("release rollout app/ --pause 0 --wait=1m"))?;
        release(&shell, "crash")?;
        shell.text(&config("release rollout app/ --pause 1h"))?;
        status_shows(&shell, "1 of 1 run v3").await?;
        fs::write(scratch.path().join("crash"), "")?;
        status_shows(&shell, "failed while it ran the release").await?;
        contains(&folder.join("mode"), "better").await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_release_is_withdrawn_if_one_of_two_processes_does_not_come_back() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let name = format!("hf{:08x}", rand::random::<u32>());
    let [folder, log, program] = ["conf", "log", &name].map(|name| scratch.path().join(name));
    write_program(&program, "touch started; while kill -0 $PPID 2>&-; do sleep 0.1; done\n")?;
    release_first(&shell)?;
    let flags =
        ["--released", "--process", &name, "--signal=term", "--check-timeout=1s", "--health-failures=1"];
    let _sync = Running::sync(&shell, &folder, &log, &flags)?;
    status_shows(&shell, "1 of 1 up to date").await?;
    let supervise = format!("while :; do ./{name}; done 2>&-");
    let _supervisor =
        Running(Command::new("sh").args(["-c", &supervise]).current_dir(scratch.path()).spawn()?);
    contains(&scratch.path().join("started"), "").await?;
    let _unsupervised = Running(Command::new(&program).current_dir(scratch.path()).spawn()?);
    release(&shell, "fatal")?;
    let printed = withdrawn(&shell, "--pause 1h")?;
    ensure!(printed.contains("failed while it ran the release"), "{printed}");
    Ok(())
}

#[tokio::test]
async fn a_command_that_a_shutdown_reaches_first_withdraws_no_release() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let [folder, log] = ["conf", "log"].map(|name| scratch.path().join(name));
    // The new release makes it end by SIGTERM, and the sync gets that signal only afterwards.
    let check = "grep -q good {}/mode && exit; \
                 (while kill -0 $$; do sleep 0.05; done; kill $PPID) >/dev/null 2>&1 & kill $$";
    let reload = check.replace("{}", text(&folder)?);
    release_first(&shell)?;
    for flags in [
        &["--released", "--check", check][..],
        &["--released", "--health", check, "--health-failures=1"],
        &["--released", "--exec", "--", "sh", "-c", &reload],
    ] {
        let mut sync = Running::sync(&shell, &folder, &log, flags)?;
        status_shows(&shell, "1 of 1 up to date").await?;
        release(&shell, "better")?;
        shell.text(&config("release rollout app/ --pause 1h"))?;
        let exit = poll("the sync to stop", Duration::from_secs(60), async || match sync.0.try_wait() {
            Ok(Some(exit)) => Polled::Ready(exit),
            other => Polled::NotYet(format!("{other:?}")),
        });
        let exit = exit.await?;
        let printed = fs::read_to_string(&log)?;
        ensure!(exit.success() && !printed.contains("SIGTERM"), "{flags:?}: {exit}: {printed}");
        // This fails if the rollout has ended.
        shell.text(&config("release abort app/"))?;
    }
    Ok(())
}

#[tokio::test]
async fn a_release_that_fails_its_health_check_is_withdrawn_and_not_cached() -> Result<()> {
    let cluster = Cluster::start_with(1, &NodeOptions::default()).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let scratch = Scratch::new()?;
    let [folder, log, cache] = ["conf", "log", "cache"].map(|name| scratch.path().join(name));
    release_first(&shell)?;
    let flags =
        ["--released", "--health", "grep -v ill {}/mode", "--health-failures=1", "--cache", text(&cache)?];
    let _sync = Running::sync(&shell, &folder, &log, &flags)?;
    contains(&cache, "good").await?;
    release(&shell, "ill")?;
    ensure!(withdrawn(&shell, "--pause 0")?.contains("unhealthy"));
    ensure!(fs::read_to_string(cache)?.contains("good"));
    Ok(())
}

#[tokio::test]
async fn an_error_reveals_no_value_that_is_secret_erased_or_unreadable() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let rules = vec![Rule { verb: Verb::Report, resource: Resource::Keys, name: "app/*".to_owned() }];
    cluster.put_record(&Role { name: "app".to_owned(), rules, managed_by: None }).await?;
    let admin = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    let reader = cluster
        .shell()?
        .with_env("HOLDFAST_TOKEN", &cluster.token_with_role("app", "app", Some("default")).await?);
    let scratch = Scratch::new()?;
    let [folder, other, log, backup] =
        ["conf", "other", "log", "backup"].map(|name| scratch.path().join(name));
    release_first(&admin)?;
    let _quoting = Running::sync(
        &admin,
        &folder,
        &log,
        &["--released", "--label=may=yes", "--check", "! cat {}/password"],
    )?;
    let _denied = Running::sync(&reader, &other, &log, &["--released", "--label=may=no"])?;
    status_shows(&admin, "2 of 2 up to date").await?;
    put(&admin, "base/password", "leaked")?;
    admin.text(&config("release create base/ app/"))?;
    ensure!(withdrawn(&admin, "--step may=no")?.contains("may not read all prefixes"));
    ensure!(withdrawn(&admin, "--step may=yes")?.contains("leaked"));

    let reveals =
        |shell: &Shell| anyhow::Ok(shell.text(&config("release status app/ -o json"))?.contains("leaked"));
    ensure!(!reveals(&reader)?);
    admin.text(&config("secret add base/password"))?;
    ensure!(!reveals(&admin)?);
    for line in ["secret rm base/password", "rm base/password", "release rm app/ v2", "erase base/password"] {
        admin.text(&config(line))?;
    }
    ensure!(!reveals(&admin)?);
    admin.text(&["backup", text(&backup)?])?;
    for file in [backup.as_path(), cluster.nodes()[0].log()] {
        ensure!(!String::from_utf8_lossy(&fs::read(file)?).contains("leaked"), "{file:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_manual_rollout_waits_after_each_step_and_a_rollback_undoes_the_last_rollout() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let [folder, log] = ["conf", "log"].map(|name| scratch.path().join(name));
    release_first(&shell)?;
    let _sync = Running::sync(&shell, &folder, &log, &["--released"])?;
    status_shows(&shell, "1 of 1 up to date").await?;
    let current = || anyhow::Ok(shell.json(&config("release status app/"))?["current"].clone());
    release(&shell, "better")?;
    shell.text(&config("release rollout app/ --step 50% --pause 0 --manual --tolerance 0% --wait=1m"))?;
    for expected in ["v1", "v2"] {
        shell.text(&config("release continue app/ --wait=1m"))?;
        assert_eq!(current()?, expected);
    }

    release(&shell, "harmful")?;
    shell.text(&config("release rollout app/ --pause 1h"))?;
    shell.refusal(FAILED, &config("release continue app/"))?;
    shell.text(&config("release rollback app/"))?;
    ensure!(shell.text(&config("release rollback app/"))?.contains("withdrawn already"));
    assert_eq!(current()?, "v2");
    shell.text(&config("release rm app/ --unused"))?;
    assert_eq!(shell.json(&config("release status app/"))?["releases"].as_array().map(Vec::len), Some(1));
    Ok(())
}

#[tokio::test]
async fn a_job_has_no_child_and_its_exit_code_decides_a_rollout() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let job = |script| {
        anyhow::Ok(
            shell
                .run(&["config", "exec", "app/", "--released", "--label=job=yes", "--", "sh", "-c", script])?
                .status,
        )
    };
    release_first(&shell)?;
    ensure!(job("read -r children </proc/$$/task/$$/children; test -z \"$children\"")?.success());
    assert_eq!(job("kill $$")?.signal(), Some(rustix::process::Signal::TERM.as_raw()));
    assert_eq!(job("trap 'exit 3' ALRM; kill -ALRM $PPID; while sleep 0.1; do :; done")?.code(), Some(3));
    // A program that was asked to stop is no evidence, however it ends.
    release(&shell, "unproved")?;
    shell.text(&config("release rollout app/ --step job=yes --pause 1h"))?;
    for script in [
        "trap 'exit 0' TERM; kill $PPID; while sleep 0.1; do :; done",
        "trap 'exit 0' HUP; kill -HUP $PPID; while sleep 0.1; do :; done",
        "trap 'exit 1' TERM; kill $PPID; while sleep 0.1; do :; done",
    ] {
        job(script)?;
    }
    status_shows(&shell, "a running consumer that the step job=yes selects").await?;
    job("kill -KILL $$")?;
    status_shows(&shell, "withdrawn:  v2").await?;
    for (mode, outcome) in [("fatal", "withdrawn:  v3"), ("better", "current:    v4")] {
        release(&shell, mode)?;
        shell.text(&config("release rollout app/ --step job=yes --pause 0"))?;
        poll(outcome, Duration::from_secs(60), async || {
            match job("test $MODE != fatal").and_then(|_| shell.text(&config("release status app/"))) {
                Ok(status) if status.contains(outcome) => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            }
        })
        .await?;
    }
    assert_eq!(job("exit 7")?.code(), Some(7));
    Ok(())
}

#[tokio::test]
async fn a_reader_without_the_verb_report_follows_releases_without_a_vote() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let rules = vec![Rule { verb: Verb::Report, resource: Resource::Keys, name: "app/*".to_owned() }];
    cluster.put_record(&Role { name: "consumer".to_owned(), rules, managed_by: None }).await?;
    let admin = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    let shell_of = async |role| {
        anyhow::Ok(
            cluster
                .shell()?
                .with_env("HOLDFAST_TOKEN", &cluster.token_with_role(role, role, Some("default")).await?),
        )
    };
    let viewer = shell_of("viewer").await?;
    let consumer = shell_of("consumer").await?;
    let scratch = Scratch::new()?;
    let [laptop, log] = ["laptop", "log"].map(|name| scratch.path().join(name));
    release_first(&admin)?;
    let picky = ["--released", "--name=laptop", "--check", "grep -v picky {}/mode"];
    let _follower = Running::sync(&viewer, &laptop, &log, &picky)?;
    status_shows(&admin, "no vote:    laptop").await?;
    release(&admin, "untested")?;
    ensure!(admin.refusal(CONFLICT, &config("release rollout app/"))?.contains("--force"));
    admin.text(&config("release rollout app/ --force --wait=1m"))?;
    contains(&laptop.join("mode"), "untested").await?;

    for (role, voter) in [("consumer", consumer), ("user", shell_of("user").await?)] {
        let folder = scratch.path().join(role);
        let flags = ["--released", "--name", role, "--check", "grep -v fatal {}/mode"];
        let voter = Running::sync(&voter, &folder, &log, &flags)?;
        status_shows(&admin, &format!("\n{role} ")).await?;
        release(&admin, &format!("picky {role}"))?;
        admin.text(&config("release rollout app/ --pause 2s --tolerance 0% --wait=1m"))?;
        status_shows(&admin, "failed").await?;
        release(&admin, "fatal")?;
        ensure!(withdrawn(&admin, "--pause 1h")?.contains(&format!("{role} failed")));
        voter.signal(rustix::process::Signal::TERM)?;
        status_shows(&admin, "of 1 up to date").await?;
    }
    Ok(())
}

#[tokio::test]
async fn permissive_reports_a_missing_vote_and_a_consumer_that_has_exited_is_no_voter() -> Result<()> {
    for mode in [AccessMode::Permissive, AccessMode::Enforced] {
        let cluster = Cluster::start_secure(1, mode).await?;
        let admin = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
        let viewer =
            admin.clone().with_env("HOLDFAST_TOKEN", &cluster.token_with_role("v", "viewer", None).await?);
        let scratch = Scratch::new()?;
        let [laptop, once, log] = ["laptop", "once", "log"].map(|name| scratch.path().join(name));
        release_first(&admin)?;
        let _follower = Running::sync(&viewer, &laptop, &log, &["--released", "--name=laptop"])?;
        status_shows(&admin, "laptop").await?;
        if mode == AccessMode::Permissive {
            ensure!(String::from_utf8(admin.run(&["access", "report"])?.stdout)?.contains("no vote"));
            continue;
        }
        admin.text(&["config", "sync", "app/", text(&once)?, "--released", "--once", "--name=init"])?;
        release(&admin, "untested")?;
        ensure!(admin.refusal(CONFLICT, &config("release rollout app/"))?.contains("--force"));
    }
    Ok(())
}

#[tokio::test]
async fn a_new_leader_starts_no_rollout_before_it_knows_whether_any_consumer_has_a_vote() -> Result<()> {
    let mut cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let admin = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    release_first(&admin)?;
    release(&admin, "untested")?;
    cluster.restart_in(0, AccessMode::Enforced).await?;
    ensure!(admin.refusal(5, &config("release rollout app/ --timeout 2s"))?.contains("the leader is new"));
    admin.text(&config("release rollout app/ --force")).map(drop)
}

#[tokio::test]
async fn a_restore_withdraws_the_rollout_of_its_backup() -> Result<()> {
    let (source, shell) = node().await?;
    release_first(&shell)?;
    release(&shell, "harmful")?;
    shell.text(&config("release rollout app/ --step canary=true"))?;
    let files = Scratch::durable()?;
    let backup = files.path().join("backup");
    let restored = Node::new(&Binary::locate()?, files.path(), "restored", NodeOptions::default())?;
    shell.text(&["backup", text(&backup)?])?;
    drop(source);
    shell.text(&["restore", text(&backup)?, "--data-dir", &restored.data_dir().to_string_lossy()])?;
    let cluster = Cluster::resume(vec![restored], files).await?;
    status_shows(
        &Shell::at(&cluster.endpoints())?,
        "current:    v1\nwithdrawn:  v2: the cluster was restored",
    )
    .await
}
