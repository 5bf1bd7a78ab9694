//! Runs real threads one at a time. A thread runs until it blocks, which takes no simulated time, and then hands the CPU to the
//! thread that is due next. The threads of a killed process are never due again.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use rand::RngExt;

use super::tcp::NetworkEvent;
use super::{CLIENTS, HostId, Kernel, THREAD, micros, ms, secs, unsimulated, with};

pub(super) type ThreadId = usize;
pub type ProcessId = usize;

/// A time, and a sequence number that orders the events of one instant.
type EventId = (Duration, u64);

/// The thing that a thread waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WaitKey {
    Nothing,
    /// A futex, mutex or condition variable.
    Address(usize),
    Exit(ThreadId),
    Epoll(usize),
    Socket(usize),
    Disk(HostId),
}

pub(super) enum Event {
    Run(ThreadId),
    Network(NetworkEvent),
}

#[derive(Default)]
pub(super) struct Parker(Mutex<bool>, Condvar);

impl Parker {
    pub(super) fn park(&self) {
        let may_run = self.0.lock().expect("a panic ends the process");
        *self.1.wait_while(may_run, |may_run| !*may_run).expect("a panic ends the process") = false;
    }

    fn unpark(&self) {
        *self.0.lock().expect("a panic ends the process") = true;
        self.1.notify_one();
    }
}

struct Thread {
    process: ProcessId,
    parker: &'static Parker,
    waits_for: Option<(WaitKey, u64)>,
    next_run: Option<EventId>,
    was_woken: bool,
}

#[derive(Default)]
struct Process {
    host: HostId,
    /// While it is paused: the threads that have become due.
    paused: Option<Vec<ThreadId>>,
    is_dead: bool,
}

#[derive(Default)]
pub(super) struct Scheduler {
    threads: Vec<Thread>,
    processes: Vec<Process>,
    running: ThreadId,
    events: BTreeMap<EventId, Event>,
    waiters: BTreeMap<(WaitKey, u64), ThreadId>,
    sequence: u64,
    /// The process of the next new thread, if it is not that of its parent.
    next_process: Option<ProcessId>,
    /// The threads that have not exited, by their `pthread_t`.
    pub(super) handles: BTreeMap<libc::pthread_t, ThreadId>,
}

impl Scheduler {
    pub(super) fn new() -> Self {
        let mut new =
            Self { processes: vec![Process { host: CLIENTS, ..Process::default() }], ..Self::default() };
        new.add_thread(0);
        new
    }

    fn add_thread(&mut self, process: ProcessId) -> (ThreadId, &'static Parker) {
        let parker: &Parker = Box::leak(Box::default());
        self.threads.push(Thread { process, parker, waits_for: None, next_run: None, was_woken: false });
        (self.threads.len() - 1, parker)
    }

    fn cancel_wait(&mut self, id: ThreadId) {
        let thread = &mut self.threads[id];
        thread.waits_for.take().map(|key| self.waiters.remove(&key));
        thread.next_run.take().map(|event| self.events.remove(&event));
    }
}

impl Kernel {
    /// The process of the calling thread.
    pub fn process(&self) -> ProcessId {
        self.scheduler.threads[self.scheduler.running].process
    }

    /// The host of the calling thread.
    pub fn host(&self) -> HostId {
        self.scheduler.processes[self.process()].host
    }

    /// Returns the host of a process that is not dead.
    pub fn host_of(&self, process: ProcessId) -> Option<HostId> {
        self.scheduler.processes.get(process).filter(|process| !process.is_dead).map(|process| process.host)
    }

    pub fn pause(&mut self, process: ProcessId) {
        self.scheduler.processes[process].paused.get_or_insert_default();
    }

    pub fn resume(&mut self, process: ProcessId) {
        for thread in self.scheduler.processes[process].paused.take().unwrap_or_default() {
            self.run_soon(thread);
        }
    }

    /// Ends a process as SIGKILL does.
    pub fn kill(&mut self, process: ProcessId) {
        let Some(host) = self.host_of(process) else { return };
        self.scheduler.processes[process] = Process { host, paused: None, is_dead: true };
        for id in 0..self.scheduler.threads.len() {
            if self.scheduler.threads[id].process == process {
                self.scheduler.cancel_wait(id);
            }
        }
        self.close_sockets_of(process);
        self.unmount(process, host);
    }

    pub(super) fn schedule(&mut self, delay: Duration, event: Event) -> EventId {
        self.scheduler.sequence += 1;
        let id = (self.now + delay, self.scheduler.sequence);
        self.scheduler.events.insert(id, event);
        id
    }

