//! Sends the consecutive writes of a connection as one log entry.

use holdfast_core::domain::{ZnodeOp, ZnodeOutcome};
use holdfast_core::limits::ZNODE_ACL_MAX;
use holdfast_node::service::{Demand, Priority, SMALL_BYTES_MAX};
use holdfast_zookeeper_wire::{Code, Op, Request, Response, Stat, flags};

use crate::Result;
use crate::input::Frame;
use crate::worker::{Worker, code_of};

/// An entry takes no further request once it has this many operations.
const BATCH_OPS_MAX: usize = 256;
/// Or once it has this part of what its account may write in a second. Sessions that wait for that rate then take short turns, and
/// none stops reading its socket for so long that its client gives up.
const BATCHES_PER_SECOND: u64 = 32;
/// A create with this mode fails with `BAD_ARGUMENTS`, in its place among the requests.
const INVALID_MODE: i32 = -1;

/// Returns the operations of a request, if it is a write.
pub(crate) fn operations(frame: &Frame) -> Option<Vec<ZnodeOp>> {
    let request = frame.request.as_ref().ok()?;
    if request.op == Op::Multi {
        return request.parts.iter().map(|part| operation(part, true)).collect();
    }
    Some(vec![operation(request, false)?])
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other operations do not write")]
fn operation(request: &Request, is_part: bool) -> Option<ZnodeOp> {
    let Request { version, mode, .. } = *request;
    let path = || request.path.clone();
    let data = || request.data.clone();
    // One entry too many gets the same error as a million, which would be copied on their way to the log.
    let acl = || request.acl.iter().take(ZNODE_ACL_MAX + 1).cloned().collect();
    let create = |flags| ZnodeOp::Create { path: path(), data: data(), acl: acl(), flags };
    let has_ttl = matches!(mode, flags::TTL | flags::SEQUENTIAL_TTL);
    Some(match request.op {
        Op::CreateTtl if has_ttl => {
            let is_sequential = mode == flags::SEQUENTIAL_TTL;
            ZnodeOp::CreateTtl {
                path: path(),
                data: data(),
                acl: acl(),
                is_sequential,
                ttl_ms: request.ttl_ms,
            }
        }
        // The mode and the operation disagree about a TTL.
        Op::CreateTtl => create(INVALID_MODE),
        Op::Create | Op::Create2 | Op::CreateContainer if has_ttl => create(INVALID_MODE),
        // Outside a multi, the flag alone makes no container.
        Op::Create | Op::Create2 if mode == flags::CONTAINER && !is_part => create(0),
        Op::Create | Op::Create2 | Op::CreateContainer => create(mode),
        Op::Delete => ZnodeOp::Delete { path: path(), version },
        Op::SetData => ZnodeOp::SetData { path: path(), data: data(), version },
        Op::SetAcl if !is_part => ZnodeOp::SetAcl { path: path(), acl: acl(), version },
        Op::Check if is_part => ZnodeOp::Check { path: path(), version },
        _ => return None,
    })
}

/// Returns whether a batch looks like the claim of a lock recipe, which may use the capacity that is reserved for locks.
fn creates_lock(batch: &[Vec<ZnodeOp>]) -> bool {
    let [ops] = batch else { return false };
    let [ZnodeOp::Create { flags, data, .. }] = &ops[..] else { return false };
    flags & flags::EPHEMERAL != 0 && data.iter().all(|data| data.len() <= SMALL_BYTES_MAX)
}

fn response(request: &Request, result: Result<Vec<(String, Stat)>, (usize, Code)>) -> Response {
    let succeeded =
        |(request, (path, stat)): (&Request, _)| Response { path, stat, ..Response::of(request.op) };
    let parts = match result {
        Ok(mut results) if request.op != Op::Multi => {
            return succeeded((request, results.pop().unwrap_or_default()));
        }
        Err((_, code)) if request.op != Op::Multi => return code.into(),
        Ok(results) => {
            let op = |part: &Request| {
                if matches!(part.op, Op::CreateContainer | Op::CreateTtl) || part.mode == flags::CONTAINER {
                    Op::Create2
                } else {
                    part.op
                }
            };
            request
                .parts
                .iter()
                .zip(results)
                .map(|part| Response { op: op(part.0), ..succeeded(part) })
                .collect()
        }
        Err((at, code)) => {
            let codes =
                std::iter::repeat_n(Code::OK, at).chain([code]).chain(std::iter::repeat(Code::NOT_RUN));
            codes.take(request.parts.len()).map(Response::from).collect()
        }
    };
    Response { parts, ..Response::of(Op::Multi) }
}

impl Worker<'_> {
    /// Executes a write together with those that wait directly behind it.
    pub(crate) async fn write_batch(&mut self, first: Box<Frame>, ops: Vec<ZnodeOp>) -> Result<()> {
        // Earlier responses must not wait for this commit.
        self.flush().await?;

        let mut count = ops.len();
        let mut frames = vec![first];
        let mut batch = vec![ops];
        let bytes_max = self
            .client
            .account()
            .map_or(u64::MAX, |account| account.write_bytes_per_second / BATCHES_PER_SECOND);
        let mut bytes = frames[0].bytes as u64;
        while count < BATCH_OPS_MAX
            && bytes < bytes_max
            && let Ok(frame) = self.queue.try_recv()
        {
            // Any other request ends the batch, because it must not see the writes that were sent after it.
            let Some(ops) = operations(&frame) else {
                self.next = Some(frame);
                break;
            };
            count += ops.len().max(1);
            bytes += frame.bytes as u64;
            frames.push(frame);
            batch.push(ops);
        }

        // A batch that is rejected with a code has changed nothing, so its requests can be sent again.
        if self.write(&frames, &batch).await?.is_err() {
            // Some may pass by themselves, such as deletes on a full disk.
            for (frame, ops) in frames.chunks(1).zip(batch.chunks(1)) {
                self.write(frame, ops).await??;
            }
        }
        Ok(())
    }

    /// Executes writes and responds to them, unless several are rejected as a whole.
    async fn write(&mut self, frames: &[Box<Frame>], batch: &[Vec<ZnodeOp>]) -> Result<Result<(), Code>> {
        let session = &self.session;
        // That is how a client releases a lock. Whether it is one shows only in the state.
        let is_delete = matches!(batch, [ops] if matches!(ops[..], [ZnodeOp::Delete { .. }]));
        let priority = if is_delete { Priority::Exempt } else { Priority::Normal };
        let demand = Demand::new(priority, 0).for_locks(is_delete || creates_lock(batch));
        let outcomes = match self
            .client
            .run(demand, |caller| async move { session.write(&caller, batch.to_vec()).await })
            .await
        {
            Ok(outcomes) => outcomes,
            Err(error) if frames.len() > 1 => return Ok(Err(code_of(error)?)),
            Err(error) => vec![ZnodeOutcome {
                revision: self.client.service.revision(),
                result: Err((0, code_of(error)?)),
            }],
        };

        for (frame, ZnodeOutcome { revision, result }) in frames.iter().zip(outcomes) {
            self.advance(revision).await?;
            self.respond(frame, &response(frame.request.as_ref().map_err(|code| *code)?, result)).await?;
        }
        Ok(Ok(()))
    }
}
