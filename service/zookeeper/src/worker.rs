//! Executes the requests of a connection in order, and puts events between the responses.
//!
//! A response at a revision follows the events up to exactly that revision. So an event precedes every read that shows its
//! change, and follows the response that set its watch.

use holdfast_core::Revision;
use holdfast_core::domain::{Rejection, zxid};
use holdfast_node::metrics::RequestLabels;
use holdfast_node::service::{Charge, Demand, Priority, SMALL_BYTES_MAX, ServiceError, TreeSession};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_zookeeper_wire::{Code, Event, Identity, Op, Request, Response};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::client::Client;
use crate::input::Frame;
use crate::output::Output;
use crate::{Result, writes};

pub(crate) struct Worker<'a> {
    pub(crate) client: &'a Client<'a>,
    output: &'a Output<'a>,
    pub(crate) session: TreeSession,
    pub(crate) queue: UnboundedReceiver<Box<Frame>>,
    /// The request that ended a batch of writes.
    pub(crate) next: Option<Box<Frame>>,
    /// The revision up to which the events are sent or in `unsent`.
    revision: Revision,
    pub(crate) unsent: Vec<u8>,
    /// The zxid of the last response in `unsent`.
    unsent_zxid: Option<i64>,
    /// The memory of a large response.
    pub(crate) charge: Option<Charge>,
}

/// Returns the number of an error that has changed nothing, if the protocol has one.
#[expect(clippy::wildcard_enum_match_arm, reason = "closing is right for any error")]
pub(crate) fn code_of(error: ServiceError) -> Result<Code> {
    match error {
        ServiceError::Rejected(rejection) if matches!(*rejection, Rejection::Denied(_)) => Ok(Code::NO_AUTH),
        ServiceError::DiskReserve => Ok(Code::QUOTA_EXCEEDED),
        ServiceError::TooLarge(_) => Ok(Code::BAD_ARGUMENTS),
        // The outcome may be unknown, which the protocol can express only as a lost connection.
        error => Err(error.into()),
    }
}

impl<'a> Worker<'a> {
    pub(crate) fn new(
        client: &'a Client<'a>,
        output: &'a Output<'a>,
        session: TreeSession,
        queue: UnboundedReceiver<Box<Frame>>,
    ) -> Self {
        Self {
            client,
            output,
            session,
            queue,
            next: None,
            revision: Revision::default(),
            unsent: Vec::new(),
            unsent_zxid: None,
            charge: None,
        }
    }

    pub(crate) async fn run(mut self) -> Result<()> {
        loop {
            // This request has left the queue already, so it goes before all that are still there.
            if let Some(frame) = self.next.take() {
                self.execute(frame).await?;
                continue;
            }
            if self.queue.is_empty() {
                self.flush().await?;
            }
            tokio::select! {
                biased;
                frame = self.queue.recv() => self.next = Some(frame.ok_or("the input has ended")?),
                revision = self.session.wait_for_events() => self.advance(revision).await?,
            }
        }
    }

    async fn execute(&mut self, frame: Box<Frame>) -> Result<()> {
        let _in_flight = self.client.service.metrics().request_began();
        let response = match (&frame.request, writes::operations(&frame)) {
            (_, Some(ops)) => return Box::pin(self.write_batch(frame, ops)).await,
            (Ok(request), None) => self.handle(request).await?,
            (Err(code), None) => (*code).into(),
        };
        self.respond(&frame, &response).await?;
        if self.output.is_ending()
            || matches!(response.error, Code::MALFORMED | Code::UNIMPLEMENTED | Code::AUTH_FAILED)
        {
            return self.flush().await.and(Err(response.error.into()));
        }
        Ok(())
    }