    /// The random delay decides the order of threads that are due together.
    fn run_after(&mut self, thread: ThreadId, delay: Duration) {
        let delay = delay + self.draw(micros(2)..micros(40));
        self.scheduler.threads[thread].next_run = Some(self.schedule(delay, Event::Run(thread)));
    }

    fn run_soon(&mut self, thread: ThreadId) {
        self.run_after(thread, Duration::ZERO);
    }

    pub(super) fn add_thread(&mut self) -> (ThreadId, &'static Parker) {
        let process = self.scheduler.next_process.take().unwrap_or(self.process());
        let (id, parker) = self.scheduler.add_thread(process);
        self.run_soon(id);
        (id, parker)
    }

    /// Wakes up to `limit` threads, and returns their number.
    pub(super) fn wake(&mut self, key: WaitKey, limit: usize) -> usize {
        for woken in 0..limit {
            let Some((_, &id)) = self.scheduler.waiters.range((key, 0)..(key, u64::MAX)).next() else {
                return woken;
            };
            self.scheduler.cancel_wait(id);
            self.scheduler.threads[id].was_woken = true;
            self.run_soon(id);
        }
        limit
    }

    /// Advances the time until a thread is due, and makes it the running one.
    fn advance(&mut self) -> &'static Parker {
        loop {
            let ((time, _), event) = self.scheduler.events.pop_first().expect("all threads are blocked");
            self.now = time;
            match event {
                Event::Network(event) => self.on_network_event(event),
                Event::Run(id) => {
                    self.scheduler.cancel_wait(id);
                    let Thread { process, parker, .. } = self.scheduler.threads[id];
                    let Some(due) = &mut self.scheduler.processes[process].paused else {
                        self.scheduler.running = id;
                        return parker;
                    };
                    due.push(id);
                }
            }
        }
    }
}

/// Blocks the calling thread. Returns whether it was woken before the timeout, which counts on its host's clock.
pub(super) fn block(key: WaitKey, timeout: Option<Duration>) -> bool {
    let (id, own, next) = with(|kernel| {
        let id = kernel.scheduler.running;
        if let Some(timeout) = timeout.filter(|timeout| *timeout < secs(1 << 30)) {
            let timeout = timeout.div_f64(1.0 + kernel.hosts[kernel.host()].drift);
            kernel.run_after(id, micros(timeout.as_micros() as u64));
        }
        let scheduler = &mut kernel.scheduler;
        scheduler.sequence += 1;
        let thread = &mut scheduler.threads[id];
        thread.waits_for = Some((key, scheduler.sequence));
        thread.was_woken = false;
        scheduler.waiters.insert((key, scheduler.sequence), id);
        (id, thread.parker, kernel.advance())
    });
    if !std::ptr::eq(own, next) {
        unsimulated(|| {
            next.unpark();
            own.park();
        });
    }
    with(|kernel| kernel.scheduler.threads[id].was_woken)
}

pub(super) fn sleep(time: Duration) {
    block(WaitKey::Nothing, Some(time));
}

/// Sometimes lets other threads run. The caller must hold no lock that other processes need, because it may be killed here.
pub(super) fn preempt() {
    if let Some(time) =
        with(|kernel| kernel.rng.random_bool(kernel.preemption).then(|| kernel.draw(ms(0)..ms(2))))
    {
        sleep(time);
    }
}

/// Takes the calling thread out of the simulation.
pub(super) fn end_thread(handle: libc::pthread_t) {
    let next = with(|kernel| {
        kernel.scheduler.handles.remove(&handle);
        kernel.wake(WaitKey::Exit(kernel.scheduler.running), usize::MAX);
        kernel.advance()
    });
    THREAD.set(None);
    next.unpark();
}

/// Starts a process, with its host's disk at [`data_dir`](super::disk::data_dir).
pub fn spawn(host: HostId, main: impl FnOnce(ProcessId) + Send + 'static) -> ProcessId {
    let process = with(|kernel| {
        let process = kernel.scheduler.processes.len();
        kernel.scheduler.processes.push(Process { host, ..Process::default() });
        kernel.scheduler.next_process = Some(process);
        kernel.mount(process, host);
        process
    });
    std::thread::Builder::new().stack_size(8 << 20).spawn(move || main(process)).expect("start a thread");
    process
}

/// Ends the calling process.
pub fn exit() -> ! {
    with(|kernel| kernel.kill(kernel.process()));
    block(WaitKey::Nothing, None);
    unreachable!("a dead process does not run")
}
