//! The faults: how each is chosen, begun and ended.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::{random_bool, random_range};
use strum::VariantArray;

use crate::cluster::Cluster;
use crate::coverage::Goal;
use crate::os::disk::DiskFault;
use crate::os::links::{LinkEffect, LinkFault, Traffic};
use crate::os::{self, CLIENTS, HostId, ms};
use crate::settings::{pick, random_ms};

const BLACK_HOLE: LinkEffect = LinkEffect::BlackHole { bytes: 400 };
const LOSS: LinkEffect = LinkEffect::Loss { percent: 100 };

#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
pub enum FaultKind {
    Kill,
    PowerCut,
    /// A graceful stop.
    Stop,
    /// A restart at a new address, while DNS returns the old one.
    Move,
    Pause,
    Partition,
    OneWayPartition,
    /// Only the link to one other node fails.
    BrokenLink,
    /// Other nodes cannot connect to it, but its own connections work.
    Unreachable,
    BrokenConnections,
    /// Its heartbeats pass, but larger messages do not.
    BlackHole,
    /// Messages on inbound peer connections arrive only when the fault ends.
    HeldMessages,
    LateMessages,
    PacketLoss,
    ConnectionResets,
    SlowLinks,
    GossipLoss,
    ClientLink,
    SlowDisk,
    HungDisk,
    FrozenDisk,
    FailingDisk,
    FullDisk,
    WallClockJump,
    SlowValidation,
}

#[derive(Debug)]
enum Effect {
    Process,
    Links(Vec<LinkFault>),
    Disk(DiskFault),
    WallOffset { seconds: i32 },
    ValidationDelay(Duration),
}

/// A fault in force. Dropping it ends it.
pub struct Fault {
    cluster: &'static Cluster,
    pub kind: FaultKind,
    pub victims: Vec<HostId>,
    effect: Effect,
}

impl FaultKind {
    /// Whether the other nodes must provide full service despite it. A node that works badly but does work is not replaced.
    pub fn is_tolerated(self) -> bool {
        use FaultKind::*;
        !matches!(self, ClientLink | PacketLoss | ConnectionResets | LateMessages)
    }

    fn effect(self, cluster: &Cluster, victims: &[HostId]) -> Effect {
        let mut others = Vec::from_iter(cluster.hosts().filter(|host| !victims.contains(host)));
        if others.is_empty() {
            others = victims.to_vec();
        }
        let link = |from: &[HostId], to: &[HostId], traffic, effect| LinkFault {
            from: from.to_vec(),
            to: to.to_vec(),
            traffic,
            effect,
        };
        let inbound =
            |from: &[HostId], effect| Effect::Links(vec![link(from, victims, Traffic::Dialed, effect)]);
        let directions = |others: &[HostId], traffic, effect: LinkEffect| {
            vec![link(victims, others, traffic, effect.clone()), link(others, victims, traffic, effect)]
        };
        let both = |others: &[HostId], effect| Effect::Links(directions(others, Traffic::All, effect));
        let either = |others: &[HostId], traffic, effect| {
            Effect::Links(vec![pick(&directions(others, traffic, effect))])
        };
        match self {
            Self::Kill | Self::PowerCut | Self::Stop | Self::Move | Self::Pause => Effect::Process,
            Self::Partition => both(&others, LOSS),
            Self::OneWayPartition => either(&others, Traffic::All, LOSS),
            Self::BrokenLink => both(&[pick(&others)], LOSS),
            Self::Unreachable => inbound(&others, pick(&[LOSS, LinkEffect::Reset])),
            Self::BrokenConnections => {
                either(&others, Traffic::SomeDialed { since: os::now(), choice: rand::random() }, LOSS)
            }
            Self::BlackHole if random_bool(0.5) => {
                Effect::Links(vec![link(victims, &others, Traffic::Dialed, BLACK_HOLE)])
            }
            Self::BlackHole => either(&others, Traffic::Dialed, BLACK_HOLE),
            Self::HeldMessages if random_bool(0.7) => inbound(&[pick(&others)], LinkEffect::Hold),
            Self::HeldMessages => inbound(&others, LinkEffect::Hold),
            Self::LateMessages => either(
                &others,
                pick(&[Traffic::All, Traffic::Dialed]),
                LinkEffect::Delay(ms(0)..random_ms(100..3_000)),
            ),
            Self::PacketLoss => both(&others, LinkEffect::Loss { percent: random_range(2..40) }),
            Self::ConnectionResets => either(&others, Traffic::Dialed, LinkEffect::Reset),
            Self::SlowLinks => either(&others, Traffic::All, LinkEffect::Delay(ms(20)..random_ms(21..70))),
            Self::GossipLoss => either(&others, Traffic::Datagrams, LOSS),
            Self::ClientLink => {
                either(&[CLIENTS], Traffic::All, pick(&[LOSS, LinkEffect::Hold, LinkEffect::Reset]))
            }
            Self::SlowDisk if cluster.settings.focus.is_some() => {
                Effect::Disk(DiskFault::Slow(ms(2_500)..ms(3_000)))
            }
            Self::SlowDisk => Effect::Disk(DiskFault::Slow(pick(&[
                ms(20)..ms(200),
                ms(300)..ms(700),
                ms(0)..ms(1_500),
                ms(2_500)..ms(3_000),
            ]))),
            Self::HungDisk => Effect::Disk(DiskFault::HungSyncs),
            Self::FrozenDisk => Effect::Disk(DiskFault::Frozen),
            Self::FailingDisk => Effect::Disk(DiskFault::FailingSyncs),
            Self::FullDisk => Effect::Disk(match random_range(0..4) {
                0 => DiskFault::KeptFull,
                1 => DiskFault::Full { free_kib: random_range(0..2), is_quota: true },
                _ => DiskFault::Full { free_kib: pick(&[0, 1_100, 5 << 10, 14 << 10]), is_quota: false },
            }),
            Self::WallClockJump => Effect::WallOffset { seconds: pick(&[-50, -5, 5, 86_400]) },
            Self::SlowValidation => Effect::ValidationDelay(random_ms(200..400)),
        }
    }
}

