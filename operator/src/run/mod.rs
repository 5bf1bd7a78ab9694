//! The operator process: starts its parts, and shuts them down.

mod first_cluster;
mod leader_election;
mod ops;

use std::future::pending;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use kube::{Api, Client, Config};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::args::RunArgs;
use crate::cluster::children::Monitor;
use crate::cluster::context::{ClusterContext, ReconcileMemories};
use crate::cluster::controller;
use crate::cluster::events::EventPublisher;
use crate::controller::ControllerContext;
use crate::exit::FatalError;
use crate::kubernetes::{CapabilityCache, client, describe_error};
use crate::metrics::OperatorMetrics;
use crate::run::first_cluster::FirstCluster;
use crate::run::leader_election::{Candidate, run_while_leader};
use crate::run::ops::{ProbeState, serve};
use crate::{access, backup, config, telemetry};

/// Runs the operator until it receives SIGTERM or SIGINT.
#[must_use]
pub fn main(args: &RunArgs) -> ExitCode {
    telemetry::start(&args.log_level, args.log_format);
    telemetry::exit_on_panic();
    let runtime = match Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return FatalError::Defect(format!("start the async runtime: {error}")).report(),
    };
    let ended = runtime.block_on(run(args));
    // Requests in progress are safe to abandon.
    runtime.shutdown_background();
    match ended {
        Ok(()) => {
            telemetry::flush();
            ExitCode::SUCCESS
        }
        Err(error) => error.report(),
    }
}

async fn run(args: &RunArgs) -> Result<(), FatalError> {
    let config = Config::infer().await.map_err(|error| FatalError::Usage(error.to_string()))?;
    let kube = client(config).map_err(|error| FatalError::Usage(describe_error(&error)))?;
    let addr = args.addr;
    let listener =
        holdfast_runtime::socket::listen(addr).map_err(|source| FatalError::Address { addr, source })?;
    let namespace = args.namespace(kube.default_namespace());
    let identity = args.name();
    let metrics = Arc::new(OperatorMetrics::new());
    let is_ready = Arc::new(AtomicBool::new(false));
    let candidate = Candidate {
        leases: Api::namespaced(kube.clone(), &namespace),
        lease: args.lease.clone(),
        identity: identity.clone(),
        metrics: Arc::clone(&metrics),
        is_ready: Arc::clone(&is_ready),
    };
    let first_cluster = args.first_cluster().map(|config_map| FirstCluster {
        kube: kube.clone(),
        namespace: namespace.clone(),
        config_map,
    });
    let unchecked = first_cluster.as_ref().map(|_| "the first cluster has not been checked yet".to_owned());
    let (unready, first_cluster_error) = watch::channel(unchecked);
    if let Some(first_cluster) = first_cluster.clone() {
        tokio::spawn(async move { Box::pin(first_cluster.check(&unready)).await });
    }
    let controllers = Controllers {
        args: args.clone(),
        kube,
        namespace,
        identity,
        metrics: Arc::clone(&metrics),
        first_cluster,
    };
    let stop = CancellationToken::new();
    tokio::select! {
        led = run_while_leader(&candidate, &stop, |term| Box::pin(controllers.clone().run(term))) => {
            led.map_err(|ended| FatalError::Defect(ended.to_string()))
        }
        served = serve(listener, ProbeState { metrics, is_ready, first_cluster_error }) => match served {
            Ok(()) => Err(FatalError::Defect("the server for probes and metrics stopped".to_owned())),
            Err(source) => Err(FatalError::Address { addr, source }),
        },
        error = cancel_on_signal(&stop) => Err(FatalError::Defect(format!("install signal handlers: {error}"))),
    }
}

/// Cancels `stop` on SIGTERM or SIGINT. Returns only if the signal handlers cannot be installed.
async fn cancel_on_signal(stop: &CancellationToken) -> std::io::Error {
    let signals = signal(SignalKind::terminate())
        .and_then(|terminate| Ok((terminate, signal(SignalKind::interrupt())?)));
    let (mut terminate, mut interrupt) = match signals {
        Ok(signals) => signals,
        Err(error) => return error,
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    stop.cancel();
    pending().await
}

/// Everything that runs while this replica holds the Lease.
#[derive(Clone)]
struct Controllers {
    args: RunArgs,
    kube: Client,
    namespace: String,
    identity: String,
    metrics: Arc<OperatorMetrics>,
    first_cluster: Option<FirstCluster>,
}

impl Controllers {
    /// Runs the controllers until `term` is cancelled. No state carries over to the next term.
    async fn run(self, term: CancellationToken) {
        let Self { args, kube, namespace, identity, metrics, first_cluster } = self;
        let context = ClusterContext {
            kube: kube.clone(),
            operator: args.id(&namespace),
            namespaces: args.namespaces(),
            image: args.image(),
            network_rules: args.network_policy.clone(),
            events: EventPublisher::new(kube.clone(), &identity),
            metrics: Arc::clone(&metrics),
            capabilities: CapabilityCache::default(),
            memories: ReconcileMemories::default(),
            monitor: Monitor::default(),
        };
        let namespaces = args.namespaces();
        let shared = ControllerContext { kube, namespaces: namespaces.clone(), image: args.image() };
        let recorder = shared.recorder();
        let first_cluster = async {
            match first_cluster {
                Some(first_cluster) => first_cluster.run(&recorder).await,
                None => pending().await,
            }
        };
        // None of them should return before the term ends. If one does, stop them all, so that its work is
        // not silently left undone.
        tokio::select! {
            () = Box::pin(controller::run(Arc::new(context), &namespaces, term.clone())) => {}
            () = Box::pin(config::run(shared.clone(), term.clone())) => {}
            () = Box::pin(access::run(shared.clone(), args.id(&namespace), term.clone())) => {}
            () = Box::pin(backup::schedule::run(shared.clone(), metrics, term.clone())) => {}
            () = Box::pin(backup::run(shared, term.clone())) => {}
            () = Box::pin(first_cluster) => {}
        }
    }
}
