//! Tracks every process that a command starts, in any process group or session.
//!
//! A process that adopts its descendants (`PR_SET_CHILD_SUBREAPER`) inherits their orphans, so the whole tree stays below it
//! in `/proc`, where it can be found and signalled.
//!
//! A kill must be prompt on a host with many processes. So it begins with the descendants that the last scan found, and a
//! scan reads only the processes that it has not ruled out before.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::DirEntryExt;
use std::time::Duration;

use parking_lot::Mutex;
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
    last_scan: Mutex<LastScan>,
}

/// The result of the last scan of `/proc`.
#[derive(Debug, Default)]
struct LastScan {
    descendants: Vec<Process>,
    /// Processes outside this one's tree, which they can never join, with the inode of their directory. A process that
    /// reuses an id gets another inode.
    unrelated: HashMap<Pid, u64>,
}

impl Descendants {
    /// Adopts the children that this process starts from now on, and all their descendants.
    ///
    /// # Errors
    /// When the kernel refuses, or `/proc` cannot be read.
    pub(crate) fn adopt() -> io::Result<Self> {
        set_child_subreaper(Some(getpid()))?;
        let mut all =
            Self { inherited: Vec::new(), leader: None, keeps_daemons: false, last_scan: Mutex::default() };
        all.inherited = all.scan()?.into_iter().filter(Process::is_child).map(|child| child.id).collect();
        all.last_scan.lock().descendants.clear();
        Ok(all)
    }

    /// Names the descendant that leads the command's process group.
    pub(crate) const fn set_leader(&mut self, leader: Pid) {
        self.leader = Some(leader);
    }

    /// From now on, ignores the processes that have started a session of their own, as daemons do.
    pub(crate) fn keep_daemons(&mut self) {
        self.keeps_daemons = true;
        self.last_scan.lock().descendants.clear();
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
            process.kill();
        }
    }

    /// Sends SIGKILL to the leader's group and to the descendants that the last scan found.
    fn kill_known(&self) {
        self.signal_group(Signal::KILL);
        let last = self.last_scan.lock();
        let others = last.descendants.iter().filter(|it| self.leader.is_none() || it.group != self.leader);
        for known in others {
            // The start time shows that the id has not been reused.
            if let Some(process) = Process::read(known.id).filter(|it| it.started == known.started) {
                process.kill();
            }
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
            self.kill_known();
            while !self.reap() {
                self.kill_known();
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
        let mut last = self.last_scan.lock();
        let mut others = Vec::new();
        let mut unrelated = HashMap::new();
        for (id, inode) in listed()? {
            if last.unrelated.get(&id) == Some(&inode) {
                unrelated.insert(id, inode);
            } else if let Some(process) = Process::read(id) {
                // A process whose parent has just exited, or is listed later, is read again by the next scan.
                if id != getpid() && process.parent.is_none_or(|parent| unrelated.contains_key(&parent)) {
                    unrelated.insert(id, inode);
                } else {
                    others.push(process);
                }
            }
        }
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
        *last = LastScan { descendants: found.clone(), unrelated };
        Ok(found)
    }
}

/// The part of `/proc/PID/stat` that matters here. An id from outside the PID namespace is `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Process {
    id: Pid,
    parent: Option<Pid>,
    group: Option<Pid>,
    session: Option<Pid>,
    /// In clock ticks since the boot.
    started: u64,
    has_exited: bool,
}

impl Process {
    fn read(id: Pid) -> Option<Self> {
        // The process may be gone by now, and its name need not be UTF-8.
        let stat = std::fs::read(format!("/proc/{}/stat", id.as_raw_pid())).ok()?;
        Self::parse(&String::from_utf8_lossy(&stat))
    }

