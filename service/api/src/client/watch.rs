//! Watches: event streams that resume after a disconnect.
//!
//! ```text
//!   connect ──▶ frames ──▶ items for the caller
//!      ▲           │  the connection broke, was silent, or the server sent a retryable error
//!      └─ pause ◀──┘  Last-Event-ID: the id of the last delivered item; then the next endpoint
//! ```
//!
//! The position advances only when an item is delivered, and never goes back. So duplicates after a reconnect
//! are dropped, and undelivered events are requested again. There is no background task: a watch reads only
//! while [`next`](Watch::next) is awaited, and dropping it closes its connection.

use std::{collections::VecDeque, fmt::Debug, marker::PhantomData, mem, time::Duration};

use reqwest::{
    Method,
    header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue},
};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::{
    ErrorCode, Problem,
    client::{
        AttemptError, Client, ClientError, ProtocolError,
        attempt::{FailedAttempt, RetryTarget, WireRequest},
        clock::CallDeadline,
        header_name,
        hedge::Hedge,
        replaced::cluster_of,
        sse::{SseFrame, SseParser, StreamFault},
        transport::not_applied_error,
    },
    header, path,
    query::{EventsQuery, WatchQuery, with_parameter},
    watch::{
        Change, ChangeEvent, EventId, EventKind, LockChange, LockStateEvent, Progress, SessionChange,
        SessionStateEvent, StateEvent,
    },
};

/// The time added to the attempt timeout for the head of a stream, because a lagging node first waits for the
/// starting revision.
const HEAD_TIMEOUT_EXTRA: Duration = Duration::from_secs(5);

/// A type of change that a [`Watch`] can deliver. This trait is sealed.
pub trait Watched: DeserializeOwned + Debug + Send + sealed::Sealed {
    /// The initial state, which a watch with `initial=state` delivers first.
    type State: DeserializeOwned + Debug + Send;

    /// Returns the revision of a state.
    fn revision(state: &Self::State) -> u64;

    /// Returns whether more parts of this state follow.
    fn is_partial(state: &Self::State) -> bool;

    /// Appends the next part of a state with the same revision.
    fn append(state: &mut Self::State, part: Self::State);

    /// Returns whether this change ends the stream.
    fn is_last(&self) -> bool;
}

mod sealed {
    pub trait Sealed {
        /// The values of `op` that this type has variants for.
        const OPS: &[&str];
    }

    impl Sealed for crate::watch::Change {
        const OPS: &[&str] = &["put", "delete", "expire"];
    }

    impl Sealed for crate::watch::LockChange {
        const OPS: &[&str] = &["queued", "granted", "proclaimed", "ended"];
    }

    impl Sealed for crate::watch::SessionChange {
        const OPS: &[&str] = &["created", "queued", "granted", "ended", "session-ended"];
    }
}

impl Watched for Change {
    type State = StateEvent;

    fn revision(state: &StateEvent) -> u64 {
        state.revision
    }

    fn is_partial(state: &StateEvent) -> bool {
        state.more
    }

    fn append(state: &mut StateEvent, part: StateEvent) {
        let StateEvent { revision: _, items, more } = part;
        state.items.extend(items);
        state.more = more;
    }

    fn is_last(&self) -> bool {
        false
    }
}

impl Watched for LockChange {
    type State = LockStateEvent;

    fn revision(state: &LockStateEvent) -> u64 {
        state.revision
    }

    fn is_partial(_state: &LockStateEvent) -> bool {
        false
    }

    fn append(state: &mut LockStateEvent, part: LockStateEvent) {
        *state = part;
    }

    fn is_last(&self) -> bool {
        false
    }
}

impl Watched for SessionChange {
    type State = SessionStateEvent;

    fn revision(state: &SessionStateEvent) -> u64 {
        state.revision
    }

    fn is_partial(_state: &SessionStateEvent) -> bool {
        false
    }

    fn append(state: &mut SessionStateEvent, part: SessionStateEvent) {
        *state = part;
    }

    fn is_last(&self) -> bool {
        matches!(self, Self::SessionEnded { .. })
    }
}