    async fn handle(&mut self, request: &Request) -> Result<Response> {
        let mut response = Response::of(request.op);
        match request.op {
            Op::Exists
            | Op::GetData
            | Op::GetAcl
            | Op::GetChildren
            | Op::GetChildren2
            | Op::GetEphemerals
            | Op::GetAllChildrenNumber => {
                return self.read_one(request).await;
            }
            Op::MultiRead => return Box::pin(self.read_many(&request.parts)).await,
            Op::SetWatches | Op::SetWatches2 => Box::pin(self.restore_watches(request)).await?,
            Op::AddWatch => response.error = Box::pin(self.add_watch(request)).await?,
            Op::CheckWatches | Op::RemoveWatches => response.error = self.find_watches(request).await?,
            Op::Sync => {
                self.flush().await?;
                let session = &self.session;
                self.client
                    .run(
                        Demand::new(Priority::Normal, 0),
                        |caller| async move { session.sync(&caller).await },
                    )
                    .await?;
                self.advance(self.client.service.revision()).await?;
                response.path.clone_from(&request.path);
            }
            Op::CloseSession => {
                // This comes first, because the end of the session would otherwise close the connection before the response.
                self.output.begin_end();
                let session = &self.session;
                let demand = Demand::new(Priority::Exempt, 0).for_locks(true);
                let revision =
                    self.client.run(demand, |caller| async move { session.end(&caller).await }).await?;
                self.advance(revision).await?;
            }
            Op::Auth => response.error = Box::pin(self.add_password(request)).await?,
            Op::WhoAmI => {
                response.identities = self
                    .session
                    .access()
                    .identities()
                    .iter()
                    .filter(|it| it.scheme != Identity::TOKEN)
                    .map(|it| Identity::new(&it.scheme, it.user()))
                    .collect();
            }
            Op::Ping => {}
            Op::Sasl => response.error = Code::AUTH_FAILED,
            Op::Reconfig => response.error = Code::RECONFIG_DISABLED,
            Op::Check | Op::Error => response.error = Code::UNIMPLEMENTED,
            // Of the writes, only a multi with another kind of part gets here.
            Op::Multi
            | Op::Create
            | Op::Create2
            | Op::CreateContainer
            | Op::CreateTtl
            | Op::Delete
            | Op::SetData
            | Op::SetAcl => {
                response.error = Code::MALFORMED;
            }
        }
        Ok(response)
    }

    /// Adds the events up to a revision that this node has applied.
    pub(crate) async fn advance(&mut self, revision: Revision) -> Result<()> {
        let before = self.revision;
        self.revision = before.max(revision);
        let up_to =
            if seeded_bugs::active(SeededBug::ZookeeperReplyBeforeEvent) { before } else { self.revision };
        while let Some((revision, event)) = self.session.next_event(up_to).await? {
            Event { zxid: zxid(revision), kind: event.kind, path: event.path }.encode(&mut self.unsent);
            if self.unsent.len() > SMALL_BYTES_MAX {
                self.flush().await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn respond(&mut self, frame: &Frame, response: &Response) -> Result<()> {
        let zxid = zxid(self.revision);
        self.unsent_zxid = Some(zxid);
        response.encode(frame.xid, zxid, &mut self.unsent);

        let status = match response.error() {
            Code::OK => 200,
            Code::NO_AUTH | Code::AUTH_FAILED | Code::QUOTA_EXCEEDED => 403,
            Code::NO_NODE | Code::NO_WATCHER => 404,
            Code::BAD_VERSION | Code::NODE_EXISTS | Code::NOT_EMPTY => 409,
            _ => 400,
        };
        let route = frame.request.as_ref().map_or(Op::Error, |request| request.op).into();
        self.client
            .service
            .metrics()
            .request_ended(RequestLabels::new("POST", route, status), frame.received_at.elapsed());
        self.client.api.traffic.respond(frame.received_at.elapsed());
        // The charge is held until the flush has sent the response that it accounts for.
        let charge = self.charge.take();
        if charge.is_some() || self.unsent.len() > SMALL_BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        let frames = std::mem::take(&mut self.unsent);
        let zxid = self.unsent_zxid.take();
        if frames.is_empty() {
            Ok(())
        } else {
            self.output.send(&frames, zxid.filter(|zxid| *zxid > 0), zxid.is_some()).await
        }
    }
}
