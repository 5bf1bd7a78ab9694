//! The standard `process_*` metrics. Those that come from `/proc` are omitted where it cannot be read.

use std::fs;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The unit of times in `/proc`, which is the same on all supported architectures.
const TICKS_PER_SECOND: u64 = 100;

#[derive(Debug)]
pub(super) struct ProcessMetrics;

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let cpu = std::time::Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        encoder
            .encode_descriptor("process_cpu_seconds", "User and system CPU time in seconds", None, Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&cpu.as_secs_f64(), None)?;
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bytes = |name| field(&status, name).map(|kibibytes| kibibytes * 1024);
        gauge(
            encoder.encode_descriptor(
                "process_resident_memory_bytes",
                "Resident memory in bytes",
                None,
                Gauge,
            )?,
            bytes("VmRSS:"),
        )?;
        gauge(
            encoder.encode_descriptor(
                "process_virtual_memory_bytes",
                "Virtual memory in bytes",
                None,
                Gauge,
            )?,
            bytes("VmSize:"),
        )?;
        gauge(
            encoder.encode_descriptor("process_threads", "Number of threads", None, Gauge)?,
            field(&status, "Threads:"),
        )?;
        gauge(
            encoder.encode_descriptor("process_open_fds", "Number of open file descriptors", None, Gauge)?,
            fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u64),
        )?;
        gauge(
            encoder.encode_descriptor("process_max_fds", "Limit of open file descriptors", None, Gauge)?,
            getrlimit(Resource::Nofile).current,
        )?;
        gauge(
            encoder.encode_descriptor(
                "process_start_time_seconds",
                "Unix time of process start",
                None,
                Gauge,
            )?,
            start_time(),
        )
    }
}

fn gauge(mut encoder: MetricEncoder<'_>, value: Option<u64>) -> Result<(), std::fmt::Error> {
    value.map_or(Ok(()), |value| encoder.encode_gauge(&value))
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
