//! The clients. Each repeats random operations of one feature, and checks the responses against the model.
//!
//! The features share a few keys and locks, so that they meet. An operation returns `None` when it gives up after an error.

mod administration;
mod etcd;
mod forced;
mod history;
mod holds;
mod keys;
mod locks;
mod releases;
mod rollouts;
mod single_attempts;
mod watches;
mod zookeeper;

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_api::client::{AttemptError, Client, ClientError};
use holdfast_api::error::{Applied, ErrorCode};
use rand::{random_bool, random_range};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::sleep;

pub use self::history::record_history;
pub use self::keys::check_list;
pub use self::rollouts::check_rollouts_end;
use crate::cluster::Cluster;
use crate::coverage::Goal;
use crate::expectation::Expectation;
use crate::model::{SCHEMA_PREFIX, model};
use crate::os::{self, HostId, secs};
use crate::settings::{Feature, Settings, pick, random_ms};

pub const NAMESPACE: &str = "default";
pub const JSON: &str = "application/json";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// Keepalives and watches, and a single operation every few seconds.
    Quiet,
    Normal,
    Busy,
}

thread_local! {
    pub static LOAD: Cell<Load> = const { Cell::new(Load::Normal) };
}

/// One client of the cluster.
pub struct Actor {
    cluster: &'static Cluster,
    client: Client,
    http: reqwest::Client,
}

/// Starts the clients of the chosen features. Dropping the set abandons their sessions.
pub async fn start(cluster: &'static Cluster) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    macro_rules! repeat {
        ($($clients:literal * $operation:path),*) => {{$(for _ in 0..$clients {
            tasks.spawn_local(async move {
                loop {
                    // A new client uses other nodes.
                    let actor = Actor::new(cluster);
                    for _ in 0..random_range(1..200) {
                        $operation(&actor).await;
                        actor.pause().await;
                    }
                }
            });
        })*}};
    }
    repeat!(2 * locks::hold_for_long, 1 * locks::renew_often);
    for feature in &cluster.settings.features {
        match feature {
            Feature::Keys => repeat!(2 * keys::write, 1 * keys::transact, 2 * keys::read),
            Feature::Prefixes => repeat!(1 * keys::write_prefix, 1 * keys::list),
            Feature::Schemas => repeat!(1 * keys::change_schema, 1 * keys::write),
            Feature::Locks => {
                repeat!(4 * locks::use_lock, 1 * locks::inspect, 1 * forced::revoke, 1 * forced::wait_once)
            }
            Feature::Holds => {
                repeat!(4 * holds::outlast, 1 * holds::forfeit, 1 * holds::run_job, 1 * holds::pass_set)
            }
            Feature::LockSets => repeat!(2 * locks::use_lock_sets, 1 * locks::share_sessions),
            Feature::SingleAttempts => repeat!(3 * single_attempts::claim, 1 * single_attempts::write),
            Feature::LateKeepalives => repeat!(2 * single_attempts::renew_late),
            Feature::Watches => repeat!(
                1 * watches::watch_prefix,
                1 * watches::watch_without_library,
                1 * watches::watch_lock
            ),
            Feature::Releases => {
                repeat!(1 * releases::publish, 3 * releases::consume, 1 * rollouts::roll_out)
            }
            Feature::Etcd => repeat!(1 * etcd::use_keys, 2 * etcd::use_lease, 1 * etcd::watch),
            Feature::Zookeeper => {
                zookeeper::prepare(&Actor::new(cluster)).await;
                repeat!(2 * zookeeper::use_session);
            }
            Feature::Tenants => {
                administration::create_tenant(&Actor::new(cluster))
                    .await
                    .expect("a healthy cluster accepts a policy");
                repeat!(2 * administration::use_tenant, 1 * administration::change_binding);
            }
            Feature::Administration => {
                administration::use_long_lease(&Actor::new(cluster))
                    .await
                    .expect("a healthy cluster grants it");
                repeat!(1 * administration::administer, 1 * administration::shorten_history)
            }
            Feature::Encryption | Feature::Standby | Feature::History => {}
        }
    }
    tasks
}

/// Lets several clients compete for the same locks once.
pub async fn claim_at_once(cluster: &'static Cluster) {
    let actor = Actor::new(cluster);
    futures_util::future::join_all((0..12).map(|_| single_attempts::claim(&actor))).await;
}

/// Starts a session while several writes of the same client are in flight, and together with further ones.
///
/// The earlier writes fill the batches of a lane. But batches can overlap, and then a request waits only for the writes in its own batch.
pub async fn start_session_behind_writes(cluster: &'static Cluster) {
    const SESSION_AT_MS: u64 = 60;
    let actor = &Actor::new(cluster);
    let write = async |at_ms: u64| {
        sleep(os::ms(at_ms)).await;
        keys::write(actor).await
    };
    let times = (0..SESSION_AT_MS).step_by(10).chain([SESSION_AT_MS; 6]);
    tokio::join!(futures_util::future::join_all(times.map(write)), async {
        sleep(os::ms(SESSION_AT_MS)).await;
        let start = actor.client.session(secs(3)).start();
        actor.timed(Expectation::PromptLocks, "a new session", start).await.ok()?.end().await.ok()
    });
}

