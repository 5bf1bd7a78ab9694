//! Tracks every process that a command starts, in any process group or session.
//!
//! A process that adopts its descendants (`PR_SET_CHILD_SUBREAPER`) inherits their orphans, so the whole tree stays below it
//! in `/proc`, where it can be found and signalled.

use std::io;
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper, waitpid,
};

/// The default time between SIGTERM and SIGKILL.
pub(crate) const GRACE_DEFAULT: Duration = Duration::from_secs(5);
/// How long to wait for killed processes. Only one that hangs in the kernel, or belongs to another user, takes longer.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two scans while killing.
const KILL_PERIOD: Duration = Duration::from_millis(2);
/// The pause between two scans while processes exit by themselves.
const WAIT_PERIOD: Duration = Duration::from_millis(20);

/// The descendants of this process.
#[derive(Debug)]
pub(crate) struct Descendants {
    /// Children from before [`Descendants::adopt`], such as the `tee` of a shell that became this process by `exec`.
    inherited: Vec<Pid>,
    /// A child that leads its process group. It is never reaped here, so that its process id is not reused.
    leader: Option<Pid>,
    /// Whether processes in other sessions are left alone.
    keeps_daemons: bool,
}

impl Descendants {
    /// Adopts the children that this process starts from now on, and all their descendants.
    ///
    /// # Errors
    /// When the kernel refuses, or `/proc` cannot be read.
    pub(crate) fn adopt() -> io::Result<Self> {
        set_child_subreaper(Some(getpid()))?;
        let children = processes()?.into_iter().filter(Process::is_child);
        Ok(Self { inherited: children.map(|child| child.id).collect(), leader: None, keeps_daemons: false })
    }

    /// Names the descendant that leads the command's process group.
    pub(crate) const fn set_leader(&mut self, leader: Pid) {
        self.leader = Some(leader);
    }

    /// From now on, ignores the processes that have started a session of their own, as daemons do.
    pub(crate) const fn keep_daemons(&mut self) {
        self.keeps_daemons = true;
    }

    /// Sends a signal to the leader's process group.
    pub(crate) fn signal_group(&self, signal: Signal) {
        if let Some(leader) = self.leader {
            // This fails if the group is empty or belongs to another user, and neither can be fixed here.
            let _: rustix::io::Result<()> = kill_process_group(leader, signal);
        }
    }

    /// Sends a signal to each descendant, once.
    pub(crate) fn signal(&self, signal: Signal) {
        // The group goes first: that takes no scan, and no fork can escape it.
        self.signal_group(signal);
        for process in self.scan().unwrap_or_default() {
            if self.leader.is_none() || process.group != self.leader {
                let _: rustix::io::Result<()> = kill_process(process.id, signal);
            }
        }
    }

    /// Sends SIGKILL to all except this process's own children, such as a guard that reports the outcome.
    pub(crate) fn kill_below_children(&self) {
        self.signal_group(Signal::KILL);
        for process in self.scan().unwrap_or_default().iter().filter(|process| !process.is_child()) {
            let _: rustix::io::Result<()> = kill_process(process.id, Signal::KILL);
        }
    }

    /// Reaps the children that have exited, and returns whether no descendant runs.
    ///
    /// A scan can miss a process that forks and exits meanwhile, but not the child of ours that it descends from, which
    /// stays until it is reaped here. So only a scan that finds nothing to reap is conclusive.
    pub(crate) fn reap(&self) -> bool {
        loop {
            let Ok(found) = self.scan() else { return false };
            let mut has_reaped = false;
            for process in &found {
                if process.has_exited && process.is_child() && Some(process.id) != self.leader {
                    has_reaped |= matches!(waitpid(Some(process.id), WaitOptions::NOHANG), Ok(Some(_)));
                }
            }
            if found.iter().any(|process| !process.has_exited) {
                return false;
            }
            if !has_reaped {
                return true;
            }
        }
    }

    /// Waits until all have exited; false if some still run after `timeout`.
    pub(crate) async fn wait(&self, timeout: Duration) -> bool {
        let exited = async {
            while !self.reap() {
                tokio::time::sleep(WAIT_PERIOD).await;
            }
        };
        tokio::time::timeout(timeout, exited).await.is_ok()
    }

