//! The ports of the nodes of `holdfast dev`: those of its flags, or free ones.

use std::io::ErrorKind;
use std::ops::Range;

use holdfast_config::NodeConfig;
use holdfast_node::ListenError;
use holdfast_runtime::exit::{ExitReason, Fatal};

use super::DevArgs;
use crate::server::Listeners;

/// The distance between the ports of consecutive nodes.
const PORTS_PER_NODE: u16 = 10;
/// The base ports from which a free one is picked. They are below those that Linux gives to outgoing connections.
const FREE_BASE_PORTS: Range<u16> = 10_000..32_000;
/// How many of them are tried.
const PICKS_MAX: usize = 100;

/// The ports of one node. Those for peers, gossip and health follow that of the API.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodePorts {
    pub(super) api: u16,
    pub(super) etcd: Option<u16>,
    pub(super) zookeeper: Option<u16>,
}

impl NodePorts {
    fn of(args: &DevArgs, base_port: u16, index: u16) -> Self {
        let shift = PORTS_PER_NODE * index;
        let api = base_port + shift;
        let or_next =
            |port: u16, offset: u16| if port == 0 { api.saturating_add(offset) } else { port + shift };
        Self {
            api,
            etcd: args.etcd.map(|port| or_next(port, 4)),
            zookeeper: args.zookeeper.map(|port| or_next(port, 5)),
        }
    }
}

/// Binds the ports of all nodes, and returns their settings and sockets. A picked port stays bound, so no other process can take it.
pub(super) fn bind(
    args: &DevArgs,
    configure: impl Fn(u16, NodePorts) -> Result<NodeConfig, Fatal>,
) -> Result<(Vec<NodeConfig>, Vec<Listeners>), Fatal> {
    let is_picked = args.base_port == 0;
    let mut picks = 1;
    loop {
        let base_port = if is_picked { rand::random_range(FREE_BASE_PORTS) } else { args.base_port };
        let configs = (0..args.nodes).map(|index| configure(index, NodePorts::of(args, base_port, index)));
        let configs: Vec<NodeConfig> = configs.collect::<Result<_, _>>()?;
        let bound =
            configs.iter().map(|config| Listeners::bind(config).map_err(|error| port_taken(config, &error)));
        match bound.collect() {
            Ok(listeners) => return Ok((configs, listeners)),
            Err(_) if is_picked && picks < PICKS_MAX => picks += 1,
            Err(fatal) => return Err(fatal),
        }
    }
}

fn port_taken(config: &NodeConfig, error: &ListenError) -> Fatal {
    let ListenError { field, address, source } = error;
    let port = address.port();
    let flag =
        field.strip_suffix("-listen").map_or_else(|| "--base-port".to_owned(), |api| format!("--{api}=PORT"));
    let advice = if source.kind() == ErrorKind::AddrInUse {
        format!("stop the process that uses it (see `ss -ltunp 'sport = :{port}'`) or set {flag}")
    } else {
        format!("choose other ports with {flag}")
    };
    Fatal::new(
        ExitReason::AddressInUse,
        format!(
            "cannot listen on port {port} for node {}: {source}; {advice}; no data was written",
            config.name
        ),
    )
}
