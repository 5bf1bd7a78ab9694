//! The encoding of a proposal: a version byte, then postcard. It is encoded once, and the same
//! bytes go to the log, the followers and apply. The enclosing log record has the checksum.

use bytes::Bytes;

use crate::LogTime;
use crate::domain::{Fault, Level, Proposal};

/// The newest format that this build reads.
pub const FORMAT: u8 = 1;
/// The format of the first cluster level, and the oldest that this build reads. Only a proposal of a higher level may be
/// written in a newer one.
const FORMAT_FIRST: u8 = 1;

/// The reason why a proposal cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    /// There are no bytes.
    #[error("it is empty")]
    Empty,
    /// A newer version wrote it.
    #[error("proposal format {found} is newer than {FORMAT}, the newest this build reads")]
    NewerFormat {
        /// The format found.
        found: u8,
    },
    /// The bytes do not decode, or bytes are left over.
    #[error("it is not valid format {FORMAT} data")]
    Malformed,
}

impl Proposal {
    /// The bytes of this proposal.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        // Most proposals fit without growing.
        let mut bytes = Vec::with_capacity(512);
        bytes.push(FORMAT_FIRST);
        let bytes = postcard::to_io(self, bytes).expect("a proposal holds only plain data");
        Bytes::from(bytes)
    }

    /// The proposal of these bytes.
    ///
    /// # Errors
    /// [`ProposalError`] when the bytes are of a newer format or damaged.
    pub fn decode(bytes: &[u8]) -> Result<Self, ProposalError> {
        let (proposal, rest) =
            postcard::take_from_bytes(body_of(bytes)?).map_err(|_| ProposalError::Malformed)?;
        if rest.is_empty() { Ok(proposal) } else { Err(ProposalError::Malformed) }
    }

    /// Returns the level of an encoded proposal without decoding its command.
    ///
    /// # Errors
    /// [`ProposalError`] when the bytes are of a newer format or damaged.
    pub fn level_of(bytes: &[u8]) -> Result<Level, ProposalError> {
        let (level, _) = postcard::take_from_bytes(body_of(bytes)?).map_err(|_| ProposalError::Malformed)?;
        Ok(level)
    }

    /// Returns the time of an encoded proposal without decoding its command.
    #[must_use]
    pub fn time_of(bytes: &[u8]) -> Option<LogTime> {
        let (_, time): (Level, LogTime) = postcard::from_bytes(body_of(bytes).ok()?).ok()?;
        Some(time)
    }

    /// Decodes a proposal of at most the level `supported`. The command of a higher level may be unknown to this build.
    ///
    /// # Errors
    /// [`Fault::LevelTooHigh`], or [`Fault::Proposal`] as for [`Proposal::decode`].
    pub fn decode_up_to(bytes: &[u8], supported: Level) -> Result<Self, Fault> {
        Self::level_of(bytes)?.check(supported)?;
        Ok(Self::decode(bytes)?)
    }
}

/// Returns what follows the format byte, if this build reads that format.
fn body_of(bytes: &[u8]) -> Result<&[u8], ProposalError> {
    match bytes.split_first().ok_or(ProposalError::Empty)? {
        (&found, _) if found > FORMAT => Err(ProposalError::NewerFormat { found }),
        (&found, _) if found < FORMAT_FIRST => Err(ProposalError::Malformed),
        (_, body) => Ok(body),
    }
}
