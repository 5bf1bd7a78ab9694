//! Derives the progress of a change of the key from the members' reports. It is pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use holdfast_core::domain::KeyFingerprint;
use holdfast_core::{Member, NodeId};
use holdfast_storage::encryption::join_keys;

use super::KeyReport;

/// The encryption of all members.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EncryptionStatus {
    /// The key that the members use, or are about to.
    pub wanted: Option<KeyFingerprint>,
    pub members: Vec<MemberEncryption>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberEncryption {
    pub node: NodeId,
    pub name: String,
    pub state: MemberKeyState,
    /// The default if it did not respond.
    pub report: KeyReport,
}

/// The progress of a member's conversion to the wanted key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberKeyState {
    Unreachable,
    /// Its file lacks a key that its data needs.
    KeyMissing,
    NoKey,
    /// The first key of its file is another one.
    KeyDiffers,
    NoSpace,
    /// It waits for the entry that sets the key.
    Ready,
    Converting,
    Encrypted,
}

impl MemberKeyState {
    pub(super) const fn blocks_change(self) -> bool {
        !matches!(self, Self::Ready | Self::Converting | Self::Encrypted)
    }

    fn of(report: Option<&KeyReport>, wanted: Option<KeyFingerprint>) -> Self {
        match report {
            None => Self::Unreachable,
            Some(report) if !report.missing().is_empty() => Self::KeyMissing,
            Some(report) if report.offered.is_empty() => Self::NoKey,
            Some(report) if report.offered.first().copied() != wanted => Self::KeyDiffers,
            Some(report) if report.key != wanted && report.lacking_bytes > 0 => Self::NoSpace,
            Some(report) if report.key != wanted => Self::Ready,
            Some(report) if report.is_converting() => Self::Converting,
            Some(_) => Self::Encrypted,
        }
    }
}

impl fmt::Display for MemberEncryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, state, report, .. } = self;
        match state {
            MemberKeyState::Unreachable => write!(f, "{name} does not respond"),
            MemberKeyState::KeyMissing if report.offered.is_empty() => write!(
                f,
                "{name} cannot restart, because its key file is missing or invalid (see its log), and its data needs {}",
                join_keys(&report.missing())
            ),
            MemberKeyState::KeyMissing => write!(
                f,
                "{name} cannot restart, because its key file lacks {}, which its data needs",
                join_keys(&report.missing())
            ),
            MemberKeyState::NoKey => {
                write!(f, "{name} has no key file, or runs a version without encryption")
            }
            MemberKeyState::KeyDiffers => {
                write!(f, "the first key of {name}, {}, is not that of the other members", report.offered[0])
            }
            MemberKeyState::NoSpace => {
                write!(
                    f,
                    "{name} needs {} MiB more of free disk space",
                    report.lacking_bytes.div_ceil(1 << 20)
                )
            }
            MemberKeyState::Ready if report.key.is_none() && !report.activity.is_empty() => {
                write!(f, "{name} waits for {}", report.activity)
            }
            MemberKeyState::Ready => {
                write!(f, "{name} is ready, and waits for the other members and the leader")
            }
            MemberKeyState::Converting if report.activity.is_empty() => {
                write!(f, "{name} is converting its files")
            }
            MemberKeyState::Converting => write!(f, "{name} is converting its files: {}", report.activity),
            MemberKeyState::Encrypted => write!(f, "{name} has converted its files"),
        }
    }
}

impl EncryptionStatus {
    /// The wanted key is the most common first key. In a tie, it is not the `current` one.
    pub(super) fn of(
        current: Option<KeyFingerprint>,
        members: &BTreeMap<NodeId, Member>,
        reports: &BTreeMap<NodeId, KeyReport>,
    ) -> Self {
        let first_keys = || reports.values().filter_map(|report| report.offered.first().copied());
        let rank =
            |key: &KeyFingerprint| (first_keys().filter(|other| other == key).count(), Some(*key) != current);
        Self::for_key(first_keys().max_by_key(rank).or(current), members, reports)
    }

