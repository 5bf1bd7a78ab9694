//! The status of a standby, in `cluster status` and `cluster health`.

use holdfast_api::cluster::{ClusterView, Phase};
use holdfast_api::duration;
use holdfast_api::operating::StandbyView;
use holdfast_api::terminal::printable;

/// The lag from which a standby is unhealthy. The chart's alert has the same limit.
const LAG_MS_MAX: u64 = 30_000;

/// Describes how far a standby has come.
pub(crate) fn describe(standby: &StandbyView) -> String {
    match &standby.complete_as_of {
        Some(time) => format!("complete as of {}, {} ago", printable(time), duration::brief(standby.lag_ms)),
        None => "has not caught up with its primary yet".to_owned(),
    }
}

/// Lists what keeps a standby from following.
pub fn problems(standby: &StandbyView) -> Vec<String> {
    let lag = (LAG_MS_MAX <= standby.lag_ms).then(|| match standby.complete_as_of {
        Some(_) => format!("the standby lags by {}", duration::brief(standby.lag_ms)),
        None => "the standby lags by an unknown time".to_owned(),
    });
    let cause = standby
        .cause
        .iter()
        .zip(&standby.detail)
        .map(|(cause, detail)| printable(&format!("{cause}: {detail}")));
    lag.into_iter().chain(cause).collect()
}

/// Returns why a standby has no data to serve or promote.
pub fn lacks_data(view: &ClusterView) -> Option<&'static str> {
    match view.revision {
        _ if view.phase == Phase::Serving => None,
        0 => Some("it has not loaded the state of its primary yet"),
        _ => Some("its state differs from that of its primary"),
    }
}
