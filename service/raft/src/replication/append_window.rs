//! The leader's side of pipelining: sends appends to a follower without waiting for the responses to earlier ones.
//!
//! A response names no entry. It therefore counts only for its own append, and only after all earlier ones have succeeded. The first
//! append that does not succeed in full ends the window, and openraft starts a new one from the last entry that was acknowledged.

use std::collections::VecDeque;

use futures_util::stream::{self, BoxStream, Fuse, FusedStream as _, Stream, StreamExt as _};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use openraft::errors::RPCError;

use crate::probe::{self, AppendFault, RaftStep};
use crate::types::{AppendEntriesRequest, AppendEntriesResponse, AppendResult, LogId, TypeConfig};

/// The most appends in flight. With an append and a commit notice every 2 ms, they cover a round trip of 128 ms.
const APPENDS_MAX: usize = 128;
/// No further append is sent while this many bytes are in flight, which bounds the memory that a frozen follower costs.
const WINDOW_BYTES_MAX: usize = 2 << 20;

type Outcome<T> = Result<T, RPCError<TypeConfig>>;

/// The connection to a follower.
pub(crate) trait Follower: Send + Sync {
    type Call: Send;

    /// Sends an append after the earlier ones. Also returns its size.
    fn send(&self, request: &AppendEntriesRequest) -> (Self::Call, usize);

    /// Waits for the response. It may be cancelled and called again.
    fn receive(
        &self,
        request: &AppendEntriesRequest,
        call: &mut Self::Call,
    ) -> impl Future<Output = Outcome<AppendEntriesResponse>> + Send;

    /// Records a response, and converts it for openraft.
    fn settle(
        &mut self,
        request: &AppendEntriesRequest,
        response: AppendEntriesResponse,
    ) -> Outcome<AppendResult>;
}

struct SentAppend<C> {
    request: AppendEntriesRequest,
    call: C,
    bytes: usize,
    /// Whether an earlier append was in flight when this one was sent.
    is_pipelined: bool,
}

struct Window<'a, F: Follower> {
    follower: &'a mut F,
    requests: Fuse<BoxStream<'static, AppendEntriesRequest>>,
    in_flight: VecDeque<SentAppend<F::Call>>,
    bytes: usize,
}

/// Sends the requests, and returns their results in order.
pub(crate) fn pipeline<F: Follower>(
    follower: &mut F,
    requests: BoxStream<'static, AppendEntriesRequest>,
) -> impl Stream<Item = Outcome<AppendResult>> + Send {
    let window = Window { follower, requests: requests.fuse(), in_flight: VecDeque::new(), bytes: 0 };
    stream::unfold(Some(window), |window| async move {
        let mut window = window?;
        let (result, is_complete) = window.next_result().await?;
        Some((result, is_complete.then_some(window)))
    })
}

/// Returns the entry with which the follower's log matches the leader's after an append.
pub(crate) fn last_entry(request: &AppendEntriesRequest) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

impl<F: Follower> Window<'_, F> {
    /// Returns the result of the oldest append, and whether it has succeeded in full. `None` ends the window without a result.
    async fn next_result(&mut self) -> Option<(Outcome<AppendResult>, bool)> {
        let response = self.send_until_response().await?;
        let oldest = self.in_flight.pop_front()?;
        self.bytes -= oldest.bytes;
        if oldest.is_pipelined && !self.in_flight.is_empty() {
            report_fault(&response);
        }
        // The follower has acknowledged the preceding entry, so this append has overtaken another one there.
        // The next window sends it first, which shows whether the conflict is real.
        if oldest.is_pipelined && matches!(response, Ok(AppendEntriesResponse::Conflict)) {
            return None;
        }
        let request = match self.in_flight.back() {
            Some(newest) if seeded_bugs::active(SeededBug::AppendsConfirmedOutOfOrder) => &newest.request,
            Some(_) | None => &oldest.request,
        };
        let result = response.and_then(|response| self.follower.settle(request, response));
        let is_complete = matches!(result, Ok(Ok(last)) if last == last_entry(request));
        Some((result, is_complete))
    }

    /// Sends requests until the oldest one has its response. Returns `None` after the last response.
    async fn send_until_response(&mut self) -> Option<Outcome<AppendEntriesResponse>> {
        loop {
            let may_send = self.in_flight.len() < APPENDS_MAX
                && self.bytes < WINDOW_BYTES_MAX
                && !self.requests.is_terminated();
            let request = match self.in_flight.front_mut() {
                None => self.requests.next().await?,
                Some(oldest) => tokio::select! {
                    biased;
                    response = self.follower.receive(&oldest.request, &mut oldest.call) => return Some(response),
                    Some(request) = self.requests.next(), if may_send => request,
                },
            };
            let (call, bytes) = self.follower.send(&request);
            let is_pipelined = !self.in_flight.is_empty();
            self.bytes += bytes;
            self.in_flight.push_back(SentAppend { request, call, bytes, is_pipelined });
        }
    }
}

