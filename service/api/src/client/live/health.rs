//! The check that judges a running program while its release is being rolled out.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// The time after which a check counts as failed.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// The default number of failed checks after which a consumer has failed.
pub(super) const HEALTH_FAILURES_DEFAULT: u32 = 5;

type Check = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

#[derive(Clone)]
pub(super) struct HealthCheck(pub(super) Arc<dyn Fn() -> Check + Send + Sync>);

impl std::fmt::Debug for HealthCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HealthCheck")
    }
}

/// The results of the checks for one provisional release.
#[derive(Default)]
pub(super) struct Probation {
    has_passed: bool,
    /// The failures after the first pass. Before it, the program may be starting, or ill for another reason.
    pub(super) failures: u32,
}

impl Probation {
    pub(super) async fn check(&mut self, HealthCheck(check): &HealthCheck) -> Result<(), String> {
        let result = tokio::time::timeout(HEALTH_TIMEOUT, check()).await;
        let result = result.unwrap_or_else(|_| Err(format!("no result within {HEALTH_TIMEOUT:?}")));
        self.has_passed |= result.is_ok();
        self.failures += u32::from(self.has_passed && result.is_err());
        result.map_err(|error| match self.failures {
            0 => format!("not healthy yet: {error}"),
            count => format!("unhealthy ({count}x): {error}"),
        })
    }
}
