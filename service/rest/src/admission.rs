//! What a node takes on at a time, decided before work is spent on a request.
//!
//! ```text
//!   head ─▶ room for the body ─▶ place ─▶ handler ─▶ room for the answer ─▶ client
//!                                 │  ▲
//!                                 ▼  │
//!                                outside: waits for a lock, a slow body, a leader
//! ```
//!
//! Keepalives and releases need no capacity, so no other request can get them refused. They buffer nothing, and the number of
//! connections bounds theirs. Administrative requests have places of their own, which new work never takes.
//!
//! Whoever finds no room stands in line for a moment and is then refused, with nothing done. The moment also paces clients that
//! ask again at once: refusing them as fast as they ask would cost more than their work.
//!
//! A request that merely waits gives its place back. It must not hold one while others could work.

mod body;

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderValue, Method, header};
use hyper::body::{Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::connection::OVERFLOW_TIMEOUT;
use crate::connections::Spare;
use crate::error::{self, ApiError};
use crate::txn;

/// Requests for new work that are carried out at a time. The log takes all that wait in one write, so that more of them
/// only wait longer, and everybody else with them.
const WORK_MAX: usize = 512;
/// Concurrent administrative requests.
const URGENT_MAX: usize = 512;
/// Requests that merely wait: for a lock, for the rest of their body, for a leader. Each costs its connection and little more.
const WAITING_MAX: usize = 10_000;
/// Lists and comparisons that are made at a time: each keeps a processor for up to some hundred milliseconds.
const LISTS_MAX: usize = 1;
/// Backups that are made at a time: each reads the whole state, and keeps what is dropped meanwhile.
const BACKUPS_MAX: usize = 2;
/// Bytes of the bodies that are received or worked on. A value is copied for the log, the state and each follower.
const BODIES_BYTES_MAX: usize = 32 << 20;
/// Bytes of the answers that clients have not taken yet.
const ANSWERS_BYTES_MAX: usize = 64 << 20;
/// Bodies and answers up to this length are not counted: their number is bounded.
const SMALL_BYTES_MAX: usize = 8 << 10;
/// How long a request stands in line for room.
const LINE_PATIENCE: Duration = Duration::from_millis(200);
/// How long one stands in line that was let in before: to come back to its work, or for its turn to make a list.
const RETURN_PATIENCE: Duration = Duration::from_secs(5);
/// What goes out of a large answer at once: a connection keeps no more than this of it beside what is counted.
const SLICE_BYTES: usize = 64 << 10;

/// What there was no room for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scarce {
    /// Places to work.
    Places,
    /// Places to wait.
    Waits,
    /// Bytes of requests.
    Bodies,
    /// Bytes of answers.
    Answers,
    /// Connections.
    Connections,
    /// Turns to make a backup.
    Backups,
}

impl Scarce {
    /// All of them.
    pub(crate) const ALL: [Self; 6] =
        [Self::Places, Self::Waits, Self::Bodies, Self::Answers, Self::Connections, Self::Backups];

    /// How metrics call it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Places => "places",
            Self::Waits => "waits",
            Self::Bodies => "bodies",
            Self::Answers => "answers",
            Self::Connections => "connections",
            Self::Backups => "backups",
        }
    }
}

impl From<Scarce> for ApiError {
    fn from(scarce: Scarce) -> Self {
        match scarce {
            Scarce::Places => {
                error::overloaded("too many concurrent requests on this node; nothing was changed")
            }
            Scarce::Waits => error::overloaded("too many waiting requests on this node; nothing was changed"),
            Scarce::Bodies => {
                error::overloaded("memory limit for request bodies reached on this node; nothing was changed")
            }
            Scarce::Answers => error::overloaded(
                "memory limit for unsent responses reached on this node; request less data at a time",
            ),
            Scarce::Connections => error::overloaded(
                "connection limit reached: extra connections accept only keepalives, releases and \
                 cluster requests; nothing was changed",
            ),
            Scarce::Backups => {
                error::overloaded("too many concurrent backups on this node; retry later or on another node")
            }
        }
    }
}

