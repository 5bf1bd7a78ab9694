//! The life of a connection: its handshake, and the reasons for its end.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::domain::{Rejection, TreeAction};
use holdfast_node::auth::{Authenticated, Credentials};
use holdfast_node::front_end::{ClientConnection, PendingConnection};
use holdfast_node::service::{
    Account, Caller, Demand, Limit, Permit, Priority, Service, ServiceError, TreeSession,
};
use holdfast_runtime::tls::Stream;
use holdfast_zookeeper_wire::{ConnectRequest, Field as _, Session, put_frame};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::output::{Output, renew};
use crate::worker::Worker;
use crate::{Result, ZookeeperApi, input};

/// The bounds of a session's timeout.
pub(crate) const TIMEOUT_MS_MIN: u64 = 4_000;
pub(crate) const TIMEOUT_MS_MAX: u64 = 3_600_000;
/// The time for each step of the start and the end of a connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first frame of a connection.
const HANDSHAKE_BYTES_MAX: usize = 1_024;
/// The time for which a request waits for capacity. The protocol has no error for an overload.
const OVERLOAD_TIMEOUT: Duration = Duration::from_secs(60);
const OVERLOAD_PAUSE: Duration = Duration::from_millis(20);

/// The authenticated client of a connection.
pub(crate) struct Client {
    pub(crate) service: Arc<Service>,
    pub(crate) frame_bytes_max: usize,
    authenticated: Authenticated,
}

impl Client {
    pub(crate) fn account(&self) -> Option<Account> {
        self.service.account(&self.authenticated.requester)
    }

    /// Admits and runs a request, and does so again for as long as it is rejected as an overload.
    pub(crate) async fn run<T, F>(
        &self,
        demand: Demand,
        request: impl Fn(Caller) -> F,
    ) -> Result<T, ServiceError>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        let began = Instant::now();
        loop {
            let caller = |permit: Permit| Caller::new(self.authenticated.clone(), Arc::new(permit));
            let attempt = async {
                request(caller(self.service.admission().admit_demand(self.account().as_ref(), demand).await?))
                    .await
            };
            match attempt.await {
                Err(ServiceError::Overloaded(_)) if began.elapsed() < OVERLOAD_TIMEOUT => {}
                result => return result,
            }
            tokio::time::sleep(OVERLOAD_PAUSE).await;
        }
    }
}

impl ZookeeperApi {
    pub(crate) fn is_serving(&self) -> bool {
        !self.service.is_out_of_service() && self.service.is_tree_open(&self.config.namespace) == Some(true)
    }

