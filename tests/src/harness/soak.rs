//! The size and seed of a randomized test: small in every run of the suite, much larger under `make soak`.

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result};

/// The variable that selects the long runs.
const SOAK: &str = "HOLDFAST_SOAK";
/// The variable that overrides every seed, to repeat a failed run.
const SEED: &str = "HOLDFAST_SEED";

/// Returns `in_suite` in an ordinary run and `in_soak` in a long run.
#[must_use]
pub fn amount<T>(in_suite: T, in_soak: T) -> T {
    if std::env::var_os(SOAK).is_some() { in_soak } else { in_suite }
}

/// Returns whether a measured time fails its test. Only the soak judges speed, so that a slow machine fails no other run.
#[must_use]
pub fn is_too_slow(took: Duration, limit: Duration) -> bool {
    amount(false, limit < took)
}

/// Returns `in_suite` in an ordinary run and a random seed in a long run. `HOLDFAST_SEED` overrides both.
pub fn seed(in_suite: u64) -> Result<u64> {
    static OF_THIS_RUN: LazyLock<u32> = LazyLock::new(rand::random);
    match std::env::var(SEED) {
        Ok(text) => text.parse().with_context(|| format!("parse {SEED}={text}")),
        Err(_) => Ok(amount(in_suite, u64::from(*OF_THIS_RUN))),
    }
}