/// An item delivered by a [`Watch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchItem<C: Watched> {
    /// The complete initial state. Delivered once, as the first item, if the query requested it.
    State(C::State),
    /// All matching changes of one revision. Revisions are delivered in order, without gaps or duplicates.
    Change(ChangeEvent<C>),
    /// All changes up to this revision have been delivered.
    Progress(Progress),
}

/// An error from which a watch cannot recover automatically.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// The revisions after the watch's position have been compacted. [`Problem::revision`] is the oldest
    /// revision that can be watched. Read the state again and watch from there.
    #[error("{0}")]
    Compacted(Box<Problem>),
    /// The store was restored from a backup, so the watch's position belongs to a different history. Read the
    /// state again.
    #[error("{0}")]
    HistoryChanged(Box<Problem>),
    /// The namespace or session does not exist, or no longer exists.
    #[error("{0}")]
    Gone(Box<Problem>),
    /// The watched session has ended, as reported by the last change.
    #[error("the session has ended")]
    Ended,
    /// The request was rejected, the response was not valid for this API, or no endpoint was reachable when
    /// the watch started.
    #[error(transparent)]
    Failed(#[from] ClientError),
}

impl WatchError {
    /// Returns the server's error code, if there is one.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Compacted(problem) | Self::HistoryChanged(problem) | Self::Gone(problem) => {
                Some(problem.code())
            }
            Self::Ended => None,
            Self::Failed(error) => error.code(),
        }
    }
}

/// An event stream that resumes automatically after leader changes, node restarts, broken connections and the
/// renewal of its credential.
///
/// If the query has no starting point, the watch starts at the store's revision when it connects. That
/// starting point is fixed only once the first item is delivered; a reconnect before then moves it.
#[derive(Debug)]
pub struct Watch<C: Watched> {
    client: Client,
    path: String,
    query: WatchQuery,
    /// The one config key to watch, instead of prefixes.
    key: Option<String>,
    /// The id of the last delivered item.
    position: Option<EventId>,
    /// The batches of the initial state received so far.
    state: Option<C::State>,
    frames: VecDeque<SseFrame>,
    /// The cluster that has sent the frames.
    cluster: Option<String>,
    connection: Option<WatchConnection>,
    endpoint: usize,
    retry: ReconnectState,
    ended: bool,
    changes: PhantomData<fn() -> C>,
}

#[derive(Debug)]
struct WatchConnection {
    response: reqwest::Response,
    parser: SseParser,
    /// The time at which the last frame, or the response head, arrived.
    last_read_at: Instant,
}

/// The state of the reconnect loop.
#[derive(Debug, Default)]
struct ReconnectState {
    /// The number of failed attempts since the last frame.
    failures: u32,
    last: Option<AttemptError>,
    not_before: Option<Instant>,
    /// The deadline for the first frame. `None` once a frame has arrived.
    deadline: Option<CallDeadline>,
    has_connected: bool,
    /// The number of consecutive TLS faults.
    tls_faults: u32,
    /// The deadline for a new credential, after a 401.
    credential_deadline: Option<CallDeadline>,
}

impl Client {
    /// Watches config items. No request is sent until [`Watch::next`] is called.
    #[must_use]
    pub fn watch_config(&self, namespace: &str, query: &WatchQuery) -> Watch<Change> {
        Watch::new(self, path::watch(namespace), query.clone())
    }

    /// Watches exactly one config key. No request is sent until [`Watch::next`] is called.
    #[must_use]
    pub fn watch_key(&self, namespace: &str, key: &str, query: &EventsQuery) -> Watch<Change> {
        Watch { key: Some(key.to_owned()), ..Watch::new(self, path::watch(namespace), without_prefix(query)) }
    }

    /// Watches a lock. No request is sent until [`Watch::next`] is called.
    #[must_use]
    pub fn watch_lock(&self, namespace: &str, lock: &str, query: &EventsQuery) -> Watch<LockChange> {
        Watch::new(self, path::lock_events(namespace, lock), without_prefix(query))
    }