    pub(super) fn for_key(
        wanted: Option<KeyFingerprint>,
        members: &BTreeMap<NodeId, Member>,
        reports: &BTreeMap<NodeId, KeyReport>,
    ) -> Self {
        let member = |(node, member): (&NodeId, &Member)| MemberEncryption {
            node: *node,
            name: member.name.clone(),
            state: MemberKeyState::of(reports.get(node), wanted),
            report: reports.get(node).cloned().unwrap_or_default(),
        };
        Self { wanted, members: members.iter().map(member).collect() }
    }

    /// Returns the keys that members may need in order to start. One that does not respond may need any key of the others' files.
    pub fn keys_in_use(&self) -> BTreeSet<KeyFingerprint> {
        let reports = || self.members.iter().map(|member| &member.report);
        let is_unknown = self.members.iter().any(|member| member.state == MemberKeyState::Unreachable)
            && reports().any(|report| report.key.is_some());
        let offered = reports().flat_map(|report| &report.offered).filter(|_| is_unknown);
        reports().flat_map(|report| &report.needed).chain(offered).copied().collect()
    }

    /// Returns whether no member has plaintext or needs another key than the wanted one.
    pub fn is_complete(&self) -> bool {
        !self.members.is_empty()
            && self.members.iter().all(|member| member.state == MemberKeyState::Encrypted)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_core::NodeId;
    use holdfast_core::domain::KeyFingerprint;

    use super::{EncryptionStatus, KeyReport, MemberKeyState};

    const OLD: KeyFingerprint = KeyFingerprint([1; 8]);
    const NEW: KeyFingerprint = KeyFingerprint([2; 8]);

    #[test]
    fn one_stale_file_does_not_decide_the_wanted_key() {
        let wanted = |current, first_keys: &[KeyFingerprint]| {
            let report = |key: &KeyFingerprint| KeyReport { offered: vec![*key], ..KeyReport::default() };
            let reports = (1..).flat_map(NodeId::new).zip(first_keys.iter().map(report)).collect();
            EncryptionStatus::of(Some(current), &BTreeMap::new(), &reports).wanted
        };
        assert_eq!(wanted(NEW, &[NEW, NEW, OLD]), Some(NEW));
        assert_eq!(wanted(OLD, &[NEW, NEW, OLD]), Some(NEW));
        assert_eq!(wanted(OLD, &[NEW, OLD]), Some(NEW));
    }

    #[test]
    fn a_member_is_done_only_when_it_needs_nothing_but_the_wanted_key() {
        let done = KeyReport {
            key: Some(NEW),
            offered: vec![NEW, OLD],
            needed: vec![NEW],
            is_encrypted: true,
            ..KeyReport::default()
        };
        let before = KeyReport { key: Some(OLD), needed: vec![OLD], ..done.clone() };
        for (report, state) in [
            (KeyReport::default(), MemberKeyState::NoKey),
            (KeyReport { offered: vec![NEW], ..before.clone() }, MemberKeyState::KeyMissing),
            (KeyReport { offered: Vec::new(), ..before.clone() }, MemberKeyState::KeyMissing),
            (KeyReport { offered: vec![OLD, NEW], ..before.clone() }, MemberKeyState::KeyDiffers),
            (KeyReport { lacking_bytes: 1, ..before.clone() }, MemberKeyState::NoSpace),
            (before, MemberKeyState::Ready),
            (KeyReport { needed: vec![OLD, NEW], ..done.clone() }, MemberKeyState::Converting),
            (KeyReport { is_encrypted: false, ..done.clone() }, MemberKeyState::Converting),
            (done, MemberKeyState::Encrypted),
        ] {
            assert_eq!(MemberKeyState::of(Some(&report), Some(NEW)), state, "{report:?}");
        }
        assert_eq!(MemberKeyState::of(None, Some(NEW)), MemberKeyState::Unreachable);
    }
}
