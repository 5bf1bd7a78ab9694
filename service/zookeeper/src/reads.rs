//! Reads, and the requests that set and remove watches.

use holdfast_core::domain::{ZnodeRead, ZnodeView};
use holdfast_core::limits::PAGE_ROWS_MAX;
use holdfast_node::service::{Demand, Priority};
use holdfast_node::watch::WatchKind;
use holdfast_zookeeper_wire::{Acl, Code, Event, EventKind, Op, Request, Response};

use crate::Result;
use crate::worker::{Worker, code_of};

type ReadResults = Vec<Result<ZnodeView, Code>>;

#[expect(clippy::wildcard_enum_match_arm, reason = "only reads get here")]
fn read_of(request: &Request) -> (ZnodeRead, String) {
    let read = match request.op {
        Op::GetData => ZnodeRead::Data,
        Op::GetAcl => ZnodeRead::Acl,
        Op::GetChildren | Op::GetChildren2 => ZnodeRead::Children,
        Op::GetEphemerals => ZnodeRead::Ephemerals,
        Op::GetAllChildrenNumber => ZnodeRead::Descendants,
        _ => ZnodeRead::Stat,
    };
    (read, request.path.clone())
}

fn response((request, result): (&Request, Result<ZnodeView, Code>)) -> Response {
    result.map_or_else(Response::from, |ZnodeView { stat, data, acl, names, descendants }| Response {
        stat,
        data,
        acl,
        names,
        count: descendants,
        ..Response::of(request.op)
    })
}

impl Worker<'_> {
    /// Reads znodes at one revision, and adds the events up to it.
    async fn read(&mut self, reads: &[(ZnodeRead, String)]) -> Result<ReadResults> {
        Ok(self.try_read(reads).await?.unwrap_or_else(|code| vec![Err(code); reads.len()]))
    }

    /// Like [`Self::read`], with the code that refuses all of them.
    async fn try_read(&mut self, reads: &[(ZnodeRead, String)]) -> Result<Result<ReadResults, Code>> {
        self.charge = None;
        let session = &self.session;
        let read = |caller| async move {
            Ok((session.read(&caller, reads.to_vec()).await?, caller.permit().take_result()))
        };
        let (results, charge) = match self.client.run(Demand::new(Priority::Normal, 0), read).await {
            Ok(found) => found,
            Err(error) => return Ok(Err(code_of(error)?)),
        };
        self.charge = charge;
        self.advance(results.revision).await.map(|()| Ok(results.value))
    }

    pub(crate) async fn read_one(&mut self, request: &Request) -> Result<Response> {
        let read = read_of(request);
        let kind = if read.0 == ZnodeRead::Children { WatchKind::Children } else { WatchKind::Data };
        // The watch is prepared before the read, so that it misses no later change. It is set only after the events up
        // to the read's revision, so that no earlier change fires it.
        if request.watch && !self.session.prepare_watch(&request.path, kind) {
            return Ok(Code::BAD_ARGUMENTS.into());
        }
        let response = response((request, self.read(&[read]).await?.remove(0)));
        if request.watch {
            let is_set =
                response.error == Code::OK || (request.op, response.error) == (Op::Exists, Code::NO_NODE);
            self.session.finish_watch(&request.path, kind, is_set);
        }
        Ok(response)
    }

    pub(crate) async fn read_many(&mut self, parts: &[Request]) -> Result<Response> {
        if !parts.iter().all(|part| matches!(part.op, Op::GetData | Op::GetChildren)) {
            return Ok(Code::MALFORMED.into());
        }
        let results = self.read(&parts.iter().map(read_of).collect::<Vec<_>>()).await?;
        Ok(Response {
            parts: parts.iter().zip(results).map(response).collect(),
            ..Response::of(Op::MultiRead)
        })
    }

    pub(crate) async fn add_watch(&mut self, request: &Request) -> Result<Code> {
        let kind = if request.mode == 0 { WatchKind::Persistent } else { WatchKind::Recursive };
        if !matches!(request.mode, 0 | 1) || !self.session.prepare_watch(&request.path, kind) {
            return Ok(Code::BAD_ARGUMENTS);
        }
        // The empty read checks the policy, and fixes the revision after which the watch fires.
        let code = self.try_read(&[]).await?.err().unwrap_or(Code::OK);
        self.session.finish_watch(&request.path, kind, code == Code::OK);
        Ok(code)
    }

    pub(crate) async fn find_watches(&mut self, request: &Request) -> Result<Code> {
        use WatchKind::{Children, Data, Persistent, Recursive};
        let kinds: &[_] = match request.mode {
            1 => &[Children],
            2 => &[Data],
            3 => &[Children, Data, Persistent, Recursive],
            4 => &[Persistent],
            5 => &[Recursive],
            _ => return Ok(Code::MALFORMED),
        };
        // Changes that are already applied fire their watches before those are checked or removed.
        self.advance(self.client.service.revision()).await?;
        let found = kinds
            .iter()
            .filter(|kind| self.session.find_watch(&request.path, **kind, request.op == Op::RemoveWatches));
        // `count` visits every kind. Stopping at the first match would leave the other watches in place.
        Ok(if found.count() == 0 { Code::NO_WATCHER } else { Code::OK })
    }

    /// Sets the watches that a client had on its last connection, or fires those whose znode has changed since.
    pub(crate) async fn restore_watches(&mut self, request: &Request) -> Result<()> {
        let lists = [
            (&request.data_watches, WatchKind::Data, Some(EventKind::DataChanged)),
            (&request.exist_watches, WatchKind::Data, Some(EventKind::Created)),
            (&request.child_watches, WatchKind::Children, Some(EventKind::ChildrenChanged)),
            (&request.persistent_watches, WatchKind::Persistent, None),
            (&request.recursive_watches, WatchKind::Recursive, None),
        ];
        for (paths, kind, awaited) in lists {
            for paths in paths.chunks(PAGE_ROWS_MAX) {
                // Clients ignore an error here, and would wait for ever.
                if !paths.iter().all(|path| self.session.prepare_watch(path, kind)) {
                    return Err("the account has no memory for the watches".into());
                }
                let results = self
                    .read(&paths.iter().map(|path| (ZnodeRead::Unchecked, path.clone())).collect::<Vec<_>>())
                    .await?;
                for (path, result) in paths.iter().zip(results) {
                    // The read has skipped the ACL, so it is checked here before an event reveals a change.
                    let is_readable =
                        result.iter().all(|found| self.session.access().check(&found.acl, Acl::READ).is_ok());
                    let missed = match (awaited, result.map(|found| found.stat)) {
                        (Some(EventKind::DataChanged), Ok(stat)) => {
                            awaited.filter(|_| request.zxid < stat.mzxid)
                        }
                        (Some(EventKind::ChildrenChanged), Ok(stat)) => {
                            awaited.filter(|_| request.zxid < stat.pzxid)
                        }
                        (_, Ok(_)) => awaited,
                        (None | Some(EventKind::Created), Err(Code::NO_NODE)) => None,
                        (_, Err(Code::NO_NODE)) => Some(EventKind::Deleted),
                        (_, Err(code)) => return Err(code.into()),
                    };
                    self.session.finish_watch(path, kind, missed.is_none());
                    if let Some(kind) = missed.filter(|_| is_readable) {
                        Event { zxid: -1, kind, path: path.clone() }.encode(&mut self.unsent);
                    }
                }
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }
}