    /// Watches an election. No request is sent until [`Watch::next`] is called.
    #[must_use]
    pub fn watch_election(&self, namespace: &str, election: &str, query: &EventsQuery) -> Watch<LockChange> {
        Watch::new(self, path::election_events(namespace, election), without_prefix(query))
    }

    /// Watches a session and its claims until the session ends. No request is sent until [`Watch::next`] is
    /// called.
    #[must_use]
    pub fn watch_session(&self, id: &str, query: &EventsQuery) -> Watch<SessionChange> {
        Watch::new(self, path::session_events(id), without_prefix(query))
    }
}

fn without_prefix(query: &EventsQuery) -> WatchQuery {
    let EventsQuery { from_revision, initial, consistency } = query.clone();
    WatchQuery { prefix: Vec::new(), from_revision, initial, consistency }
}

impl<C: Watched> Watch<C> {
    fn new(client: &Client, path: String, query: WatchQuery) -> Self {
        Self {
            client: client.clone(),
            path,
            query,
            key: None,
            position: None,
            state: None,
            frames: VecDeque::new(),
            cluster: None,
            connection: None,
            endpoint: client.transport.current(),
            retry: ReconnectState::default(),
            ended: false,
            changes: PhantomData,
        }
    }

    /// Resumes after the [`position`](Self::position) of an earlier watch, overriding the query's starting
    /// point.
    #[must_use]
    pub const fn after(mut self, position: EventId) -> Self {
        self.position = Some(position);
        self
    }

    /// Returns the id of the last delivered item. Pass it to [`after`](Self::after) to resume from there.
    #[must_use]
    pub const fn position(&self) -> Option<EventId> {
        self.position
    }

    /// Returns the last connection error while the watch is reconnecting, or `None` while the stream is
    /// healthy.
    #[must_use]
    pub const fn trouble(&self) -> Option<&AttemptError> {
        self.retry.last.as_ref()
    }

    /// Waits for the next item, reconnecting as often as necessary. The client's deadline applies only until
    /// the first item arrives.
    ///
    /// This method is cancel-safe: dropping the future loses no items.
    ///
    /// # Errors
    /// [`WatchError`] if the watch cannot recover automatically. Calling this method again retries from the
    /// same position.
    pub async fn next(&mut self) -> Result<WatchItem<C>, WatchError> {
        loop {
            if self.ended {
                return Err(WatchError::Ended);
            }
            while let Some(frame) = self.frames.pop_front() {
                if let Err(error) = self.client.transport.replaced.check(self.cluster.as_deref()) {
                    self.broken(error, None, RetryTarget::OtherEndpoint);
                    break;
                }
                match self.handle_frame(frame) {
                    Ok(Some(item)) => return Ok(item),
                    Ok(None) => {}
                    Err(error) => {
                        self.disconnect();
                        return Err(error);
                    }
                }
            }
            let silence = self.client.timeouts.silence;
            let Some(connection) = &mut self.connection else {
                Box::pin(self.connect()).await?;
                continue;
            };
            match connection.read(&mut self.frames, silence).await {
                Ok(()) => {}
                Err(ReadError::Attempt(error)) => self.broken(error, None, RetryTarget::OtherEndpoint),
                Err(ReadError::Fault(fault)) => {
                    self.disconnect();
                    return Err(protocol(fault));
                }
            }
        }
    }