/// Who goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// A keepalive or a release, which is always admitted: refusing it would cost a client its lock, or block the next one.
    Exempt,
    /// An administrative request, which may be the remedy for an overload.
    Urgent,
    /// All else.
    Work,
}

impl Urgency {
    fn of(method: &Method, route: &str) -> Self {
        match *method {
            Method::DELETE if route == "/v1/sessions/{session}" || route.ends_with("/{claim}") => {
                Self::Exempt
            }
            Method::POST if route.ends_with("/keepalive") => Self::Exempt,
            _ if route.ends_with("/force-release") || route.starts_with("/v1/cluster") => Self::Urgent,
            _ => Self::Work,
        }
    }
}

/// Returns whether requests of a route, with its method in lower case, are admitted regardless of load.
pub(super) fn is_exempt(method: &str, route: &str) -> bool {
    method.to_uppercase().parse().is_ok_and(|method| Urgency::of(&method, route) == Urgency::Exempt)
}

/// What a request asks of the node, as far as its head tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Demand {
    urgency: Urgency,
    /// Bytes to be buffered; `None` for a chunked body, which is charged as it arrives.
    body_bytes: Option<usize>,
    /// Whether it looks at many rows.
    lists: bool,
}

impl Demand {
    fn of(request: &Request, route: &str) -> Self {
        let (method, urgency) = (request.method(), Urgency::of(request.method(), route));
        let body_bytes = match request.body().size_hint().exact().map(usize::try_from) {
            // These routes read no body.
            _ if urgency == Urgency::Exempt => Some(0),
            Some(Ok(bytes)) if bytes <= txn::BODY_BYTES_MAX => Some(bytes),
            // It is refused for that, and never buffered.
            Some(_) => Some(0),
            None => None,
        };
        let is_list =
            ["/namespaces", "/sessions", "/locks", "/config"].iter().any(|end| route.ends_with(end));
        let lists =
            *method == Method::GET && (is_list || route.contains("/history/") || route.contains("/diff/"));
        Self { urgency, body_bytes, lists }
    }
}

/// The room of one node.
#[derive(Debug)]
pub struct Admission {
    work: Arc<Semaphore>,
    urgent: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
    lists: Arc<Semaphore>,
    backups: Arc<Semaphore>,
    bodies: Arc<Semaphore>,
    answers: Arc<Semaphore>,
    refused: [AtomicU64; Scarce::ALL.len()],
}

impl Default for Admission {
    fn default() -> Self {
        let room = |permits| Arc::new(Semaphore::new(permits));
        Self {
            work: room(WORK_MAX),
            urgent: room(URGENT_MAX),
            waiting: room(WAITING_MAX),
            lists: room(LISTS_MAX),
            backups: room(BACKUPS_MAX),
            bodies: room(BODIES_BYTES_MAX),
            answers: room(ANSWERS_BYTES_MAX),
            refused: Default::default(),
        }
    }
}