    /// Kills all and waits until they are gone; false if some survive.
    pub(crate) async fn kill(&self) -> bool {
        let gone = async {
            self.signal_group(Signal::KILL);
            while !self.reap() {
                self.signal(Signal::KILL);
                tokio::time::sleep(KILL_PERIOD).await;
            }
        };
        tokio::time::timeout(KILL_TIMEOUT, gone).await.is_ok()
    }

    /// Sends SIGTERM to all, and kills those that still run after `grace`.
    pub(crate) async fn terminate(&self, grace: Duration) {
        self.signal(Signal::TERM);
        if !self.wait(grace).await {
            self.kill().await;
        }
    }

    /// The descendants, parents before their children.
    fn scan(&self) -> io::Result<Vec<Process>> {
        let mut others = processes()?;
        let session = others.iter().find(|process| process.id == getpid()).and_then(|own| own.session);
        others.retain(|process| {
            !self.inherited.contains(&process.id) && (!self.keeps_daemons || process.session == session)
        });
        let mut found: Vec<Process> = others.extract_if(.., |process| process.is_child()).collect();
        let mut next = 0;
        while let Some(parent) = found.get(next).map(|process| process.id) {
            found.extend(others.extract_if(.., |process| process.parent == Some(parent)));
            next += 1;
        }
        Ok(found)
    }
}

/// The part of `/proc/PID/stat` that matters here. An id from outside the PID namespace is `None`.
#[derive(Debug, PartialEq, Eq)]
struct Process {
    id: Pid,
    parent: Option<Pid>,
    group: Option<Pid>,
    session: Option<Pid>,
    has_exited: bool,
}

impl Process {
    fn parse(stat: &str) -> Option<Self> {
        let pid =
            |text: &str| text.parse().ok().filter(|raw: &i32| raw.is_positive()).and_then(Pid::from_raw);
        // The name, in parentheses, may itself contain spaces and parentheses.
        let (id, rest) = (stat.split_once(' ')?.0, stat.rsplit_once(") ")?.1);
        let fields: Vec<&str> = rest.split(' ').collect();
        let [state, parent, group, session, ..] = fields[..] else { return None };
        // A process whose main thread has exited shows as a zombie while its other threads run.
        let has_exited = matches!(state, "Z" | "X" | "x") && matches!(*fields.get(17)?, "0" | "1");
        Some(Self { id: pid(id)?, parent: pid(parent), group: pid(group), session: pid(session), has_exited })
    }

    fn is_child(&self) -> bool {
        self.parent == Some(getpid())
    }
}

/// Returns the other processes that have this name and whose parent does not, such as the master of nginx.
pub(crate) fn named(name: &str) -> io::Result<Vec<Pid>> {
    // The kernel truncates names.
    let wanted = [&name.as_bytes()[..name.len().min(15)], b"\n"].concat();
    let has_name =
        |id: Pid| std::fs::read(format!("/proc/{}/comm", id.as_raw_pid())).is_ok_and(|it| it == wanted);
    let others = processes()?.into_iter().filter(|process| !process.has_exited && process.id != getpid());
    Ok(others.filter(|it| has_name(it.id) && !it.parent.is_some_and(has_name)).map(|it| it.id).collect())
}

/// All visible processes.
fn processes() -> io::Result<Vec<Process>> {
    let entries = std::fs::read_dir("/proc")?.flatten();
    let numbered =
        entries.filter(|entry| entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit));
    // A process may be gone by now, and its name need not be UTF-8.
    let stats = numbered.filter_map(|entry| std::fs::read(entry.path().join("stat")).ok());
    Ok(stats.filter_map(|stat| Process::parse(&String::from_utf8_lossy(&stat))).collect())
}

#[cfg(test)]
mod tests {
    use super::{Pid, Process};

    fn stat(state: &str, threads: u32) -> Option<Process> {
        Process::parse(&format!("12 (a) b) {state} 1 77 0 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 5"))
    }

    #[test]
    fn a_process_has_exited_when_all_its_threads_have() {
        let (id, parent, group) = (Pid::from_raw(12).unwrap(), Pid::from_raw(1), Pid::from_raw(77));
        assert_eq!(stat("S", 1), Some(Process { id, parent, group, session: None, has_exited: false }));
        assert!(stat("Z", 1).unwrap().has_exited);
        assert!(!stat("Z", 2).unwrap().has_exited);
        assert_eq!(Process::parse(""), None);
    }
}