    async fn connect(&mut self) -> Result<(), WatchError> {
        if !self.retry.has_connected {
            let overall = self.client.timeouts.overall;
            let deadline = self.retry.deadline.get_or_insert_with(|| CallDeadline::after(overall));
            let pause = self.retry.not_before.map_or(Duration::ZERO, |at| at.duration_since(Instant::now()));
            if deadline.remaining() <= pause {
                let ReconnectState { failures, last, .. } = mem::take(&mut self.retry);
                return Err(not_applied_error(failures, last.unwrap_or(AttemptError::NoTime)).into());
            }
        }
        if let Some(not_before) = self.retry.not_before {
            tokio::time::sleep_until(not_before).await;
        }
        let timeout = self.client.timeouts.attempt.saturating_add(HEAD_TIMEOUT_EXTRA);
        let request = self.request();
        let hedge = Hedge::After(self.client.timeouts.hedge);
        let round = self.client.transport.open(self.endpoint, &request, timeout, hedge).await;
        self.endpoint = round.endpoint;
        match round.result.map_err(|failure| self.await_credential(failure)) {
            Ok(response) => self.connected(response),
            Err(FailedAttempt::NotApplied { error, retry_after, retry_target }) => {
                if !self.retry.has_connected
                    && self.client.transport.is_misconfigured(
                        &mut self.retry.tls_faults,
                        self.endpoint,
                        &error,
                    )
                {
                    return Err(not_applied_error(mem::take(&mut self.retry).failures + 1, error).into());
                }
                self.failed(error, retry_after, retry_target);
                Ok(())
            }
            Err(FailedAttempt::Uncertain { error, retry_after, replays: _ }) => {
                self.failed(error, retry_after, RetryTarget::OtherEndpoint);
                Ok(())
            }
            Err(FailedAttempt::Final(error)) => Err(watch_error(error)),
        }
    }

    /// Gives a watch that has been open the client's deadline to find a renewed credential in its file.
    fn await_credential(&mut self, failure: FailedAttempt) -> FailedAttempt {
        let is_unauthenticated = matches!(&failure, FailedAttempt::Final(error) if error.code() == Some(ErrorCode::Unauthenticated));
        if !(is_unauthenticated && self.retry.has_connected && self.client.transport.credential_can_change())
        {
            return failure;
        }
        let overall = self.client.timeouts.overall;
        if self
            .retry
            .credential_deadline
            .get_or_insert_with(|| CallDeadline::after(overall))
            .remaining()
            .is_zero()
        {
            return failure;
        }
        // A connection keeps the client certificate with which it was opened.
        self.client.transport.pool.replace(self.client.transport.pool.fresh());
        failure.retrying_unauthenticated()
    }

