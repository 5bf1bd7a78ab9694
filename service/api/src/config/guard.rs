//! Write guards, sent in the [`Holdfast-Guard`](crate::header::GUARD) header.

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use std::{fmt, str::FromStr};

use crate::{claims::ContestKind, config::decimal};

/// The characters of a name that the header has percent-encoded, besides those that are not ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b';');

/// A fencing condition on a write. The write is applied only if the named lock is held, or the named election
/// is led, with exactly this fencing token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteGuard {
    /// Whether `name` refers to a lock or an election. A lock and an election with the same name are
    /// unrelated.
    pub kind: ContestKind,
    /// Name of the lock or election, in the namespace of the write.
    pub name: String,
    /// Fencing token of the grant.
    pub token: u64,
}

impl WriteGuard {
    /// Creates a guard that requires the lock to be held with this fencing token.
    #[must_use]
    pub fn lock(name: impl Into<String>, token: u64) -> Self {
        Self { kind: ContestKind::Lock, name: name.into(), token }
    }

    /// Creates a guard that requires the election's leader to have this fencing token.
    #[must_use]
    pub fn election(name: impl Into<String>, token: u64) -> Self {
        Self { kind: ContestKind::Election, name: name.into(), token }
    }
}

impl fmt::Display for WriteGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}; token={}", self.kind, utf8_percent_encode(&self.name, ENCODED), self.token)
    }
}

/// Error returned when a string is not a valid [`WriteGuard`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid guard {0:?}: expected `lock=<name>; token=<number>` or `election=<name>; token=<number>`")]
pub struct InvalidWriteGuard(pub String);

impl FromStr for WriteGuard {
    type Err = InvalidWriteGuard;

    /// Parses a guard, allowing whitespace around both parts. The server validates the name.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (contest, token) = text.split_once(';')?;
            let (kind, name) = contest.trim().split_once('=')?;
            let kind = ContestKind::ALL.into_iter().find(|known| known.as_str() == kind)?;
            let token = decimal(token.trim().strip_prefix("token=")?)?;
            let name = percent_decode_str(name).decode_utf8().ok()?.into_owned();
            (!name.is_empty()).then_some(Self { kind, name, token })
        };
        parse().ok_or_else(|| InvalidWriteGuard(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guard_round_trips_and_malformed_ones_are_rejected() {
        let guard = WriteGuard::lock("jobs/a", 812);
        assert_eq!(guard.to_string(), "lock=jobs/a; token=812");
        assert_eq!(guard.to_string().parse(), Ok(guard.clone()));
        assert_eq!("lock=jobs/a;token=812".parse(), Ok(guard));
        let election = WriteGuard::election("jobs/a", 812);
        assert_eq!(election.to_string(), "election=jobs/a; token=812");
        assert_eq!(election.to_string().parse(), Ok(election));
        for bad in [
            "",
            "lock=a",
            "token=1; lock=a",
            "lock=; token=1",
            "lock=a; token=",
            "lock=a; token=-1",
            "election=; token=1",
            "leader=a; token=1",
        ] {
            assert_eq!(bad.parse::<WriteGuard>(), Err(InvalidWriteGuard(bad.to_owned())));
        }
    }
}
