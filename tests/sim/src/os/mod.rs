//! The simulated operating system: threads, clocks, entropy, sockets and syncs.
//!
//! This program replaces the functions of libc through which a process meets the outside (`hooks`). Nodes and clients therefore
//! run unchanged, with Tokio, rustls and RocksDB, and everything that they observe follows from the seed.

pub mod disk;
mod hooks;
pub mod links;
mod scheduler;
mod sockets;
mod tcp;

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

pub use self::scheduler::{ProcessId, exit, spawn};
use self::scheduler::{Scheduler, ThreadId};

pub type HostId = usize;

/// The host of the clients and of the scenario. It has no faults of its own.
pub const CLIENTS: HostId = 0;
/// The hosts in another region: that of a standby, and that of the cluster to which it is promoted.
pub const STANDBY: HostId = 7;
pub const SUCCESSOR: HostId = 8;
pub const HOSTS: usize = 11;
/// The wall clock at the start of a run: January 2030.
const EPOCH: Duration = Duration::from_secs(1_894_000_000);

pub const fn micros(count: u64) -> Duration {
    Duration::from_micros(count)
}

pub const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[derive(Default)]
pub struct Host {
    pub is_off: bool,
    /// The part of its address that changes when it moves.
    pub subnet: u8,
    /// The subnet that DNS returns for its name.
    pub dns_subnet: u8,
    /// The fraction by which its clocks run fast. It must not change once they were read.
    pub drift: f64,
    pub wall_offset_seconds: i32,
    /// The delay of messages between a node and its schema workers, which stands for an expensive schema.
    pub validation_delay: Duration,
    pub disk: disk::Disk,
}

pub struct Kernel {
    /// The true time since the start of the run.
    pub now: Duration,
    pub hosts: [Host; HOSTS],
    pub links: links::Links,
    /// The probability that a thread loses its CPU in a socket call.
    pub preemption: f64,
    /// A host that has just synced another file than its log, as at startup and for snapshots.
    pub changing_files: Option<HostId>,
    last_reading: Duration,
    rng: SmallRng,
    /// Apart from `rng`, so that the schedule does not depend on how many random bytes a process reads.
    entropy: SmallRng,
    trace: DefaultHasher,
    scheduler: Scheduler,
    sockets: sockets::Sockets,
}

static KERNEL: Mutex<Option<Kernel>> = Mutex::new(None);

thread_local! {
    /// While this is `None`, the calls of this thread go to the real libc.
    static THREAD: Cell<Option<ThreadId>> = const { Cell::new(None) };
}

/// Makes the calling thread the first one of the simulation, on the host [`CLIENTS`].
pub fn boot(seed: u64) {
    hooks::use_batch_scheduling();
    let mut rng = SmallRng::seed_from_u64(seed);
    *KERNEL.lock().expect("a panic ends the process") = Some(Kernel {
        now: Duration::ZERO,
        hosts: Default::default(),
        links: links::Links::default(),
        preemption: 0.0,
        changing_files: None,
        last_reading: Duration::ZERO,
        entropy: SmallRng::from_rng(&mut rng),
        rng,
        trace: DefaultHasher::new(),
        scheduler: Scheduler::new(),
        sockets: sockets::Sockets::default(),
    });
    THREAD.set(Some(0));
}

pub fn is_simulated() -> bool {
    THREAD.get().is_some()
}

/// Runs `work` with the real libc.
pub fn unsimulated<T>(work: impl FnOnce() -> T) -> T {
    let thread = THREAD.take();
    let result = work();
    THREAD.set(thread);
    result
}

/// Runs `work` in the kernel. It must not call this function again, nor use `rand::rng`.
pub fn with<T>(work: impl FnOnce(&mut Kernel) -> T) -> T {
    unsimulated(|| work(KERNEL.try_lock().expect("one thread runs").as_mut().expect("booted")))
}

pub fn now() -> Duration {
    with(|kernel| kernel.now)
}

pub fn host_name(host: HostId) -> String {
    if host == CLIENTS { "clients".to_owned() } else { format!("n{host}") }
}

impl Kernel {
    /// Adds an event to the trace hash.
    pub fn trace(&mut self, event: impl Hash) {
        (self.now.as_micros(), event).hash(&mut self.trace);
    }

    pub fn trace_hash(&self) -> u64 {
        self.trace.finish()
    }

    pub fn address(&self, host: HostId) -> Ipv4Addr {
        Ipv4Addr::new(127, 1, self.hosts[host].subnet, host as u8)
    }

    /// Returns the host that responds at an address.
    fn host_at(&self, address: Ipv4Addr) -> Option<HostId> {
        (0..HOSTS).find(|host| self.address(*host) == address && !self.hosts[*host].is_off)
    }

    fn resolve(&self, name: &str) -> Option<Ipv4Addr> {
        let host = (1..HOSTS).find(|host| host_name(*host) == name)?;
        Some(Ipv4Addr::new(127, 1, self.hosts[host].dns_subnet, host as u8))
    }

    /// Reads a clock of the calling host. No two readings are equal, but reading takes no time.
    fn clock(&mut self, is_wall: bool) -> Duration {
        self.last_reading = self.now.max(self.last_reading + Duration::from_nanos(2));
        let id = self.host();
        let host = &self.hosts[id];
        let elapsed = self.last_reading.mul_f64(1.0 + host.drift);
        if is_wall {
            secs(EPOCH.as_secs().saturating_add_signed(host.wall_offset_seconds.into())) + elapsed
        } else {
            secs(100_000 * (id as u64 + 1)) + elapsed
        }
    }

    /// Returns the true time at which the wall clock of a host showed this Unix time, unless it has jumped.
    pub fn true_time(&self, host: HostId, unix_time: Duration) -> Duration {
        unix_time.saturating_sub(EPOCH).div_f64(1.0 + self.hosts[host].drift)
    }

    fn draw(&mut self, range: Range<Duration>) -> Duration {
        micros(self.rng.random_range(range.start.as_micros() as u64..=range.end.as_micros() as u64))
    }
}