pub fn unique_id(kind: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    format!("{kind}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Builds a request of the client library from its JSON form.
pub fn request<T: serde::de::DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).expect("a valid request")
}

fn random_prefix() -> &'static str {
    pick(&["a/", SCHEMA_PREFIX])
}

/// Keys end with the names of nodes, because two seeded bugs drop such keys.
fn random_key(prefix: &str) -> String {
    format!("{prefix}n{}", random_range(1..=4))
}

fn recent_revision() -> u64 {
    model().revision.saturating_sub(random_range(0..pick(&[3, 30, 300]))).max(1)
}

/// Tells the model if a failed request says that it was not applied.
fn settle<T>(id: &str, result: Result<T, ClientError>) -> Option<T> {
    let error = match result {
        Ok(value) => return Some(value),
        Err(error) => error,
    };
    tracing::debug!("{id} failed: {error}");
    Goal::OutcomeUnknown.reach_if(error.applied() == Applied::Unknown);
    if error.applied() == Applied::No && !error.code().is_some_and(reports_an_end) {
        model().refuse(id, error);
    }
    None
}

/// Whether an error may be about a claim that was made and has ended since.
fn reports_an_end(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::WaitTimeout | ErrorCode::ClaimEnded | ErrorCode::SessionExpired)
}

impl Actor {
    fn new(cluster: &'static Cluster) -> Self {
        let builder = cluster.client_builder(cluster.hosts()).deadline(secs(pick(&[2, 10, 30])));
        let builder = builder.on_retry(|endpoint, error| {
            tracing::debug!("an attempt at {endpoint} failed: {error}");
            // A write whose schema keeps changing during its slow validation gets the same code.
let is_overload = matches!(error, AttemptError::Problem(problem) if problem.known_code() == Some(ErrorCode::Overloaded) && !problem.detail.contains("each validation"));
            check!("capacity", !(is_overload && Expectation::Capacity.has_held_for(secs(1))), "{endpoint} refused a request: {error}");
        });
        Self { cluster, client: builder.build().expect("valid endpoints"), http: cluster.http() }
    }

    async fn pause(&self) {
        sleep(random_ms(1..self.cluster.settings.pause_ms / if LOAD.get() == Load::Busy { 4 } else { 1 }))
            .await;
        while LOAD.get() == Load::Quiet && random_bool(0.985) {
            sleep(random_ms(500..1_500)).await;
        }
    }

    fn random_host(&self) -> HostId {
        if random_bool(0.8) { pick(&model().log.voters()) } else { random_range(self.cluster.hosts()) }
    }

    /// Returns a unique ID, and a JSON value that contains it.
    fn new_value(&self) -> (String, String) {
        let Settings { snapshot_bytes, transfer_bytes_per_second, .. } = self.cluster.settings;
        let is_large = snapshot_bytes.min(transfer_bytes_per_second) >= 1 << 20 && random_bool(0.02);
        let id = unique_id("value");
        let padding = if is_large { 100_000 } else { random_range(0..200) };
        let value = format!(r#"{{"id":"{id}","ok":{}}}{}"#, random_bool(0.85), " ".repeat(padding));
        (id, value)
    }

    /// Runs a call that must be served without delay while `expectation` holds.
    async fn timed<T>(
        &self,
        expectation: Expectation,
        what: &str,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let began = os::now();
        let limit = self.cluster.settings.prompt_time();
        let mut call = std::pin::pin!(call);
        let result = match tokio::time::timeout(limit, &mut call).await {
            Ok(result) => result,
            Err(_) => {
                check!(
                    "capacity",
                    !expectation.held(began, os::now()),
                    "{what} has no response after {limit:?}"
                );
                call.await
            }
        };
        os::with(|kernel| {
            kernel.trace((what, result.as_ref().err().map(|error| error.code().map(ErrorCode::status))))
        });
        if let Err(error) = &result {
            let status = match error {
                ClientError::Problem(problem) if problem.violation.is_some() => return result,
                ClientError::Problem(problem) => problem.status(),
                _ => 503,
            };
            check!(
                "protocol",
                !matches!(error, ClientError::Protocol { .. }) && ![400, 401, 500].contains(&status),
                "{what}: {error}"
            );
            check!(
                "capacity",
                status < 500 || !expectation.held(began, os::now()),
                "{what} failed on a healthy cluster: {error}"
            );
        }
        result
    }

    /// Records a successful renewal that was sent at this time.
    fn promise(&self, session: &str, sent: Duration, ttl: Duration) {
        model().locks.promise(session, sent + ttl.div_f64(1.0 + self.cluster.settings.drift) - os::ms(1));
    }
}
