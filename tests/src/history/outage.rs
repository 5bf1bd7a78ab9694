//! Measures the longest write outage, as seen by clients that write continuously.

use std::ops::Range;
use std::time::Duration;

use crate::history::{Call, ClientId, History, Outcome};

/// Returns the longest time for which any of the write-only clients `writers` had no write acknowledged, or `None` if
/// none of them wrote. An outage that did not end counts until the client's last write failed or timed out.
pub fn longest_outage(history: &History, writers: &Range<u32>) -> Option<Duration> {
    writers.clone().filter_map(|writer| longest_of(history, ClientId(writer))).max()
}

fn longest_of(history: &History, client: ClientId) -> Option<Duration> {
    let own = history.operations.iter().filter(|op| op.client == client);
    let mut writes: Vec<_> = own.clone().filter(|op| matches!(op.call, Call::Write { .. })).collect();
    writes.sort_by_key(|op| op.invoked_ns);
    let first = writes.first()?;
    let last = writes.last()?;
    let acknowledged = writes.iter().filter_map(|op| match op.outcome {
        Outcome::Ok { at_ns, .. } => Some(at_ns),
        Outcome::Refused { .. } | Outcome::Unknown => None,
    });
    // A write that timed out has no time of completion, but the client's next call starts then.
    let next_ns = own.map(|op| op.invoked_ns).filter(|at_ns| last.invoked_ns < *at_ns).min();
    let end_ns = last.completed_ns().or(next_ns).unwrap_or(last.invoked_ns);
    let mut from_ns = first.invoked_ns;
    let lengths = acknowledged.chain([end_ns]).map(|until_ns| {
        let length = until_ns.saturating_sub(from_ns);
        from_ns = until_ns;
        length
    });
    lengths.max().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::longest_outage;
    use crate::history::{
        Call, CallRejection, CallResult, ClientId, Condition, History, Key, Operation, Outcome, ValueId,
    };
    use std::time::Duration;

    fn write(client: u32, invoked_ns: u64, outcome: Outcome) -> Operation {
        let key = Key::new("k");
        let value = ValueId(invoked_ns);
        let call = Call::Write { key, value, condition: Condition::Always, guard: None };
        Operation { client: ClientId(client), invoked_ns, call, outcome }
    }

    fn done(at_ns: u64) -> Outcome {
        Outcome::Ok { at_ns, answer: CallResult::Written { mod_revision: at_ns } }
    }

    fn refused(at_ns: u64) -> Outcome {
        Outcome::Refused { at_ns, refusal: CallRejection::NotServed { problem: "no-leader".to_owned() } }
    }

    fn longest_ns(operations: Vec<Operation>) -> Option<u128> {
        longest_outage(&History { operations }, &(1..3)).as_ref().map(Duration::as_nanos)
    }

    #[test]
    fn an_outage_lasts_from_one_acknowledgement_to_the_next() {
        let operations = vec![
            write(1, 0, done(10)),
            write(1, 20, refused(30)),
            write(1, 40, Outcome::Unknown),
            write(1, 100, done(110)),
            write(2, 0, done(60)),
            // Client 0 is not a writer, so it does not count.
            write(0, 0, done(500)),
        ];
        assert_eq!(longest_ns(operations), Some(100));
    }

    #[test]
    fn an_outage_that_did_not_end_counts() {
        assert_eq!(longest_ns(vec![write(2, 5, done(10)), write(2, 20, refused(90))]), Some(80));
        assert_eq!(longest_ns(vec![write(2, 5, refused(90))]), Some(85));
        assert_eq!(longest_ns(Vec::new()), None);
    }

    #[test]
    fn a_last_write_that_times_out_counts_until_the_next_call() {
        let read = Operation { call: Call::Read { key: Key::new("k") }, ..write(1, 500, Outcome::Unknown) };
        assert_eq!(longest_ns(vec![write(1, 0, done(10)), write(1, 20, Outcome::Unknown), read]), Some(490));
    }
}
