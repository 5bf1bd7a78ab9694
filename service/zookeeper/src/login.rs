//! The start of a connection without a certificate, on a node that enforces the policy.
//!
//! A client sends its password only after the response to its handshake. Until a password is a valid token, nothing enters
//! the log: a new session is only a random id, and an existing one is renewed once, but stays on its old connection.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::access::{Actor, Requester};
use holdfast_core::domain::{Rejection, TreeAction};
use holdfast_node::auth::Authenticated;
use holdfast_node::service::{Account, AllowanceKind, ServiceError};
use holdfast_runtime::tls::Stream;
use holdfast_zookeeper_wire::{Code, ConnectRequest, Field as _, Identity, Op, Request, Response};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout, timeout_at};

use crate::Result;
use crate::client::Client;
use crate::connection::{Greeting, handshake_response, password_of, resumption};
use crate::output::renew;
use crate::passwords::Digest;

/// The time that a client has to present its token, and before that to send its handshake.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for a new session that sends nothing but pings, as zkCli does while a person types the token.
pub(crate) const TYPING_TIMEOUT: Duration = Duration::from_secs(120);
/// The frames that it may send meanwhile.
const LOGIN_FRAMES_MAX: usize = 256;
/// The size of such a frame, which fits the largest JWT.
const LOGIN_FRAME_BYTES_MAX: usize = 17 << 10;
/// Up to this size it is not counted, so that other anonymous clients cannot keep a static token out.
const UNCOUNTED_BYTES: usize = 2 << 10;
/// Sets the ids of these sessions apart from revisions, which are the ids of the others.
const RANDOM_ID_BIT: i64 = 1 << 62;

/// A connection that waits for a token.
struct Login<'a> {
    client: &'a Client<'a>,
    stream: &'a mut Stream,
    deadline: Instant,
    /// The client of the session that is to be resumed.
    owner: Option<Requester>,
    identities: Vec<Identity>,
    /// The reason why the last password was not accepted.
    failure: Option<String>,
}

/// Responds to the handshake, waits for a token, and then opens or resumes the session.
pub(crate) async fn start(
    client: &Client<'_>,
    stream: &mut Stream,
    request: &mut ConnectRequest,
) -> Result<Greeting> {
    if !client.is_confidential() {
        client.warn("it has no TLS, which this node requires unless it has --zookeeper-allow-plaintext");
        return Err("it has no TLS".into());
    }

    let deadline = Instant::now() + TYPING_TIMEOUT;
    let mut login = Login { client, stream, deadline, owner: None, identities: Vec::new(), failure: None };
    if request.session.id == 0 {
        request.session.id = (rand::random::<i64>() & i64::MAX) | RANDOM_ID_BIT;
    } else {
        match login.renew_as_owner(request).await.inspect_err(|error| client.warn_of(error)) {
            Ok(until) => login.deadline = until.min(Instant::now() + LOGIN_TIMEOUT),
            Err(error) if error == Rejection::SessionNotFound.into() => {
                return Ok(Greeting::expired(request));
            }
            Err(error) => return Err(error.into()),
        }
    }

    let waited = login.wait_for_token(request).await;
    if waited.is_err() {
        client.warn(
            login
                .failure
                .as_deref()
                .unwrap_or("it has neither a certificate nor a token as its digest password"),
        );
    }
    let (xid, authenticated) = waited?;

    let password = password_of(request);
    let action = match login.owner {
        Some(_) => resumption(request),
        None => TreeAction::Open {
            session: request.session.id,
            timeout_ms: request.session.timeout_ms.unsigned_abs().into(),
            password_hash: password.hash(),
            credential: password.credential(&authenticated),
        },
    };
    client.accept(authenticated).inspect_err(|error| client.warn_of(error))?;
    match client.connect(action, password, true).await {
        Ok(mut started) => {
            started.session.digests = login.identities;
            Ok(Greeting { frames: response(xid, Code::OK), started: Some(started) })
        }
        Err(ServiceError::Rejected(why)) if matches!(*why, Rejection::Denied(_)) => {
            Ok(Greeting { frames: response(xid, Code::AUTH_FAILED), started: None })
        }
        Err(error) => Err(error.into()),
    }
}

/// Encodes a response without a body. It has no zxid, because clients restore their watches from the last one.
fn response(xid: i32, error: Code) -> Vec<u8> {
    let mut frame = Vec::new();
    Response { error, ..Response::of(Op::Auth) }.encode(xid, 0, &mut frame);
    frame
}

