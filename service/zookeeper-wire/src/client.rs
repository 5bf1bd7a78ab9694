//! A client with one connection. It neither reconnects nor pings by itself.

use std::collections::VecDeque;
use std::io::{Error, ErrorKind, Result};

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, ToSocketAddrs};

use crate::{
    Code, ConnectRequest, EVENT_XID, Event, Field, Op, PING_XID, Request, Response, Session, put_frame,
};

/// A longer frame is taken for the text of another protocol.
const RESPONSE_BYTES: usize = 256 << 20;

/// A connection with its session.
#[derive(Debug)]
pub struct Client<S = TcpStream> {
    pub stream: S,
    /// The request that resumes the session, with the zxid of the last response.
    pub resume: ConnectRequest,
    /// The events that have arrived.
    pub events: VecDeque<Event>,
    /// The ping responses that the server has sent unasked.
    pub heartbeats: usize,
    received: BytesMut,
    pending: VecDeque<(i32, Op)>,
    xid: i32,
}

fn malformed<E>(_: E) -> Error {
    Error::new(ErrorKind::InvalidData, "the response does not follow the ZooKeeper protocol")
}

impl ConnectRequest {
    /// Returns the request for a new session.
    #[must_use]
    pub fn new(timeout_ms: i32) -> Self {
        let session = Session {
            timeout_ms,
            id: 0,
            password: Some(Bytes::from_static(&[0; 16])),
            is_read_only: Some(false),
        };
        Self { session, ..Self::default() }
    }
}

impl Client {
    /// Connects without TLS. See [`Self::handshake`].
    pub async fn connect(address: impl ToSocketAddrs, request: ConnectRequest) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Self::handshake(stream, request).await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    /// Opens or resumes a session. The error for an expired one is of the kind [`ErrorKind::NotFound`].
    pub async fn handshake(mut stream: S, resume: ConnectRequest) -> Result<Self> {
        let mut out = Vec::new();
        put_frame(&mut out, |out| resume.put(out));
        stream.write_all(&out).await?;
        let mut client = Self {
            stream,
            resume,
            events: VecDeque::new(),
            heartbeats: 0,
            received: BytesMut::new(),
            pending: VecDeque::new(),
            xid: 0,
        };
        let frame = &mut client.frame().await?;
        client.resume.session = i32::take(frame).and_then(|_| Session::take(frame)).map_err(malformed)?;
        if client.resume.session.timeout_ms <= 0 {
            return Err(Error::new(ErrorKind::NotFound, "the session has expired"));
        }
        Ok(client)
    }

    /// Sends requests without waiting for their responses.
    pub async fn send(&mut self, requests: &[Request]) -> Result<()> {
        let mut out = Vec::new();
        for request in requests {
            self.xid = self.xid % i32::MAX + 1;
            let xid = if request.op == Op::Ping { PING_XID } else { self.xid };
            request.encode(xid, &mut out);
            self.pending.push_back((xid, request.op));
        }
        self.stream.write_all(&out).await?;
        self.stream.flush().await
    }

    /// Returns the next response. Cancel safe.
    pub async fn receive(&mut self) -> Result<Response> {
        loop {
            if let Some(response) = self.message().await? {
                return Ok(response);
            }
        }
    }

    pub async fn call(&mut self, request: Request) -> Result<Response> {
        self.send(&[request]).await?;
        self.receive().await
    }

    /// Like [`Self::call`], for a request that must succeed.
    pub async fn run(&mut self, request: Request) -> Result<Response> {
        let op = request.op;
        let response = self.call(request).await?;
        match response.error() {
            Code::OK => Ok(response),
            Code(code) => Err(Error::other(format!("{op:?} failed with ZooKeeper error {code}"))),
        }
    }

    /// Returns the next event, and drops the responses before it. Cancel safe.
    pub async fn event(&mut self) -> Result<Event> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            self.message().await?;
        }
    }

    async fn message(&mut self) -> Result<Option<Response>> {
        let frame = &mut self.frame().await?;
        let (xid, zxid, error): (i32, i64, Code) = Field::take(frame).map_err(malformed)?;
        if xid == EVENT_XID {
            let (kind, _, path): (_, i32, _) = Field::take(frame).map_err(malformed)?;
            self.events.push_back(Event { zxid, kind, path });
            return Ok(None);
        }
        // Pings have an order of their own.
        let next = self.pending.iter().position(|(sent, _)| (*sent == PING_XID) == (xid == PING_XID));
        if next.is_none() && xid == PING_XID {
            self.heartbeats += 1;
            return Ok(None);
        }
        let next = next.and_then(|at| self.pending.remove(at)).filter(|(sent, _)| *sent == xid);
        let (_, op) = next.ok_or_else(|| malformed(xid))?;
        if zxid > 0 {
            self.resume.last_zxid = zxid;
        }
        Ok(Some(if error == Code::OK {
            Response::take_body(op, frame).map_err(malformed)?
        } else {
            error.into()
        }))
    }

    async fn frame(&mut self) -> Result<Bytes> {
        loop {
            match self.received.first_chunk().map(|length| u32::from_be_bytes(*length) as usize) {
                Some(length) if length > RESPONSE_BYTES => return Err(malformed(length)),
                Some(length) if 4 + length <= self.received.len() => {
                    self.received.advance(4);
                    return Ok(self.received.split_to(length).freeze());
                }
                Some(_) | None => self.received.reserve(8 << 10),
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(Error::new(ErrorKind::UnexpectedEof, "the server closed the connection"));
            }
        }
    }
}