    fn request(&self) -> WireRequest {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_static("text/event-stream"));
        let mut query = self.query.clone();
        if let Some(position) = self.position {
            query.from_revision = None;
            query.initial = None;
            let id = HeaderValue::from_str(&position.to_string()).expect("an event id is ASCII");
            headers.insert(header_name(header::LAST_EVENT_ID), id);
        }
        let mut path_and_query = self.path.clone() + &query.to_query_string();
        if let Some(key) = &self.key {
            path_and_query = self.client.for_keys(with_parameter(path_and_query, "key", Some(key)));
        }
        WireRequest { method: Method::GET, path_and_query, headers, body: None }
    }

    fn connected(&mut self, response: reqwest::Response) -> Result<(), WatchError> {
        let media_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let essence = media_type.and_then(|text| text.split(';').next()).unwrap_or_default().trim();
        if !essence.eq_ignore_ascii_case(header::EVENT_STREAM) {
            let detail = ProtocolError::Header("Content-Type");
            return Err(ClientError::Protocol { status: 200, detail }.into());
        }
        self.cluster = cluster_of(response.headers()).map(ToOwned::to_owned);
        self.connection =
            Some(WatchConnection { response, parser: SseParser::default(), last_read_at: Instant::now() });
        Ok(())
    }

    /// Reports the failure of an open stream, and schedules the next attempt.
    fn broken(&mut self, error: AttemptError, retry_after: Option<Duration>, retry_target: RetryTarget) {
        self.client.transport.failed(self.endpoint, &error, retry_target);
        self.failed(error, retry_after, retry_target);
    }

    /// Records a failure, and chooses the time and endpoint of the next attempt.
    fn failed(&mut self, error: AttemptError, retry_after: Option<Duration>, retry_target: RetryTarget) {
        self.disconnect();
        let transport = &self.client.transport;
        self.retry.failures += 1;
        if retry_target != RetryTarget::SameEndpoint {
            self.endpoint = transport.after(self.endpoint);
        }
        self.retry.not_before =
            Some(Instant::now() + transport.pause(self.retry.failures, retry_after, retry_target));
        self.retry.last = Some(error);
    }

    fn disconnect(&mut self) {
        self.connection = None;
        self.frames.clear();
        self.state = None;
    }

    /// Converts a frame to an item, or returns `None` if there is nothing to deliver.
    fn handle_frame(&mut self, frame: SseFrame) -> Result<Option<WatchItem<C>>, WatchError> {
        let kind = EventKind::ALL.into_iter().find(|kind| kind.as_str() == frame.event);
        let Some(kind) = kind else { return self.handle_unknown(&frame) };
        let item = match kind {
            EventKind::Error => return self.handle_error(&frame).map(|()| None),
            EventKind::State => self.handle_state(&frame)?,
            EventKind::Change => self.handle_change(&frame)?,
            EventKind::Progress => self.handle_progress(&frame, self.read_data(&frame)?)?,
        };
        self.retry = ReconnectState { has_connected: true, ..ReconnectState::default() };
        Ok(item)
    }

    /// Skips an event of an unknown type. Its id counts as progress, like the id of any event.
    fn handle_unknown(&mut self, frame: &SseFrame) -> Result<Option<WatchItem<C>>, WatchError> {
        if frame.event.is_empty() {
            return Err(protocol(StreamFault::UnknownEvent));
        }
        self.client.transport.decoder.report("event", &frame.event);
        // A position would make the next connection skip the initial state.
        let Some(id) = frame.id.as_ref().filter(|_| !self.expects_state()) else { return Ok(None) };
        let EventId { revision, .. } = id.parse::<EventId>().map_err(|_| protocol(StreamFault::Id))?;
        self.retry = ReconnectState { has_connected: true, ..ReconnectState::default() };
        self.handle_progress(frame, Progress { revision })
    }

    fn handle_state(&mut self, frame: &SseFrame) -> Result<Option<WatchItem<C>>, WatchError> {
        if !self.expects_state() {
            return Err(protocol(StreamFault::State));
        }
        let part: C::State = self.read_data(frame)?;
        let revision = C::revision(&part);
        let state = match self.state.take() {
            None => part,
            Some(mut state) if C::revision(&state) == revision => {
                C::append(&mut state, part);
                state
            }
            Some(_) => return Err(protocol(StreamFault::State)),
        };
        if C::is_partial(&state) {
            self.state = Some(state);
            return Ok(None);
        }
        self.position = Some(read_id(frame, revision)?);
        Ok(Some(WatchItem::State(state)))
    }

    fn handle_change(&mut self, frame: &SseFrame) -> Result<Option<WatchItem<C>>, WatchError> {
        let event: ChangeEvent<C> = self.read_data(frame)?;
        if event.changes.is_empty() {
            // All changes of this revision are of unknown kinds.
            return self.handle_progress(frame, Progress { revision: event.revision });
        }
        let id = self.advance(frame, event.revision)?;
        let is_duplicate = self.position.is_some_and(|position| id.revision <= position.revision);
        let is_before_start = self.query.from_revision.is_some_and(|from| id.revision < from);
        if is_duplicate || is_before_start {
            return Ok(None);
        }
        self.position = Some(id);
        self.ended = event.changes.iter().any(C::is_last);
        if self.ended {
            self.connection = None;
        }
        Ok(Some(WatchItem::Change(event)))
    }

    fn handle_progress(
        &mut self,
        frame: &SseFrame,
        progress: Progress,
    ) -> Result<Option<WatchItem<C>>, WatchError> {
        let id = self.advance(frame, progress.revision)?;
        if self.position.is_some_and(|position| id.revision < position.revision) {
            return Ok(None);
        }
        self.position = Some(id);
        Ok(Some(WatchItem::Progress(progress)))
    }

    /// Returns the id of an event, after checking that it follows the initial state and belongs to the
    /// watch's history.
    fn advance(&self, frame: &SseFrame, revision: u64) -> Result<EventId, WatchError> {
        if self.expects_state() {
            return Err(protocol(StreamFault::State));
        }
        let id = read_id(frame, revision)?;
        match self.position {
            Some(position) if position.history_id != id.history_id => {
                let detail = format!("event {id} is from a different history than event {position}");
                Err(WatchError::HistoryChanged(Box::new(Problem::new(ErrorCode::HistoryChanged, detail))))
            }
            Some(_) | None => Ok(id),
        }
    }

    fn read_data<T: DeserializeOwned>(&self, frame: &SseFrame) -> Result<T, WatchError> {
        let data = self.client.transport.decoder.decode_event(frame.data.as_bytes(), C::OPS);
        data.map_err(|error| ClientError::Protocol { status: 200, detail: ProtocolError::Body(error) }.into())
    }

    fn expects_state(&self) -> bool {
        self.query.initial.is_some() && self.position.is_none()
    }

    /// Handles an `error` event, with which the server ends the stream.
    fn handle_error(&mut self, frame: &SseFrame) -> Result<(), WatchError> {
        let problem: Problem = self.read_data(frame)?;
        // After a credential has expired, the next connection may have a new one.
        if !problem.retryable && problem.code() != ErrorCode::Unauthenticated {
            return Err(watch_error(problem.into()));
        }
        // The watch's own position takes precedence over the server's, and a partial state has no position.
        if self.position.is_none() && !self.expects_state() {
            self.position = problem.resume;
        }
        let retry_target = if problem.code() == ErrorCode::ShuttingDown {
            RetryTarget::OtherEndpointImmediately
        } else {
            RetryTarget::OtherEndpoint
        };
        let retry_after = problem.retry_after_ms.map(Duration::from_millis);
        self.broken(AttemptError::Problem(Box::new(problem)), retry_after, retry_target);
        Ok(())
    }
}

