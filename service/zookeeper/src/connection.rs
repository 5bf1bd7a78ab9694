//! The life of a connection: its handshake, and the reasons for its end.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::domain::{Rejection, TreeAction};
use holdfast_core::limits::ZNODE_ID_BYTES_MAX;
use holdfast_node::auth::{Authenticated, SessionPassword};
use holdfast_node::front_end::PendingConnection;
use holdfast_node::service::{Api, Demand, Limit, Priority, ServiceError, TreeSession};
use holdfast_runtime::serving::Work;
use holdfast_runtime::tls::Stream;
use holdfast_zookeeper_wire::{ConnectRequest, Field as _, Session, put_frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use crate::client::Client;
use crate::login::{LOGIN_TIMEOUT, TYPING_TIMEOUT};
use crate::output::{Output, renew};
use crate::worker::Worker;
use crate::{Result, ZookeeperApi, input, login};

/// The bounds of a session's timeout.
pub(crate) const TIMEOUT_MS_MIN: i32 = 4_000;
pub(crate) const TIMEOUT_MS_MAX: i32 = 3_600_000;
/// The time for each step of the start and the end of a connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first frame of a connection.
const HANDSHAKE_BYTES_MAX: usize = 1_024;
/// The first field of the response to a handshake.
const PROTOCOL_VERSION: i32 = 0;

/// The end of a handshake: the frames to send, and the session unless the connection closes after them.
pub(crate) struct Greeting {
    pub(crate) frames: Vec<u8>,
    pub(crate) started: Option<Started>,
}

/// A session that was opened or resumed.
pub(crate) struct Started {
    pub(crate) session: TreeSession,
    /// The instant from which its timeout counts at the earliest.
    renewed_at: Instant,
}

impl Greeting {
    pub(crate) fn expired(request: &ConnectRequest) -> Self {
        let expired =
            Session { is_read_only: request.session.is_read_only, ..ConnectRequest::new(0).session };
        Self { frames: handshake_response(&expired), started: None }
    }
}

impl ZookeeperApi {
    pub(crate) fn is_serving(&self) -> bool {
        let Self { service, config, .. } = self;
        !service.is_out_of_service()
            && service.agreement(Api::Zookeeper) == Some(Ok(()))
            && service.is_tree_open(&config.namespace) == Some(true)
            && service.namespace_obstacle(Api::Zookeeper, &config.namespace).is_none()
    }

    pub(crate) async fn serve_connection(
        &self,
        socket: TcpStream,
        pending: PendingConnection,
        is_overflow: bool,
    ) -> Result<()> {
        holdfast_runtime::socket::prepare(&socket, Duration::ZERO)?;
        let is_enforced = self.service.config().access.mode.is_enforced();
        let (mut stream, connection) =
            pending.establish(socket, HANDSHAKE_TIMEOUT).await.ok_or("no handshake")?;
        let client = Client::unknown(self, &connection);

        let deadline = Instant::now() + if is_enforced { LOGIN_TIMEOUT } else { HANDSHAKE_TIMEOUT };
        let start = timeout_at(deadline, stream.read_u32()).await??;
        // Read as a length, four letters far exceed any handshake, so the two cannot be confused.
        if start.to_be_bytes().iter().all(u8::is_ascii_lowercase) {
            return finish(stream, self.word(&start.to_be_bytes(), &client).await.as_bytes()).await;
        }
        if start as usize > HANDSHAKE_BYTES_MAX {
            return Err("another protocol".into());
        }
        let mut frame = vec![0; start as usize];
        timeout_at(deadline, stream.read_exact(&mut frame)).await??;
        let mut request = ConnectRequest::take(&mut frame.into())?;

        // Above the connection limit, a client may still resume its session, so that it does not lose its locks.
        if is_overflow && request.session.id == 0 {
            return Err(self.service.admission().reject(Limit::Connections).into());
        }
        if !self.service.is_out_of_service() {
            self.service.check_agreement(Api::Zookeeper).await?;
        }
        if !self.is_serving() {
            return Err("this node is out of service, or its tree is not ready".into());
        }

        negotiate(&mut request);
        // It is never closed as idle. A silent client loses it with its session.
        let _exchange = connection.activity().begin_exchange();
        let Greeting { frames, started } = if is_enforced && connection.certificate().is_none() {
            let starting = Box::pin(login::start(&client, &mut stream, &mut request));
            timeout(TYPING_TIMEOUT + HANDSHAKE_TIMEOUT, starting).await??
        } else {
            timeout(HANDSHAKE_TIMEOUT, Box::pin(client.start(&mut request))).await??
        };
        match started {
            Some(started) => {
                Box::pin(serve_session(&client, stream, started, frames, request.last_zxid)).await
            }
            None => finish(stream, &frames).await,
        }
    }
}

/// Replaces what a client has asked for by what it gets.
fn negotiate(ConnectRequest { last_zxid, session, .. }: &mut ConnectRequest) {
    session.is_read_only = session.is_read_only.and(Some(false));
    session.timeout_ms = session.timeout_ms.clamp(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX);
    if session.id == 0 {
        session.password = Some(Bytes::from_owner(rand::random::<[u8; 16]>()));
        *last_zxid = 0;
    }
}

pub(crate) fn password_of(request: &ConnectRequest) -> SessionPassword {
    SessionPassword::new(request.session.password.clone().unwrap_or_default())
}

pub(crate) fn resumption(request: &ConnectRequest) -> TreeAction {
    let password_hash = password_of(request).hash();
    TreeAction::Resume { session: request.session.id, password_hash, last_zxid: request.last_zxid }
}

impl Client<'_> {
    /// Opens or resumes the session of a client that needs no token.
    async fn start(&self, request: &mut ConnectRequest) -> Result<Greeting> {
        match self.connect_as_requested(request).await {
            Ok(started) => {
                request.session.id = started.session.id;
                request.session.timeout_ms = i32::try_from(started.session.timeout_ms).unwrap_or(i32::MAX);
                Ok(Greeting { frames: handshake_response(&request.session), started: Some(started) })
            }
            // A client gives up an expired session for good. Any other error only closes the connection, so that it retries.
            Err(error) if error == Rejection::SessionNotFound.into() => Ok(Greeting::expired(request)),
            Err(error) => Err(error.into()),
        }
    }

    async fn connect_as_requested(&self, request: &ConnectRequest) -> Result<Started, ServiceError> {
        let password = password_of(request);
        let mut recorded = None;
        let action = if request.session.id == 0 {
            let timeout_ms = request.session.timeout_ms.unsigned_abs().into();
            TreeAction::Connect { timeout_ms, password_hash: password.hash() }
        } else {
            // In mode `permissive`, so that the report does not list a client whose token is about to follow.
            if self.service.config().access.mode.is_secure() && self.connection.certificate().is_none() {
                recorded = self.recorded(request).await?;
            }
            resumption(request)
        };
        let verified = match recorded {
            Some((owner, _)) => Ok(owner),
            None => self.verify(None).await,
        };
        verified.and_then(|verified| self.accept(verified)).inspect_err(|error| self.warn_of(error))?;
        self.connect(action, password, false).await
    }

    /// Returns the client whose token the requested session has recorded, and its timeout in milliseconds.
    pub(crate) async fn recorded(
        &self,
        request: &ConnectRequest,
    ) -> Result<Option<(Authenticated, u64)>, ServiceError> {
        let namespace = &self.api.config.namespace;
        let mut recorded =
            self.service.auth().session_client(namespace, request.session.id, &password_of(request)).await?;
        if let Some((owner, _)) = &mut recorded {
            owner.address = Some(self.connection.address());
        }
        Ok(recorded)
    }

    /// Opens or resumes a session. If the client `has_token`, the session records that.
    pub(crate) async fn connect(
        &self,
        action: TreeAction,
        password: SessionPassword,
        has_token: bool,
    ) -> Result<Started, ServiceError> {
        self.connection.activity().protect();
        // This is read before the proposal, so that it is not later than the start of the session's timeout.
        let mut renewed_at = Instant::now();
        let action = &action;
        let password = &password;
        let connect = |caller| async move {
            let namespace = &self.api.config.namespace;
            let session =
                TreeSession::connect(self.service, &caller, namespace, action.clone(), password.clone())
                    .await?;
            if has_token {
                session.identify(&caller).await?;
            }
            Ok(session)
        };
        let connected = self.run(Demand::new(Priority::Normal, 0).for_locks(true), connect).await;
        let mut session = connected.inspect_err(|error| self.warn_of(error))?;

        // The client takes the handshake response as proof of a full timeout, so a resumed session is renewed first.
        if matches!(action, TreeAction::Resume { .. }) {
            renewed_at = renew(self, session.id).await?;
        }
        let name =
            self.connection.certificate().and_then(|presented| presented.as_ref().ok()?.distinguished_name());
        session.certificate_name = name.filter(|name| name.len() <= ZNODE_ID_BYTES_MAX);
        Ok(Started { session, renewed_at })
    }
}