impl Fault {
    pub fn begin(cluster: &'static Cluster, kind: FaultKind, victims: Vec<HostId>) -> Self {
        let fault = Self { cluster, kind, effect: kind.effect(cluster, &victims), victims };
        let detail = match &fault.effect {
            Effect::Process => String::new(),
            Effect::Links(links) => links
                .iter()
                .map(|link| format!("; {:?} > {:?} {:?} {:?}", link.from, link.to, link.traffic, link.effect))
                .collect(),
            other => format!("; {other:?}"),
        };
        tracing::info!("FAULT {kind:?} on {:?}{detail}", fault.victims);
        fault.set(true);
        fault
    }

    /// Drops all packets in these directions.
    pub fn cut(cluster: &'static Cluster, directions: &[(HostId, HostId)]) -> Self {
        let link =
            |&(from, to)| LinkFault { from: vec![from], to: vec![to], traffic: Traffic::All, effect: LOSS };
        let fault = Self {
            cluster,
            kind: FaultKind::BrokenLink,
            victims: Vec::new(),
            effect: Effect::Links(directions.iter().map(link).collect()),
        };
        tracing::info!("FAULT BrokenLink in the directions {directions:?}");
        fault.set(true);
        fault
    }

    pub fn sync_time(&self) -> std::ops::Range<Duration> {
        if let Effect::Disk(DiskFault::Slow(time)) = &self.effect { time.clone() } else { ms(0)..ms(0) }
    }

    fn set(&self, is_on: bool) {
        use FaultKind::*;
        if let Effect::Links(links) = &self.effect {
            return os::with(|kernel| match is_on {
                true => kernel.links.faults.extend_from_slice(links),
                false => kernel.links.faults.retain(|link| !links.contains(link)),
            });
        }
        for &host in &self.victims {
            let mut node = self.cluster.node(host);
            let count = |faults: &mut u32| *faults = if is_on { *faults + 1 } else { *faults - 1 };
            match self.kind {
                Kill | PowerCut | Stop => count(&mut node.held_down),
                FailingDisk => count(&mut node.fatal_faults),
                _ => {}
            }
            node.may_exit.fetch_or(node.fatal_faults > 0, Ordering::Relaxed);
            if self.kind == Stop && is_on {
                node.stop.cancel();
            }
            os::with(|kernel| match (&self.effect, self.kind, is_on) {
                (Effect::Disk(fault), ..) => kernel.set_disk_fault(host, is_on.then(|| fault.clone())),
                (Effect::WallOffset { seconds }, ..) => {
                    kernel.hosts[host].wall_offset_seconds = seconds * i32::from(is_on)
                }
                (Effect::ValidationDelay(delay), ..) => {
                    kernel.hosts[host].validation_delay = *delay * u32::from(is_on)
                }
                (_, Kill, true) => kernel.kill(node.id),
                (_, PowerCut, true) => Goal::UnsyncedLogLost.reach_if(kernel.cut_power(host, node.id)),
                (_, Move, true) => {
                    kernel.kill(node.id);
                    kernel.hosts[host].subnet += 1;
                }
                (_, Move, false) => kernel.hosts[host].dns_subnet = kernel.hosts[host].subnet,
                (_, Pause, true) => kernel.pause(node.id),
                (_, Pause, false) => kernel.resume(node.id),
                _ => {}
            });
            drop(node);
            self.cluster.restart_if_dead(host);
        }
    }
}

impl Drop for Fault {
    fn drop(&mut self) {
        tracing::info!("HEAL {:?} on {:?}", self.kind, self.victims);
        self.set(false);
    }
}