impl Admission {
    /// Carries a request out if there is room for it, and refuses it if there is none.
    pub(super) async fn admit(self: &Arc<Self>, mut request: Request, route: &str, next: Next) -> Response {
        let demand = Demand::of(&request, route);
        let is_spare = request.extensions().get::<Spare>().is_some();
        let mut response = match self.enter(demand, is_spare).await {
            Ok(pass) => {
                let pass = Arc::new(pass);
                let only_reads = request.method().is_safe();
                request.extensions_mut().insert(Arc::clone(&pass));
                if demand.body_bytes.is_none() {
                    request = request.map(|chunked| body::metered(chunked, Arc::clone(&pass)));
                }
                if is_spare {
                    request = request.map(|sent| body::within(sent, OVERFLOW_TIMEOUT));
                }
                let response = next.run(request).await;
                if pass.held().is_body_refused {
                    // The handler could not read the body, so it did nothing.
                    self.refuse(Scarce::Bodies).into_response()
                } else {
                    pass.send_off(response, only_reads)
                }
            }
            Err(scarce) => self.refuse(scarce).into_response(),
        };
        if is_spare {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Room for a request, for as long as it lasts.
    async fn enter(self: &Arc<Self>, demand: Demand, is_spare: bool) -> Result<Pass, Scarce> {
        let Demand { urgency, body_bytes, lists } = demand;
        if is_spare && urgency == Urgency::Work {
            return Err(Scarce::Connections);
        }
        let until = Instant::now() + LINE_PATIENCE;
        // Bytes first: nobody holds a place while it waits for them.
        let body = match body_bytes.filter(|bytes| SMALL_BYTES_MAX < *bytes) {
            Some(bytes) => Some(take(&self.bodies, bytes, until).await.ok_or(Scarce::Bodies)?),
            None => None,
        };
        let place = match self.places(urgency) {
            Some(places) => Some(take(places, 1, until).await.ok_or(Scarce::Places)?),
            None => None,
        };
        let held = Mutex::new(Held { place, wait: None, body, is_body_refused: false, answer: None });
        Ok(Pass { admission: Arc::clone(self), urgency, lists, held })
    }

    fn places(&self, urgency: Urgency) -> Option<&Arc<Semaphore>> {
        match urgency {
            Urgency::Exempt => None,
            Urgency::Urgent => Some(&self.urgent),
            Urgency::Work => Some(&self.work),
        }
    }

    /// The turn of a backup, to be kept while it is made.
    ///
    /// # Errors
    /// As many are made as may.
    pub(super) fn back_up(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        Arc::clone(&self.backups).try_acquire_owned().map_err(|_| self.refuse(Scarce::Backups))
    }

    /// The refusal of a request, counted.
    pub(super) fn refuse(&self, scarce: Scarce) -> ApiError {
        self.refused[scarce as usize].fetch_add(1, Ordering::Relaxed);
        scarce.into()
    }

    /// How many requests were refused for want of this.
    pub fn refused(&self, scarce: Scarce) -> u64 {
        self.refused[scarce as usize].load(Ordering::Relaxed)
    }

    /// Requests that merely wait.
    pub fn waiting(&self) -> usize {
        WAITING_MAX - self.waiting.available_permits()
    }

    /// Bytes of large bodies that are received or worked on.
    pub(crate) fn body_bytes(&self) -> usize {
        BODIES_BYTES_MAX - self.bodies.available_permits()
    }

    /// Bytes of large answers that clients have not taken yet.
    pub(crate) fn answer_bytes(&self) -> usize {
        ANSWERS_BYTES_MAX - self.answers.available_permits()
    }
}

/// Takes permits, in the order of asking, until an instant.
async fn take(room: &Arc<Semaphore>, permits: usize, until: Instant) -> Option<OwnedSemaphorePermit> {
    let permits = u32::try_from(permits).ok()?;
    if let Ok(taken) = Arc::clone(room).try_acquire_many_owned(permits) {
        return Some(taken);
    }
    tokio::time::timeout_at(until, Arc::clone(room).acquire_many_owned(permits)).await.ok()?.ok()
}

/// An admitted request's room, given back when it is dropped.
#[derive(Debug)]
#[must_use = "dropping it returns the capacity"]
pub(crate) struct Pass {
    admission: Arc<Admission>,
    urgency: Urgency,
    lists: bool,
    held: Mutex<Held>,
}

/// Invariant: unless it is exempt, a request has a place to work or a place to wait, or both.
#[derive(Debug)]
struct Held {
    place: Option<OwnedSemaphorePermit>,
    wait: Option<OwnedSemaphorePermit>,
    /// The bytes of a large request body.
    body: Option<OwnedSemaphorePermit>,
    /// Whether a chunked body outgrew the free capacity.
    is_body_refused: bool,
    /// Room for an answer that comes from another node.
    answer: Option<OwnedSemaphorePermit>,
}

impl Pass {
    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the charge for a chunked body to the bytes `received` so far. Returns whether there was capacity.
    fn charge_body(&self, received: usize) -> bool {
        if received <= SMALL_BYTES_MAX {
            return true;
        }
        let mut held = self.held();
        let charged = held.body.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let more = u32::try_from(received - charged).unwrap_or(u32::MAX);
        match (Arc::clone(&self.admission.bodies).try_acquire_many_owned(more), &mut held.body) {
            (Ok(more), Some(body)) => body.merge(more),
            (Ok(first), body @ None) => *body = Some(first),
            (Err(_), _) => held.is_body_refused = true,
        }
        !held.is_body_refused
    }

    /// Makes sure that the request may wait later, when it could not be refused any more. Its body, which is parsed and dropped
    /// by then, stops counting: the wait can last an hour.
    ///
    /// # Errors
    /// As many wait as may.
    pub(super) fn reserve_wait(&self) -> Result<(), ApiError> {
        let mut held = self.held();
        if held.wait.is_none() {
            let wait = Arc::clone(&self.admission.waiting).try_acquire_owned();
            held.wait = Some(wait.map_err(|_| self.admission.refuse(Scarce::Waits))?);
        }
        held.body = None;
        Ok(())
    }

    /// Gives the place back, because the request merely waits from here on. It keeps its place while too many wait.
    pub(super) fn leave(&self) {
        let mut held = self.held();
        if held.place.is_some() && held.wait.is_none() {
            held.wait = Arc::clone(&self.admission.waiting).try_acquire_owned().ok();
        }
        if held.wait.is_some() {
            held.place = None;
        }
    }

    /// Waits for something outside, and comes back to work.
    ///
    /// # Errors
    /// There is no place to come back to.
    pub(super) async fn outside<T>(&self, waiting: impl Future<Output = T>) -> Result<T, ApiError> {
        self.leave();
        let value = waiting.await;
        let has_place = self.held().place.is_some();
        if !has_place && let Some(places) = self.admission.places(self.urgency) {
            let place = take(places, 1, Instant::now() + RETURN_PATIENCE).await;
            self.held().place = Some(place.ok_or_else(|| self.admission.refuse(Scarce::Places))?);
        }
        Ok(value)
    }

    /// Makes room for an answer that another node has, before it is fetched.
    ///
    /// # Errors
    /// There is none.
    pub(super) async fn reserve_answer(&self, bytes: u64) -> Result<(), ApiError> {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        if SMALL_BYTES_MAX < bytes {
            let room = take(&self.admission.answers, bytes, Instant::now() + LINE_PATIENCE).await;
            self.held().answer = Some(room.ok_or_else(|| self.admission.refuse(Scarce::Answers))?);
        }
        Ok(())
    }

    /// Counts a large answer until its client has taken it. One that only reads is refused when there is no room.
    fn send_off(&self, response: Response, only_reads: bool) -> Response {
        let bytes = response.body().size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
        let Some(bytes) = bytes.filter(|bytes| SMALL_BYTES_MAX < *bytes) else { return response };
        let reserved = self.held().answer.take().filter(|room| bytes <= room.num_permits());
        let room = reserved.or_else(|| {
            let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
            Arc::clone(&self.admission.answers).try_acquire_many_owned(permits).ok()
        });
        match room {
            Some(room) => response.map(|body| Body::new(Sliced { body, rest: Bytes::new(), _room: room })),
            None if only_reads => self.admission.refuse(Scarce::Answers).into_response(),
            // What was done must be told.
            None => response,
        }
    }

    /// The turn of a request that looks at many rows or compares texts, to be kept while it does.
    ///
    /// # Errors
    /// Too many others are before it.
    pub(super) async fn turn(&self) -> Result<Option<OwnedSemaphorePermit>, ApiError> {
        if !self.lists {
            return Ok(None);
        }
        let turn = take(&self.admission.lists, 1, Instant::now() + RETURN_PATIENCE).await;
        turn.map(Some).ok_or_else(|| self.admission.refuse(Scarce::Places))
    }
}

/// An answer that goes out slice by slice and counts until the last one has.
struct Sliced {
    body: Body,
    /// What was taken out of the body and has not gone out.
    rest: Bytes,
    _room: OwnedSemaphorePermit,
}

impl HttpBody for Sliced {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut TaskContext<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            match std::task::ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.rest = data,
                    Err(other) => return Poll::Ready(Some(Ok(other))),
                },
                ended => return Poll::Ready(ended),
            }
        }
        let bytes = self.rest.len().min(SLICE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let whole = self.body.size_hint().exact().map(|bytes| bytes + self.rest.len() as u64);
        whole.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod admission_test;
