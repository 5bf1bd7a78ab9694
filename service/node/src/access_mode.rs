//! Keeps a node from serving data in a weaker mode than that data has.
//!
//! The data directory records the mode of each start, and restores, recoveries and standbys inherit the record. Only the explicit way
//! through `permissive` lowers it.

use holdfast_config::NodeConfig;
use holdfast_raft::exit::{damage_advice, open_failed, start_failed};
use holdfast_runtime::exit::Fatal;
use holdfast_runtime::tls::AccessMode;
use holdfast_storage::data_dir::{DataDir, record_access_mode, recorded_access_mode};

/// Checks that the node may serve its data. Blocks.
pub(crate) fn check(config: &NodeConfig, data: &DataDir) -> Result<(), Fatal> {
    let advice = damage_advice(data.is_standby());
    let of_data = match recorded_access_mode(data.root()).map_err(|error| open_failed(&error, advice))? {
        _ if config.access.mode.is_secure() => return Ok(()),
        Some(recorded) => recorded,
        None if data.cluster_id().is_none() => return Ok(()),
        None => AccessMode::of_unrecorded(
            holdfast_raft::has_bindings(data).map_err(|error| start_failed(data.root(), &error, advice))?,
        ),
    };
    config.check_may_open(of_data)
}

/// Records the node's mode, once nothing else can refuse the start. Blocks.
pub(crate) fn record(config: &NodeConfig, data: &DataDir) -> Result<(), Fatal> {
    let record = |recorded| {
        if recorded == Some(config.access.mode) {
            Ok(())
        } else {
            record_access_mode(data.root(), config.access.mode)
        }
    };
    recorded_access_mode(data.root())
        .and_then(record)
        .map_err(|error| open_failed(&error, damage_advice(data.is_standby())))
}
