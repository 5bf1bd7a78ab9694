//! `holdfast serve`: runs one node until a stop signal arrives.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use futures_util::FutureExt as _;
use holdfast_cli::signal::StopSignal;
use holdfast_config::{AccessMode, NodeConfig, ServeArgs};
use holdfast_node::NodeEnd;
use holdfast_runtime::exit::{ExitReason, Fatal};
use tokio::signal::unix::{SignalKind, signal};

use crate::server::{self, Listeners};
use crate::{systemd, telemetry};

/// The example in the help.
pub(super) const EXAMPLE: &str = "Examples:
  holdfast serve --config /etc/holdfast/node.yaml --advertise-host n1.example.org
  holdfast serve --access open --data-dir /var/lib/holdfast \\
    --api-addr 10.0.0.1:7700 --peer-addr 10.0.0.1:7701";

/// The exit codes in the long help.
const EXIT_CODES: &str = "\
Exit codes:
  0   stopped by SIGTERM or SIGINT
  2   invalid flag or configuration, or the data needs a stronger access mode
  10  the data directory is in use by another process
  11  the data directory is not writable; the data is untouched
  12  the data directory belongs to another cluster, node or role, or is not Holdfast's
  13  the data directory has a newer format than this version supports
  14  the data is corrupt or incomplete; after a power failure, see `holdfast repair`
  15  cannot listen on an address
  16  the data directory has an older format than this version supports
  17  the data needs an encryption key that the node does not have; the data is intact
  20  reading or writing the log or the state failed; the data may be intact
  21  Raft stopped with a fatal error, or another internal error such as a panic
  22  the disk is full and the disk reserve is used up; the data is intact";

/// The text after the flags in the long help.
pub(super) fn notes() -> String {
    format!("{EXAMPLE}\n\n{EXIT_CODES}")
}

/// Runs a node.
///
/// # Errors
/// [`Fatal`] if the node cannot start, or fails.
pub(super) async fn run(args: ServeArgs) -> Result<(), Fatal> {
    let config =
        NodeConfig::resolve(args).map_err(|error| Fatal::new(ExitReason::Usage, error.to_string()))?;
    telemetry::start(&config.log_level, config.log_format);
    let name = config.name.clone();
    let api = config.api_advertised.clone();
    let mut stop = StopSignal::catch()?;
    if let Ok(mut hangups) = signal(SignalKind::hangup()) {
        tokio::spawn(async move {
            while hangups.recv().await.is_some() {
                tracing::info!(
                    "ignoring SIGHUP: the node reloads certificates and keys, and reopens its audit file, by itself"
                );
            }
        });
    }
    let starting = server::start(Listeners::bind(&config)?, config);
    let mut node = tokio::select! {
        started = starting => started?,
        // A start can wait for disk space without end. Leaving it is as safe as a crash.
        () = stop.received() => return Ok(()),
    };
    let service = node.service();
    match service.config().access.mode {
        AccessMode::Open => tracing::warn!(
            "no access control is configured for data: any client that can reach the API can read and write all keys \
             and acquire any lock"
        ),
        AccessMode::Permissive => tracing::warn!(
            "the access mode is permissive: plaintext is accepted, and the policy is only reported, so any \
             client that can reach the API can read and write all keys and acquire any lock"
        ),
        AccessMode::Enforced => {}
    }
    tracing::info!(
        node = %service.node_id(),
        name,
        api,
        cluster_id = service.cluster_id().as_deref().unwrap_or("none"),
        version = env!("CARGO_PKG_VERSION"),
        "node started"
    );
    let end = tokio::select! {
        () = stop.received() => None,
        end = node.ended() => Some(end),
        never = systemd::report_ready(service).then(|()| std::future::pending()) => never,
    };
    match end {
        None => {
            tracing::info!("stopping");
            node.stop().await?;
            tracing::info!("stopped");
            Ok(())
        }
        Some(NodeEnd::StartsOver) => {
            node.end().await?;
            telemetry::flush();
            Err(start_again())
        }
        Some(NodeEnd::Failed(fatal)) => {
            // The first failure decides the exit code.
            let _ = node.end().await;
            Err(fatal)
        }
    }
}

/// Replaces this process by a new one with the same id and arguments, so that a supervisor notices nothing.
fn start_again() -> Fatal {
    let mut args = std::env::args_os();
    // The path is valid even if the program's file was replaced.
    let error = Command::new("/proc/self/exe").arg0(args.next().unwrap_or_default()).args(args).exec();
    Fatal::new(
        ExitReason::ConsensusStopped,
        format!("cannot start again as a standby: {error}; start the node once more"),
    )
}
