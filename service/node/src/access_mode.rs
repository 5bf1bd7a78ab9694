//! Keeps a node from serving data in a weaker mode than that data has.
//!
//! The data directory records the mode of each start, and restores, recoveries and standbys inherit the record. Only the explicit way
//! through `permissive` lowers it.

use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::tls::AccessMode;
use holdfast_storage::data_dir::{DataDir, record_access_mode, recorded_access_mode};

use crate::config::NodeConfig;
use crate::node::{damage_advice, open_failed, start_failed};

/// Returns the mode of data from a release that recorded none. Only a secured cluster can have written a binding.
pub(crate) const fn of_unrecorded(has_bindings: bool) -> AccessMode {
    if has_bindings { AccessMode::Enforced } else { AccessMode::Open }
}

/// Returns the mode that another node has named. One that this build does not know is no weaker one.
pub(crate) fn named(name: &str) -> AccessMode {
    AccessMode::named(name).unwrap_or(AccessMode::Enforced)
}

/// Checks that the node may serve its data. Blocks.
pub(crate) fn check(config: &NodeConfig, data: &DataDir) -> Result<(), Fatal> {
    let advice = damage_advice(data.is_standby());
    let of_data = match recorded_access_mode(data.root()).map_err(|error| open_failed(&error, advice))? {
        _ if config.access_mode.is_secure() => return Ok(()),
        Some(recorded) => recorded,
        None if data.cluster_id().is_none() => return Ok(()),
        None => of_unrecorded(
            holdfast_raft::has_bindings(data).map_err(|error| start_failed(data.root(), &error, advice))?,
        ),
    };
    check_may_open(config, of_data)
}

/// Records the node's mode, once nothing else can refuse the start. Blocks.
pub(crate) fn record(config: &NodeConfig, data: &DataDir) -> Result<(), Fatal> {
    let record = |recorded| {
        if recorded == Some(config.access_mode) {
            Ok(())
        } else {
            record_access_mode(data.root(), config.access_mode)
        }
    };
    recorded_access_mode(data.root())
        .and_then(record)
        .map_err(|error| open_failed(&error, damage_advice(data.is_standby())))
}

/// Checks that an open node may serve data of this mode.
pub(crate) fn check_may_open(config: &NodeConfig, of_data: AccessMode) -> Result<(), Fatal> {
    let to_open = match of_data {
        AccessMode::Enforced => {
            "start it once with those settings and --access permissive, and then with --access open"
        }
        AccessMode::Permissive if config.is_open_by_default => "give --access open",
        AccessMode::Permissive | AccessMode::Open => return Ok(()),
    };
    let reason = format!(
        "data directory {} is for a secured cluster, and this node would serve it to any client; start the node with its \
         security settings, or with new ones from `holdfast init`; to open the data on purpose, {to_open}",
        config.data_dir.display()
    );
    Err(Fatal::new(ExitReason::Usage, reason))
}
