//! Tests of the failure detector: how φ grows with silence.

use proptest::prelude::*;

use crate::failure_detector::FailureDetector;
use crate::tests::property;

/// Returns a detector after `beats` heartbeats, one per second from time 0.
fn regular(beats: u64) -> FailureDetector {
    let mut detector = FailureDetector::new(0, 1_000);
    for beat in 1..=beats {
        detector.record_heartbeat(beat * 1_000);
    }
    detector
}

#[test]
fn a_regular_node_is_suspected_after_three_to_four_intervals() {
    let detector = regular(30);
    assert!(detector.phi(30_000) < 0.1);
    assert!(!detector.is_suspicious(33_000), "φ {}", detector.phi(33_000));
    assert!(detector.is_suspicious(34_000), "φ {}", detector.phi(34_000));
}

#[test]
fn a_node_that_is_to_beat_less_often_is_given_the_time() {
    let mut detector = regular(30);
    detector.raise_interval(10_000);
    assert!(!detector.is_suspicious(60_000), "φ {}", detector.phi(60_000));
    assert!(detector.is_suspicious(70_000), "φ {}", detector.phi(70_000));
}

#[test]
fn an_irregular_node_is_given_more_time() {
    let mut detector = FailureDetector::new(0, 1_000);
    let mut now_ms = 0;
    for beat in 0..60 {
        now_ms += if beat % 3 == 0 { 3_000 } else { 500 };
        detector.record_heartbeat(now_ms);
    }
    assert!(!detector.is_suspicious(now_ms + 5_000), "φ {}", detector.phi(now_ms + 5_000));
    assert!(detector.is_suspicious(now_ms + 10_000), "φ {}", detector.phi(now_ms + 10_000));
}

#[test]
fn one_long_outage_does_not_dull_the_detector_for_long() {
    let mut detector = regular(30);
    detector.record_heartbeat(3_600_000);
    for beat in 1..=30 {
        detector.record_heartbeat(3_600_000 + beat * 1_000);
    }
    assert!(detector.is_suspicious(3_630_000 + 5_000), "φ {}", detector.phi(3_635_000));
}

#[test]
fn a_local_stall_does_not_count_as_silence() {
    let mut detector = regular(30);
    detector.discount_stall(60_000);
    assert!(!detector.is_suspicious(91_000));
    assert!(detector.is_suspicious(95_000));
}

proptest! {
    #![proptest_config(property(200))]

    #[test]
    fn phi_grows_with_silence_and_stays_finite(
        intervals in prop::collection::vec(0_u64..100_000, 0..40),
        silences in (0_u64..u64::MAX / 2, 0_u64..u64::MAX / 2),
    ) {
        let mut detector = FailureDetector::new(0, 1_000);
        let mut now_ms = 0;
        for interval in intervals {
            now_ms += interval;
            detector.record_heartbeat(now_ms);
        }
        let short = silences.0.min(silences.1);
        let long = silences.0.max(silences.1);
        let less = detector.phi(now_ms + short);
        let more = detector.phi(now_ms + long);
        prop_assert!(0.0 <= less && less <= more && more <= 100.0, "{less} {more}");
    }
}
