//! The releases that can be peers of this one.
//!
//! All releases speak the same protocol version, so the name of the software decides. A leader raises its cluster to the floor
//! without asking its members, and a member that lacks that level would exit.

/// The software version that a node reports in handshakes, in both directions.
pub const SOFTWARE: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));

/// The major and minor version of the first release that supports the floor.
const OLDEST_PEER: (u32, u32) = (0, 4);

/// A peer whose release cannot run beside this one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "runs version {}.{}, and the oldest that can run beside this node is {}.{}; to upgrade it, take a backup, stop all \
     members, and start them all with the new binary",
    .0.0, .0.1, OLDEST_PEER.0, OLDEST_PEER.1
)]
pub struct PeerTooOld((u32, u32));

/// Checks the software that a peer has named in its handshake.
pub(crate) fn check_peer(software: &str) -> Result<(), PeerTooOld> {
    let mut numbers = software.trim_start_matches("holdfast/").split('.').map(|number| number.parse().ok());
    match numbers.next().flatten().zip(numbers.next().flatten()) {
        Some(version) if version < OLDEST_PEER => Err(PeerTooOld(version)),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{SOFTWARE, check_peer};

    #[test]
    fn only_releases_from_the_floor_on_are_peers() {
        for software in ["holdfast/0.1.0", "holdfast/0.2.0", "holdfast/0.3.0"] {
            assert!(check_peer(software).is_err(), "{software}");
        }
        for software in ["holdfast/0.4.0", "holdfast/0.10.0", "holdfast/1.0.0-rc.1", SOFTWARE] {
            assert_eq!(check_peer(software), Ok(()), "{software}");
        }
    }
}
