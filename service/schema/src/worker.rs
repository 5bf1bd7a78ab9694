//! A process that compiles schemas and validates values for a node.
//!
//! The validator and its regular expressions cannot be interrupted, and a small schema can cost them minutes and gigabytes.
//! So they run in a second process of the node's program, which watches its own memory and CPU time, and exits at a limit.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::ConfigKey;
use holdfast_error::Violation;
use rustix::net::{RecvFlags, recv};
use rustix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::validator::Validator;

/// The memory that one request may add to a worker.
pub(crate) const WORKER_BYTES_MAX: u64 = 128 << 20;
/// The CPU time of one request.
const CPU_TIME_MAX: Duration = Duration::from_secs(5);
/// The interval at which a busy worker checks these limits.
const CHECK_PERIOD: Duration = Duration::from_millis(5);
/// The time without a request after which a worker frees its memory.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The time after which a node gives up on a worker that does not run.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Compiled schemas that a worker keeps. Above this, it drops them all.
const CACHED_SCHEMAS_MAX: usize = 1024;
/// The validator recurses over the schema for each level of the value. Only the pages that it touches use memory.
const STACK_BYTES: usize = 128 << 20;
/// The hidden subcommand of a worker.
const SUBCOMMAND: &str = "__schema-worker";

/// Whether this program has called [`run_schema_worker`], and so understands [`SUBCOMMAND`].
static HAS_SUBCOMMAND: AtomicBool = AtomicBool::new(false);

/// A schema and the prefix that it is bound to.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Document {
    pub prefix: String,
    pub json: Bytes,
}

/// Values to validate. Without any, the schema is only compiled.
#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) schema: Document,
    /// Each with its key and its media type.
    pub(crate) values: Vec<(ConfigKey, Bytes, String)>,
    pub(crate) violations_max: usize,
    /// Whether each value is a whole tree, of which only the required members are checked.
    pub(crate) are_trees: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Response {
    /// Each violation has the index of its value.
    Checked(Vec<(usize, Violation)>),
    /// The schema does not compile, for this reason.
    Invalid(String),
    /// The worker reached a limit at the value with this index, and exits.
    Stopped { limit: WorkerLimit, value: usize },
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum WorkerLimit {
    Memory,
    CpuTime,
}

impl fmt::Display for WorkerLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory => write!(f, "{} MiB of memory", WORKER_BYTES_MAX >> 20),
            Self::CpuTime => write!(f, "{} s of CPU time", CPU_TIME_MAX.as_secs()),
        }
    }
}

/// The node's end of a worker. Dropping it ends the worker.
pub(crate) struct Worker {
    socket: UnixStream,
    process: Option<Child>,
}

impl Worker {
    pub(crate) fn start() -> io::Result<Self> {
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        socket.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
        let process = if HAS_SUBCOMMAND.load(Ordering::Relaxed) {
            Some(command().stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).spawn()?)
        } else {
            std::thread::Builder::new().spawn(move || serve(&theirs, false))?;
            None
        };
        Ok(Self { socket, process })
    }

    /// Executes a request, within `bytes_max` for it and all cached schemas.
    pub(crate) fn call(&mut self, request: &Request, bytes_max: u64) -> io::Result<Response> {
        send(&self.socket, &(request, bytes_max))?;
        receive(&self.socket)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // Either fails only if the process is gone.
            let _ = (process.kill(), process.wait());
        }
    }
}

/// Runs this process as a worker that validates schemas, if a node has started it as one, and returns its exit code.
///
/// A program that runs a node calls this before anything else. Otherwise its nodes validate on threads, without a limit on
/// memory or CPU time.
pub fn run_schema_worker() -> Option<ExitCode> {
    HAS_SUBCOMMAND.store(true, Ordering::Relaxed);
    std::env::args_os().nth(1).filter(|argument| argument == SUBCOMMAND)?;
    let socket = io::stdin().as_fd().try_clone_to_owned();
    if socket.and_then(|socket| serve(&socket.into(), true)).is_ok() {
        // A new image returns all memory to the system, and keeps the socket.
        let _: io::Error = command().exec();
    }
    Some(ExitCode::FAILURE)
}

