//! The standard `process_*` metrics. Those that come from `/proc` are omitted where it cannot be read.

use std::fs;

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The unit of times in `/proc`, which is the same on all supported architectures.
const TICKS_PER_SECOND: u64 = 100;

pub(super) fn observe(registry: &mut Registry) {
    let cpu = std::time::Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let cpu = ConstCounter::new(cpu.as_secs_f64());
    registry.register("process_cpu_seconds", "User and system CPU time in seconds", cpu);
    let mut register = |name, help, value: Option<u64>| {
        value
            .into_iter()
            .for_each(|value| registry.register(name, help, crate::metrics::sample::gauge(value)));
    };
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bytes = |name| field(&status, name).map(|kibibytes| kibibytes * 1024);
    let open = fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u64);
    register("process_resident_memory_bytes", "Resident memory in bytes", bytes("VmRSS:"));
    register("process_virtual_memory_bytes", "Virtual memory in bytes", bytes("VmSize:"));
    register("process_threads", "Number of threads", field(&status, "Threads:"));
    register("process_open_fds", "Number of open file descriptors", open);
    register("process_max_fds", "Limit of open file descriptors", getrlimit(Resource::Nofile).current);
    register("process_start_time_seconds", "Unix time of process start", start_time());
}

/// Returns the number that follows `name` at the start of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

fn start_time() -> Option<u64> {
    let boot = field(&fs::read_to_string("/proc/stat").ok()?, "btime ")?;
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The command name is the second field and may contain spaces. The start time is the 22nd.
    let ticks: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
    Some(boot + ticks / TICKS_PER_SECOND)
}
