//! CPU, memory and disk usage of processes, as the kernel reports them.

use std::path::Path;

use anyhow::{Context, Result};

/// Returns the user and system CPU time of a process, in seconds.
pub(super) fn cpu_seconds(pid: u32) -> Result<f64> {
    let path = format!("/proc/{pid}/stat");
    let stat = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let ticks = cpu_ticks(&stat).with_context(|| format!("{path} is {stat:?}"))?;
    let ticks_per_second = u32::try_from(rustix::param::clock_ticks_per_second())?;
    Ok(f64::from(u32::try_from(ticks)?) / f64::from(ticks_per_second))
}

/// Sums `utime` and `stime` of proc_pid_stat(5). The name before them is in parentheses and may contain anything.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    let mut fields = after_name.split(' ').skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

/// Returns the resident memory of a process in megabytes (10⁶ bytes).
pub(super) fn resident_mb(pid: u32) -> Result<f64> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).context("no VmRSS line")?;
    let kib: u32 = kib.trim().parse().with_context(|| format!("VmRSS is {kib:?}"))?;
    Ok(f64::from(kib) * 1_024.0 / 1e6)
}

/// Returns the disk usage of a directory in megabytes. A file with several hard links counts once.
pub(super) fn disk_mb(dir: &Path) -> Result<f64> {
    use std::os::unix::fs::MetadataExt as _;
    let mut waiting = vec![dir.to_owned()];
    let mut counted = std::collections::BTreeSet::new();
    let mut blocks = 0_u64;
    while let Some(dir) = waiting.pop() {
        for entry in std::fs::read_dir(&dir).with_context(|| format!("list {}", dir.display()))? {
            let entry = entry?;
            // The file may have been deleted since the listing.
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                waiting.push(entry.path());
            } else if counted.insert(metadata.ino()) {
                blocks += metadata.blocks();
            }
        }
    }
    Ok(f64::from(u32::try_from(blocks)?) * 512.0 / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ticks_are_parsed_whatever_the_process_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 1 0 1 1 1";
        assert_eq!(cpu_ticks(stat), Some(300));
        assert_eq!(cpu_ticks("7 (a) S 1"), None);
    }

    #[test]
    fn this_process_uses_memory_and_cpu() {
        assert!(resident_mb(std::process::id()).unwrap() > 0.1);
        assert!(cpu_seconds(std::process::id()).unwrap() >= 0.0);
    }

    #[test]
    fn links_to_a_file_count_once() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("below")).unwrap();
        std::fs::write(dir.path().join("file"), vec![1; 1 << 20]).unwrap();
        let once = disk_mb(dir.path()).unwrap();
        std::fs::hard_link(dir.path().join("file"), dir.path().join("below/link")).unwrap();
        assert!((disk_mb(dir.path()).unwrap() - once).abs() < 0.5);
    }
}