fn command() -> Command {
    // This path stays valid when the program's file is replaced.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("holdfast").arg(SUBCOMMAND);
    command
}

/// Serves requests until the socket fails, or until the process should free its memory.
fn serve(socket: &UnixStream, is_process: bool) -> io::Result<()> {
    let position = Arc::new(AtomicUsize::new(0));
    let (requests, queue) = mpsc::channel();
    let (results, finished) = mpsc::channel();
    // One thread executes all requests, because a regular expression keeps a cache for each thread that has used it.
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn({
        let position = Arc::clone(&position);
        let mut compiled = HashMap::new();
        move || queue.iter().try_for_each(|request| results.send(execute(&request, &mut compiled, &position)))
    })?;
    loop {
        socket.set_read_timeout(None)?;
        let (request, bytes_max): (Request, u64) = receive(socket)?;
        let bytes_max = bytes_max.min(memory() + WORKER_BYTES_MAX);
        let started = cpu_time();
        position.store(0, Ordering::Relaxed);
        requests.send(request).map_err(io::Error::other)?;
        let response = loop {
            match finished.recv_timeout(CHECK_PERIOD) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                response => break response.map_err(io::Error::other)?,
            }
            if is_process && let Some(limit) = exceeded(started, bytes_max) {
                let value = position.load(Ordering::Relaxed);
                let sent = send(socket, &Response::Stopped { limit, value });
                std::process::exit(i32::from(sent.is_err()));
            }
        };
        send(socket, &response.map_or_else(Response::Invalid, Response::Checked))?;
        if is_process && (bytes_max < memory() || stays_idle(socket)?) {
            return Ok(());
        }
    }
}

/// Executes a request, and keeps the index of the current value in `position`.
fn execute(
    request: &Request,
    compiled: &mut HashMap<Document, Validator>,
    position: &AtomicUsize,
) -> Result<Vec<(usize, Violation)>, String> {
    if compiled.len() > CACHED_SCHEMAS_MAX {
        compiled.clear();
    }
    let validator = match compiled.entry(request.schema.clone()) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => {
            entry.insert(Validator::compile(request.schema.prefix.clone(), &request.schema.json)?)
        }
    };
    let violations = request.values.iter().enumerate().filter_map(|(index, (key, value, content_type))| {
        position.store(index, Ordering::Relaxed);
        let violation = if request.are_trees {
            validator.missing_member(key, value)
        } else {
            validator.validate(key, value, content_type).err()
        };
        Some((index, violation?))
    });
    Ok(violations.take(request.violations_max).collect())
}

fn exceeded(started: Duration, bytes_max: u64) -> Option<WorkerLimit> {
    if bytes_max < memory() {
        return Some(WorkerLimit::Memory);
    }
    (started + CPU_TIME_MAX < cpu_time()).then_some(WorkerLimit::CpuTime)
}

/// Returns the resident memory of this process that is not backed by a file. Some sandboxes report only the total.
fn memory() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = |field| status.split_once(field)?.1.split_whitespace().next()?.parse::<u64>().ok();
    kib("\nRssAnon:").or_else(|| kib("\nVmRSS:")).unwrap_or(0) << 10
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Waits for the next request without reading it, and returns whether none came in time.
fn stays_idle(socket: &UnixStream) -> io::Result<bool> {
    socket.set_read_timeout(Some(IDLE_TIMEOUT))?;
    Ok(recv(socket, &mut [0; 1], RecvFlags::PEEK).is_err_and(|error| error.kind() == ErrorKind::WouldBlock))
}

fn send(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let bytes = postcard::to_stdvec(message).map_err(io::Error::other)?;
    socket.write_all(&bytes.len().to_ne_bytes())?;
    socket.write_all(&bytes)
}

fn receive<T: DeserializeOwned>(mut socket: &UnixStream) -> io::Result<T> {
    let mut length = [0; size_of::<usize>()];
    socket.read_exact(&mut length)?;
    let mut bytes = vec![0; usize::from_ne_bytes(length)];
    socket.read_exact(&mut bytes)?;
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}