    pub(crate) async fn serve_connection(
        &self,
        socket: TcpStream,
        pending: PendingConnection,
        is_overflow: bool,
    ) -> Result<()> {
        holdfast_runtime::socket::prepare(&socket, Duration::ZERO)?;
        let (mut stream, connection) =
            pending.establish(socket, HANDSHAKE_TIMEOUT).await.ok_or("no handshake")?;
        let start = timeout(HANDSHAKE_TIMEOUT, stream.read_u32()).await??;
        if start.to_be_bytes().iter().all(u8::is_ascii_lowercase) {
            return finish(stream, self.word(&start.to_be_bytes(), &connection).await.as_bytes()).await;
        }
        let mut frame = vec![
            0;
            Some(start as usize)
                .filter(|bytes| *bytes <= HANDSHAKE_BYTES_MAX)
                .ok_or("another protocol")?
        ];
        timeout(HANDSHAKE_TIMEOUT, stream.read_exact(&mut frame)).await??;
        let mut request = ConnectRequest::take(&mut frame.into())?;
        if is_overflow && request.session.id == 0 {
            return Err(self.service.admission().reject(Limit::Connections).into());
        }
        if !self.is_serving() {
            return Err("this node is out of service, or its tree is not ready".into());
        }
        let client = self.authenticate(&connection).await?;
        // It is never closed as idle. A silent client loses it with its session.
        let _exchange = connection.activity().begin_exchange();
        connection.activity().protect();
        request.session.is_read_only = request.session.is_read_only.and(Some(false));
        match timeout(HANDSHAKE_TIMEOUT, Box::pin(self.connect(&client, &mut request))).await? {
            Ok((session, renewed_at)) => {
                Box::pin(serve_session(&client, stream, session, &request, renewed_at)).await
            }
            Err(error) if error == Rejection::SessionNotFound.into() => {
                let expired =
                    Session { is_read_only: request.session.is_read_only, ..ConnectRequest::new(0).session };
                finish(stream, &handshake_response(&expired)).await
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Authenticates the client by its certificate, and counts the connection against its account.
    pub(crate) async fn authenticate(&self, connection: &ClientConnection) -> Result<Client, ServiceError> {
        let (certificate, address) = (connection.certificate(), Some(connection.address()));
        let credentials = Credentials { bearer: None, certificate, is_tls: connection.is_tls(), address };
        let client = Client {
            authenticated: self.service.authenticate(credentials, None).await?,
            service: Arc::clone(&self.service),
            frame_bytes_max: self.config.frame_bytes_max,
        };
        connection.mark_identified();
        if let Some(account) = client.account() {
            let share = self.service.admission().share_connection(&account, self.connections.max())?;
            connection.share().get_or_init(|| share);
        }
        Ok(client)
    }

    /// Opens or resumes a session, and fills in `request` as it was granted. Also returns when the timeout began.
    async fn connect(
        &self,
        client: &Client,
        request: &mut ConnectRequest,
    ) -> Result<(TreeSession, Instant), ServiceError> {
        let (ConnectRequest { last_zxid, session: wanted, .. }, began) = (request, Instant::now());
        if wanted.id == 0 {
            (wanted.password, *last_zxid) = (Some(Bytes::from_owner(rand::random::<[u8; 16]>())), 0);
        }
        let password_hash = Sha256::digest(wanted.password.as_deref().unwrap_or_default()).into();
        let timeout_ms = u64::try_from(wanted.timeout_ms).unwrap_or(0).clamp(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX);
        let action = &match wanted.id {
            0 => TreeAction::Connect { timeout_ms, password_hash },
            session => TreeAction::Resume { session, password_hash, last_zxid: *last_zxid },
        };
        let connect = |caller| async move {
            TreeSession::connect(&self.service, &caller, &self.config.namespace, action.clone()).await
        };
        let session = client.run(Demand::new(Priority::Normal, 0).for_locks(true), connect).await?;
        let renewed_at = if wanted.id == 0 { began } else { renew(client, session.id).await? };
        (wanted.id, wanted.timeout_ms) = (session.id, i32::try_from(session.timeout_ms).unwrap_or(i32::MAX));
        Ok((session, renewed_at))
    }
}

fn handshake_response(session: &Session) -> Vec<u8> {
    let mut out = Vec::new();
    put_frame(&mut out, |out| {
        0_i32.put(out);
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
    Ok(timeout(HANDSHAKE_TIMEOUT, closing).await?.map(drop)?)
}

async fn serve_session(
    client: &Client,
    stream: Stream,
    session: TreeSession,
    granted: &ConnectRequest,
    renewed_at: Instant,
) -> Result<()> {
    let ((reader, writer), (sender, queue), closed) =
        (tokio::io::split(stream), mpsc::unbounded_channel(), session.closed());
    let output = Output::new(writer, client, &session, granted.last_zxid, renewed_at);
    let reading = async {
        output.send(&handshake_response(&granted.session), None, true).await?;
        let Err(reason) = input::read(reader, client, &output, sender).await;
        tracing::debug!(reason = reason.0, "the input of a ZooKeeper connection has ended");
        // The worker ends after the requests that came before.
        std::future::pending().await
    };
    let result = {
        let (mut working, drain) =
            (pin!(Worker::new(client, &output, session, queue).run()), client.service.drain());
        let interrupted = async {
            let reason = tokio::select! {
                biased;
                () = closed.cancelled() => Err("its session has ended or moved, or it has missed events".into()),
                () = drain.closing() => Err("this node is going out of service".into()),
                () = drain.behind() => Err("this node lags behind the leader".into()),
                result = reading => result,
                result = output.keep_renewing() => result,
                result = output.respond_to_pings() => result,
            };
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