/// The error of a read from a connection.
enum ReadError {
    Attempt(AttemptError),
    Fault(StreamFault),
}

impl WatchConnection {
    /// Waits for the next bytes.
    async fn read(&mut self, frames: &mut VecDeque<SseFrame>, silence: Duration) -> Result<(), ReadError> {
        // Buffered data is returned first, even if the caller asks after the deadline.
        let chunk = tokio::time::timeout_at(self.last_read_at + silence, self.response.chunk()).await;
        let chunk = chunk
            .map_err(|_| ReadError::Attempt(AttemptError::Silent(silence)))?
            .map_err(|error| ReadError::Attempt(AttemptError::NoAnswer(error)))?
            .ok_or(ReadError::Attempt(AttemptError::StreamEnded))?;
        let before = frames.len();
        self.parser.push(&chunk, frames).map_err(ReadError::Fault)?;
        // Comments do not reset the idle timer: a proxy can send them even if the server is dead.
        if before < frames.len() || self.parser.is_within_frame() {
            self.last_read_at = Instant::now();
        }
        Ok(())
    }
}

/// Returns the id of a frame, which must match the revision in its data.
fn read_id(frame: &SseFrame, revision: u64) -> Result<EventId, WatchError> {
    let id = frame.id.as_ref().and_then(|text| text.parse::<EventId>().ok());
    id.filter(|id| id.revision == revision).ok_or_else(|| protocol(StreamFault::Id))
}

fn protocol(fault: StreamFault) -> WatchError {
    ClientError::Protocol { status: 200, detail: ProtocolError::Stream(fault) }.into()
}

/// Converts an error that a retry cannot fix.
fn watch_error(error: ClientError) -> WatchError {
    let ClientError::Problem(problem) = error else { return WatchError::Failed(error) };
    let code = problem.code();
    if code == ErrorCode::RevisionCompacted {
        return WatchError::Compacted(problem);
    }
    if code == ErrorCode::HistoryChanged {
        return WatchError::HistoryChanged(problem);
    }
    let gone = [ErrorCode::NamespaceNotFound, ErrorCode::SessionNotFound, ErrorCode::SessionExpired];
    if gone.contains(&code) {
        return WatchError::Gone(problem);
    }
    WatchError::Failed(ClientError::Problem(problem))
}