pub(crate) fn handshake_response(session: &Session) -> Vec<u8> {
    let mut out = Vec::new();
    put_frame(&mut out, |out| {
        PROTOCOL_VERSION.put(out);
        session.put(out);
    });
    out
}

/// Sends the last bytes of a connection. Closing with unread input would reset it, and the client might lose them.
async fn finish(mut stream: Stream, bytes: &[u8]) -> Result<()> {
    let closing = async {
        stream.write_all(bytes).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(HANDSHAKE_BYTES_MAX as u64), &mut tokio::io::sink()).await
    };
    Ok(timeout(LOGIN_TIMEOUT, closing).await?.map(drop)?)
}

async fn serve_session(
    client: &Client<'_>,
    stream: Stream,
    Started { session, renewed_at }: Started,
    greeting: Vec<u8>,
    last_zxid: i64,
) -> Result<()> {
    let (reader, writer) = tokio::io::split(stream);
    // The window in `input` bounds this queue.
    let (sender, queue) = mpsc::unbounded_channel();
    let closed = session.closed();
    let output = Output::new(writer, client, &session, last_zxid, renewed_at);

    let reading = async {
        output.send(&greeting, None, true).await?;
        let Err(reason) = input::read(reader, client, &output, sender).await;
        output.end_input();
        tracing::debug!(reason = reason.0, "the input of a ZooKeeper connection has ended");
        // The worker ends after the requests that came before.
        std::future::pending().await
    };

    let result = {
        let mut working = pin!(Worker::new(client, &output, session, queue).run());
        let drain = client.service.drain();
        let interrupted = async {
            let reason = tokio::select! {
                biased;
                () = closed.cancelled() => Err("its session has ended or moved, or it has missed events".into()),
                state = drain.refusal(Work::Following) => Err(format!("this node no longer follows a leader: {state:?}").as_str().into()),
                result = reading => result,
                result = output.keep_renewing() => result,
                result = output.respond_to_pings() => result,
            };
            // The end of the session that the client asked for also gets here. The worker needs time to send its response.
            if output.is_ending() {
                tokio::time::sleep(HANDSHAKE_TIMEOUT).await;
            }
            reason
        };
        tokio::select! {
            biased;
            result = interrupted => result,
            result = &mut working => result,
        }
    };

    timeout(HANDSHAKE_TIMEOUT, output.close()).await?;
    result
}
