//! How much a seeded test does: enough to find a new bug in every run of the suite, and far more under `make soak`.

use std::sync::LazyLock;

use anyhow::{Context, Result};

/// The variable that asks for the long runs.
const SOAK: &str = "HOLDFAST_SOAK";
/// The variable that overrides every seed, to repeat a failed run.
const SEED: &str = "HOLDFAST_SEED";

/// `in_suite` in an ordinary run, `in_soak` when the long runs are asked for.
#[must_use]
pub fn amount<T>(in_suite: T, in_soak: T) -> T {
    if std::env::var_os(SOAK).is_some() { in_soak } else { in_suite }
}

/// `in_suite` in every ordinary run and another one in each long run, unless `HOLDFAST_SEED` names one.
pub fn seed(in_suite: u64) -> Result<u64> {
    static OF_THIS_RUN: LazyLock<u32> = LazyLock::new(rand::random);
    match std::env::var(SEED) {
        Ok(text) => text.parse().with_context(|| format!("parse {SEED}={text}")),
        Err(_) => Ok(amount(in_suite, u64::from(*OF_THIS_RUN))),
    }
}
