//! The latency and the faults of the links between hosts.

use std::ops::Range;
use std::time::Duration;

use super::HostId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    All,
    Datagrams,
    /// Both directions of the connections that `from` has opened to `to`.
    Dialed,
    /// The same for all new connections, and for the half of the older ones that the bits of `choice` select.
    SomeDialed {
        since: Duration,
        choice: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkEffect {
    /// Packets are lost. TCP retransmits them until it times out.
    Loss {
        percent: u32,
    },
    /// Segments above this size from the side that opened the connection are lost, as with a wrong MTU.
    BlackHole {
        bytes: usize,
    },
    /// Data is acknowledged but delivered late, as by a proxy.
    Delay(Range<Duration>),
    /// The same, until the fault ends.
    Hold,
    Reset,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkFault {
    pub from: Vec<HostId>,
    pub to: Vec<HostId>,
    pub traffic: Traffic,
    pub effect: LinkEffect,
}

#[derive(Default)]
pub struct Links {
    /// One way.
    pub latency: Range<Duration>,
    pub faults: Vec<LinkFault>,
}

#[derive(Clone, Copy)]
pub(super) struct Connection {
    pub(super) id: usize,
    pub(super) dialer: HostId,
    pub(super) opened: Duration,
}

impl Links {
    /// Returns the effects on one packet. A datagram has no connection.
    pub(super) fn effects(
        &self,
        from: HostId,
        to: HostId,
        connection: Option<Connection>,
    ) -> Vec<LinkEffect> {
        let applies = |fault: &&LinkFault| {
            let covers = |from, to| from != to && fault.from.contains(&from) && fault.to.contains(&to);
            let dialed =
                connection.filter(|it| if it.dialer == from { covers(from, to) } else { covers(to, from) });
            match fault.traffic {
                Traffic::All => covers(from, to),
                Traffic::Datagrams => connection.is_none() && covers(from, to),
                Traffic::Dialed => dialed.is_some(),
                Traffic::SomeDialed { since, choice } => {
                    dialed.is_some_and(|it| since <= it.opened || choice >> (it.id % 61) & 1 == 1)
                }
            }
        };
        self.faults.iter().filter(applies).map(|fault| fault.effect.clone()).collect()
    }
}
