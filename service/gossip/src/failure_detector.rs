//! The φ accrual failure detector (Hayashibara, Défago, Yared and Katayama, "The φ Accrual Failure
//! Detector", SRDS 2004).
//!
//! φ is the negative decimal logarithm of the probability that a heartbeat arrives even later than
//! now, so it grows by one each time the silence becomes ten times less likely. The paper keeps a
//! window of intervals; this uses an exponentially weighted mean and variance, which need only
//! three numbers.

/// The weight of a new interval: about the last 16 count.
const WEIGHT: f64 = 1.0 / 16.0;
/// An interval is capped at this multiple of the expected one, so that one outage does not
/// desensitize the detector.
const INTERVAL_FACTOR_MAX: f64 = 5.0;
/// The minimum standard deviation, as a fraction of the expected interval. Rumors take different
/// paths, and busy machines pause occasionally.
const DEVIATION_MIN: f64 = 0.5;
/// The threshold at which a node is suspected.
const PHI_SUSPECT: f64 = 8.0;
/// The upper bound of φ.
const PHI_MAX: f64 = 100.0;

/// The heartbeat statistics of one node, as observed by another.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct FailureDetector {
    last_ms: u64,
    expected_ms: f64,
    mean_ms: f64,
    variance: f64,
}

impl FailureDetector {
    /// Creates the detector for a newly seen node whose heartbeats are expected every
    /// `interval_ms`.
    pub(super) const fn new(now_ms: u64, interval_ms: u64) -> Self {
        let expected_ms = interval_ms as f64;
        Self { last_ms: now_ms, expected_ms, mean_ms: expected_ms, variance: 0.0 }
    }

    /// Raises the expected heartbeat interval to at least `interval_ms`.
    pub(super) const fn raise_interval(&mut self, interval_ms: u64) {
        self.expected_ms = self.expected_ms.max(interval_ms as f64);
        self.mean_ms = self.mean_ms.max(self.expected_ms);
    }

    pub(super) fn record_heartbeat(&mut self, now_ms: u64) {
        // An update between two heartbeats must not shorten the expected interval.
        let interval_ms =
            self.silence_ms(now_ms).clamp(self.expected_ms, self.expected_ms * INTERVAL_FACTOR_MAX);
        let difference = interval_ms - self.mean_ms;
        self.mean_ms += WEIGHT * difference;
        self.variance = (1.0 - WEIGHT) * (self.variance + WEIGHT * difference * difference);
        self.last_ms = now_ms;
    }

    /// Discounts a period in which this node itself was stalled and could receive nothing.
    pub(super) const fn discount_stall(&mut self, stall_ms: u64) {
        self.last_ms = self.last_ms.saturating_add(stall_ms);
    }

    /// Whether the silence is too long.
    pub(super) fn is_suspicious(&self, now_ms: u64) -> bool {
        // Most checks stop at the first comparison and compute no logarithm.
        self.mean_ms < self.silence_ms(now_ms) && self.phi(now_ms) >= PHI_SUSPECT
    }

    /// Returns the suspicion level, from 0 to 100.
    pub(super) fn phi(&self, now_ms: u64) -> f64 {
        let deviation = self.variance.sqrt().max(self.expected_ms * DEVIATION_MIN);
        let y = (self.silence_ms(now_ms) - self.mean_ms) / deviation;
        // The normal distribution function as a logistic one (Bowling, Khasawneh, Kaewkuekool and Cho, "A logistic
        // approximation to the cumulative normal distribution", JIEM 2009): P(later) = 1 / (1 + e^x). In the tail it is off
        // by a factor; the threshold was chosen with it, by simulation.
        let x = y * (1.5976 + 0.070_566 * y * y);
        // e^x overflows for long silences, where adding 1 makes no difference.
        let logarithm = if x < 30.0 { x.exp().ln_1p() } else { x };
        (logarithm / std::f64::consts::LN_10).min(PHI_MAX)
    }

    fn silence_ms(&self, now_ms: u64) -> f64 {
        now_ms.saturating_sub(self.last_ms) as f64
    }
}
