//! Exit codes and messages of client commands that get an error or no response, against a mock server.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Stdio;
use std::thread::JoinHandle;

use anyhow::{Context, Result, ensure};
use holdfast_api::claims::ClaimMode;
use holdfast_api::locks::HolderView;
use holdfast_api::{ErrorCode, Problem};
use holdfast_tests::harness::Shell;
use tokio::net::TcpSocket;

/// Responds to one request with a problem document, then exits.
struct ErrorServer {
    address: SocketAddr,
    serving: JoinHandle<std::io::Result<()>>,
}

impl ErrorServer {
    fn start(problem: &Problem) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let body = serde_json::to_string(problem)?;
        let response = format!(
            "HTTP/1.1 {} X\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
            problem.status(),
            body.len()
        );
        let serving = std::thread::spawn(move || {
            let (stream, _) = listener.accept()?;
            let mut lines = BufReader::new(&stream).lines();
            while lines.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
            (&stream).write_all(response.as_bytes())
        });
        Ok(Self { address, serving })
    }

    fn finish(self) -> Result<()> {
        Ok(self.serving.join().ok().context("the service panicked")??)
    }
}

/// Runs a command that receives `problem` and must exit with `code`. Returns its standard error.
fn rejected(problem: &Problem, code: i32) -> Result<String> {
    let server = ErrorServer::start(problem)?;
    let shell = Shell::at(&[server.address.to_string()])?;
    let message = shell.refusal(code, &["lock", "get", "nightly"])?;
    server.finish()?;
    ensure!(message.starts_with("error: cannot get lock nightly in namespace default: "), "{message}");
    ensure!(message.contains(problem.title()) && message.contains(&problem.detail), "{message}");
    Ok(message)
}

#[test]
fn each_error_class_has_its_exit_code() -> Result<()> {
    for (code, exit_code) in [
        (ErrorCode::RevisionCompacted, 1),
        (ErrorCode::InvalidName, 2),
        (ErrorCode::NamespaceNotFound, 3),
        (ErrorCode::TokenMismatch, 4),
        (ErrorCode::DiskReserve, 5),
        (ErrorCode::Forbidden, 6),
        (ErrorCode::Unauthenticated, 6),
        (ErrorCode::LockHeld, 7),
    ] {
        rejected(&Problem::new(code, "so it is"), exit_code)?;
    }
    Ok(())
}

#[test]
fn a_lock_held_error_names_the_holder() -> Result<()> {
    let holder = HolderView {
        mode: ClaimMode::Exclusive,
        permits: None,
        claim: "c".to_owned(),
        session: "s".to_owned(),
        session_name: Some("payments".to_owned()),
        label: Some("job\u{7} 7".to_owned()),
        fencing_token: 42,
        held_ms: 125_000,
    };
    let problem = Problem::new(ErrorCode::LockHeld, "somebody holds it").with_holders(vec![holder]);
    let message = rejected(&problem, 7)?;
    ensure!(message.contains(r"held by job\u{7} 7, for 2m5s, token 42"), "{message}");
    Ok(())
}

/// Returns a port that refuses connections for as long as the socket is kept.
fn closed_port() -> Result<(TcpSocket, String)> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let address = socket.local_addr()?.to_string();
    Ok((socket, address))
}

#[test]
fn a_dead_endpoint_is_reported_with_a_remedy() -> Result<()> {
    let (_socket, dead) = closed_port()?;
    let shell = Shell::at(std::slice::from_ref(&dead))?.with_env("HOLDFAST_TIMEOUT", "0.3s");
    let message = shell.refusal(5, &["namespace", "list"])?;
    for part in [dead.as_str(), "refused", "HOLDFAST_ENDPOINT"] {
        ensure!(message.contains(part), "{part}: {message}");
    }
    ensure!(message.matches("warning: ").count() == 1, "{message}");
    Ok(())
}

#[test]
fn every_kind_of_request_reports_a_dead_endpoint_while_it_retries() -> Result<()> {
    let (_socket, dead) = closed_port()?;
    let shell = Shell::at(std::slice::from_ref(&dead))?.with_env("HOLDFAST_TIMEOUT", "1m");
    for args in [
        &["config", "put", "a", "b"] as &[&str],
        &["config", "watch"],
        &["elect", "leader", "a", "--watch"],
        &["lock", "run", "a", "--", "true"],
        &["cluster", "status"],
        &["cluster", "health"],
        &["backup", "-"],
    ] {
        let mut child = shell.command(args).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(child.stderr.take().context("stderr is piped")?).lines();
        let line = lines.next();
        let exited = child.try_wait();
        child.kill()?;
        child.wait()?;
        let line = line.context("no warning")??;
        ensure!(line.starts_with("warning: ") && line.contains(&dead), "{args:?}: {line}");
        ensure!(line.contains("refused") && line.ends_with("; retrying"), "{args:?}: {line}");
        ensure!(exited?.is_none(), "{args:?} stopped retrying");
    }
    Ok(())
}

#[test]
fn a_bad_name_or_timeout_is_explained_without_a_request() -> Result<()> {
    let (_socket, dead) = closed_port()?;
    let shell = Shell::at(&[dead])?;
    for (args, explanation) in [
        (&["config", "put", "/app/x", "1"] as &[&str], "a key cannot start with '/'; did you mean app/x?"),
        (&["config", "edit", "/app/x"], "did you mean app/x?"),
        (&["config", "rollback", "app//x", "--to", "1"], "did you mean app/x?"),
        (&["lock", "get", ".."], "must not be '.' or '..'"),
        (&["lock", "run", "a\nb", "--", "true"], "control characters"),
        (&["elect", "leader", "."], "must not be '.' or '..'"),
        (&["lock", "list", "-n", ""], "HOLDFAST_NAMESPACE"),
        (&["lock", "list", "--timeout", "5"], "--timeout or HOLDFAST_TIMEOUT: missing unit"),
        (&["lock", "list", "--timeout", "0s"], "greater than zero"),
        (&["openapi", "--timeout", "5s"], "does not accept --timeout"),
    ] {
        let message = shell.refusal(2, args)?;
        ensure!(message.contains(explanation), "{args:?}: {message}");
    }
    // Commands that ignore the variable are not stopped by a bad value.
    shell.with_env("HOLDFAST_TIMEOUT", "5").text(&["completions", "bash"])?;
    Ok(())
}