fn report_fault(response: &Outcome<AppendEntriesResponse>) {
    let fault = match response {
        Ok(AppendEntriesResponse::Success) => return,
        Ok(_) => AppendFault::Rejected,
        Err(_) => AppendFault::Failed,
    };
    probe::report(|| RaftStep::InWindow(fault));
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use holdfast_core::NodeId;
    use parking_lot::Mutex;
    use tokio::sync::oneshot;

    use super::*;
    use crate::types::{Entry, Payload, Vote, log_id};
    use AppendEntriesResponse::{Conflict, PartialSuccess, Success};

    type Responders = Mutex<Vec<Option<oneshot::Sender<AppendEntriesResponse>>>>;

    /// A follower whose responses the test sends.
    struct Scripted<'a> {
        responders: &'a Responders,
        bytes: usize,
    }

    impl Follower for Scripted<'_> {
        type Call = oneshot::Receiver<AppendEntriesResponse>;

        fn send(&self, _: &AppendEntriesRequest) -> (Self::Call, usize) {
            let (responder, call) = oneshot::channel();
            self.responders.lock().push(Some(responder));
            (call, self.bytes)
        }

        async fn receive(
            &self,
            _: &AppendEntriesRequest,
            call: &mut Self::Call,
        ) -> Outcome<AppendEntriesResponse> {
            call.await.map_err(|error| RPCError::Network(openraft::errors::NetworkError::new(&error)))
        }

        fn settle(
            &mut self,
            request: &AppendEntriesRequest,
            response: AppendEntriesResponse,
        ) -> Outcome<AppendResult> {
            Ok(response.result_of(request).unwrap())
        }
    }

    fn id(index: u64) -> LogId {
        log_id(1, NodeId::new(1).unwrap(), index)
    }

    /// Endless appends of one entry each, from entry 1 on.
    fn requests() -> BoxStream<'static, AppendEntriesRequest> {
        let append = |index| AppendEntriesRequest {
            vote: Vote::new_committed(1, NodeId::new(1).unwrap()),
            prev_log_id: Some(id(index - 1)),
            entries: vec![Entry { log_id: id(index), payload: Payload::Blank }],
            leader_commit: None,
        };
        stream::iter(1..).map(append).boxed()
    }

    /// Delivers the responses to the given entries, where `None` is a lost one. Returns the entries that the results acknowledge,
    /// and whether the window has ended.
    fn results(responses: &[(usize, Option<AppendEntriesResponse>)]) -> (Vec<Option<u64>>, bool) {
        let responders = Responders::default();
        let mut follower = Scripted { responders: &responders, bytes: 1 };
        let mut results = pipeline(&mut follower, requests()).boxed();
        assert!(results.next().now_or_never().is_none());
        for (entry, response) in responses {
            let responder = responders.lock()[entry - 1].take().unwrap();
            if let Some(response) = response {
                responder.send(*response).unwrap();
            }
        }
        let mut acknowledged = Vec::new();
        loop {
            match results.next().now_or_never() {
                Some(Some(Ok(Ok(last)))) => acknowledged.push(last.map(|id| id.index)),
                Some(Some(_)) => acknowledged.push(None),
                ended => return (acknowledged, ended.is_some()),
            }
        }
    }

    #[test]
    fn a_silent_follower_gets_a_bounded_number_of_appends_and_bytes() {
        for (bytes, expected) in [(1, APPENDS_MAX), (WINDOW_BYTES_MAX / 2, 2), (4 * WINDOW_BYTES_MAX, 1)] {
            let responders = Responders::default();
            let mut follower = Scripted { responders: &responders, bytes };
            assert!(pipeline(&mut follower, requests()).boxed().next().now_or_never().is_none());
            assert_eq!(responders.lock().len(), expected);
        }
    }

    #[test]
    fn a_response_counts_only_after_the_earlier_ones() {
        assert_eq!(results(&[(3, Some(Success)), (2, Some(Success))]), (vec![], false));
        let reversed = [(4, Some(Success)), (2, Some(Success)), (1, Some(Success))];
        assert_eq!(results(&reversed), (vec![Some(1), Some(2)], false));
    }

    #[test]
    fn a_fault_in_the_middle_ends_the_window() {
        let around = |middle| results(&[(1, Some(Success)), (2, middle), (3, Some(Success))]);
        assert_eq!(around(None), (vec![Some(1), None], true));
        assert_eq!(around(Some(PartialSuccess(Some(id(1))))), (vec![Some(1), Some(1)], true));
        assert_eq!(around(Some(Conflict)), (vec![Some(1)], true));
    }

    #[test]
    fn a_conflict_of_the_first_append_is_reported() {
        assert_eq!(results(&[(1, Some(Conflict))]), (vec![None], true));
    }
}