impl Login<'_> {
    /// Renews a session with the credential that it has recorded. Returns until when its client may be sent anything.
    async fn renew_as_owner(&mut self, request: &mut ConnectRequest) -> Result<Instant, ServiceError> {
        let recorded = self.client.recorded(request).await?;
        let unknown = || {
            ServiceError::Unauthenticated("it has no certificate, and its session no valid token".to_owned())
        };
        let (owner, timeout_ms) = recorded.ok_or_else(unknown)?;
        self.owner = Some(owner.requester.clone());
        request.session.timeout_ms = i32::try_from(timeout_ms).unwrap_or(i32::MAX);
        // This is a separate client, because the connection must not get the owner's rights before it presents a token.
        let as_owner = Client { authenticated: owner.into(), ..*self.client };
        Ok(renew(&as_owner, request.session.id).await? + Duration::from_millis(timeout_ms / 3))
    }

    /// Returns the xid of the request with the token, and what that has proved.
    async fn wait_for_token(&mut self, granted: &ConnectRequest) -> Result<(i32, Authenticated)> {
        // A client that lives pings after a third of its timeout.
        let silence_max =
            LOGIN_TIMEOUT.max(Duration::from_millis(granted.session.timeout_ms.unsigned_abs().into()) / 2);
        let mut unsent = handshake_response(&granted.session);
        for _ in 0..LOGIN_FRAMES_MAX {
            // A timeout does not interrupt what is ready, and a late frame would vouch for the session.
            if self.deadline <= Instant::now() {
                break;
            }
            let until = self.deadline.min(Instant::now() + silence_max);
            match timeout_at(until, self.exchange(&unsent)).await?? {
                (xid, Ok(authenticated)) => return Ok((xid, authenticated)),
                (xid, Err(code)) => unsent = response(xid, code),
            }
        }
        Err("it has presented no token".into())
    }

    /// Sends a frame, and returns the xid of the next request, with what its token has proved or else with its error.
    async fn exchange(&mut self, unsent: &[u8]) -> Result<(i32, Result<Authenticated, Code>)> {
        self.stream.write_all(unsent).await?;
        self.stream.flush().await?;

        let length = self.stream.read_u32().await? as usize;
        let mut memory =
            self.client.service.admission().allowance(Some(&Account::anonymous()), AllowanceKind::Login);
        if length > LOGIN_FRAME_BYTES_MAX || (length > UNCOUNTED_BYTES && !memory.try_resize(length)) {
            return Err("a frame is too large".into());
        }
        let mut frame = vec![0; length];
        timeout(LOGIN_TIMEOUT, self.stream.read_exact(&mut frame)).await??;
        let frame = &mut Bytes::from(frame);

        let xid = i32::take(frame)?;
        let op = Op::from_repr(i32::take(frame)?);
        if op != Some(Op::Ping) {
            self.deadline = self.deadline.min(Instant::now() + LOGIN_TIMEOUT);
        }
        let code = match op {
            Some(Op::Auth) => {
                return Ok((xid, self.try_password(&Request::take_body(Op::Auth, frame)?).await?));
            }
            Some(Op::Ping) => Code::OK,
            Some(Op::CloseSession) if self.owner.is_none() => Code::OK,
            // Clients ignore an error here, and would wait for ever.
            Some(Op::SetWatches | Op::SetWatches2) => return Err("it sets watches before its token".into()),
            Some(Op::Sasl) => Code::AUTH_FAILED,
            _ if self.failure.is_some() => Code::AUTH_FAILED,
            _ => Code::NO_AUTH,
        };
        Ok((xid, Err(code)))
    }

    /// Any other password gets no error, because a client repeats all of them, in any order, and gives up after one.
    async fn try_password(&mut self, request: &Request) -> Result<Result<Authenticated, Code>> {
        let Some(digest) = Digest::of(request) else { return Ok(Err(Code::AUTH_FAILED)) };
        let verified = self.client.verify(Some(digest.token())).await;
        let is_token = verified.is_ok() || self.client.service.auth().may_be_token(digest.token());
        let code = digest.add_to(&mut self.identities, is_token);
        let owns = |new: &Requester| {
            new.actor == Actor::AdminToken
                || self.owner.as_ref().is_none_or(|owner| owner.subject() == new.subject())
        };
        self.failure = Some(match verified {
            _ if code != Code::OK => "its user name is too long, or it has too many passwords".to_owned(),
            Ok(authenticated) if owns(&authenticated.requester) => return Ok(Ok(authenticated)),
            Ok(_) => "its token is not of the subject that owns its session".to_owned(),
            Err(ServiceError::Unauthenticated(why)) => why,
            Err(error) => return Err(error.into()),
        });
        Ok(Err(code))
    }
}