    fn parse(stat: &str) -> Option<Self> {
        // The name, in parentheses, may itself contain spaces and parentheses.
        let id = stat.split_once(' ')?.0;
        let rest = stat.rsplit_once(") ")?.1;
        let fields: Vec<&str> = rest.split(' ').collect();
        let [state, parent, group, session, ..] = fields[..] else { return None };
        // A process whose main thread has exited shows as a zombie while its other threads run.
        let has_exited = matches!(state, "Z" | "X" | "x") && matches!(*fields.get(17)?, "0" | "1");
        let [id, parent, group, session] = [id, parent, group, session].map(parse_id);
        Some(Self { id: id?, parent, group, session, started: fields.get(19)?.parse().ok()?, has_exited })
    }

    /// Sends SIGKILL to the process and to the group that it leads, which has the children that no scan has seen yet.
    fn kill(&self) {
        let _: rustix::io::Result<()> = kill_process(self.id, Signal::KILL);
        if self.group == Some(self.id) {
            let _: rustix::io::Result<()> = kill_process_group(self.id, Signal::KILL);
        }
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
    let others = listed()?
        .filter_map(|(id, _)| Process::read(id))
        .filter(|process| !process.has_exited && process.id != getpid());
    Ok(others.filter(|it| has_name(it.id) && !it.parent.is_some_and(has_name)).map(|it| it.id).collect())
}

/// Lists the visible processes by ascending id, each with the inode of its directory.
fn listed() -> io::Result<impl Iterator<Item = (Pid, u64)>> {
    let entries = std::fs::read_dir("/proc")?.flatten();
    Ok(entries.filter_map(|entry| Some((parse_id(entry.file_name().to_str()?)?, entry.ino()))))
}

fn parse_id(text: &str) -> Option<Pid> {
    text.parse().ok().filter(|raw: &i32| raw.is_positive()).and_then(Pid::from_raw)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::{CommandExt, ExitStatusExt};
    use std::process::{Command, Stdio};

    use super::{Descendants, Mutex, Pid, Process, Signal, kill_process};

    #[test]
    fn known_descendants_are_killed_without_a_scan_unless_their_id_was_reused() {
        let start = || Command::new("cat").process_group(0).stdin(Stdio::piped()).spawn().unwrap();
        let all = Descendants {
            inherited: Vec::new(),
            leader: None,
            keeps_daemons: false,
            last_scan: Mutex::default(),
        };
        let mut children = [start(), start(), start()];
        let ids = children.each_ref().map(Pid::from_child);
        let found = all.scan().unwrap();
        assert!(ids.iter().all(|id| found.iter().any(|process| process.id == *id)));
        {
            let mut last = all.last_scan.lock();
            assert!(!last.unrelated.is_empty() && ids.iter().all(|id| !last.unrelated.contains_key(id)));
            // Other tests have children too. The second child stands for a reused id, and the third for a new process.
            last.descendants.retain(|process| ids[..2].contains(&process.id));
            last.descendants.iter_mut().find(|process| process.id == ids[1]).unwrap().started -= 1;
        }
        all.kill_known();
        ids.iter().for_each(|id| kill_process(*id, Signal::TERM).unwrap());
        let signals = children.each_mut().map(|child| child.wait().unwrap().signal());
        assert_eq!(signals, [Signal::KILL, Signal::TERM, Signal::TERM].map(|signal| Some(signal.as_raw())));
    }

    fn stat(state: &str, threads: u32) -> Option<Process> {
        Process::parse(&format!("12 (a) b) {state} 1 77 0 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0 5"))
    }

    #[test]
    fn a_process_has_exited_when_all_its_threads_have() {
        let id = Pid::from_raw(12).unwrap();
        let parent = Pid::from_raw(1);
        let group = Pid::from_raw(77);
        assert_eq!(
            stat("S", 1),
            Some(Process { id, parent, group, session: None, started: 5, has_exited: false })
        );
        assert!(stat("Z", 1).unwrap().has_exited);
        assert!(!stat("Z", 2).unwrap().has_exited);
        assert_eq!(Process::parse(""), None);
    }
}
