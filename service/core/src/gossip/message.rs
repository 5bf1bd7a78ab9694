//! What nodes say to each other.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::NodeId;
use crate::gossip::{Stamp, Statement};

/// A message with its sender and its recipient.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Who sent it.
    pub from: NodeId,
    /// Whom it is for; none if it goes to an address of which the sender does not know whose it is. Such a message may have
    /// been passed on by anybody: where it comes from says nothing about where its sender is, or whether that lives. To
    /// the answer of a seed, which comes from where it was asked, the shell adds the recipient.
    pub to: Option<NodeId>,
    /// What it says.
    pub body: Body,
}

/// What a message says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// Anti-entropy, push: "I have these; ask me for what you lack." After a rumor, the same of that one.
    Push(Digest),
    /// Anti-entropy, pull: "I have these; send me what I lack."
    Pull(Digest),
    /// Anti-entropy, both at once.
    PushPull(Digest),
    /// What the other side lacks, and which versions the sender has of what it wants in return.
    Delta {
        /// Statements that are newer than the other side's.
        statements: Vec<Arc<Statement>>,
        /// What the sender has of those in which the other side is ahead.
        wanted: Digest,
    },
    /// Rumor mongering: statements that are news to the sender too.
    Rumors(Vec<Arc<Statement>>),
    /// "Does this node live?" Whoever is asked and is another one asks that node itself.
    Probe {
        /// Whose life is in doubt.
        subject: NodeId,
        /// Who doubts it.
        asker: NodeId,
    },
    /// The sign of life that a probe asked for.
    Answer {
        /// Who doubted.
        asker: NodeId,
        /// The newest that the node in doubt says of itself.
        statement: Arc<Statement>,
    },
}

/// The kinds of messages, for the wire and for counting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// [`Body::Push`].
    Push = 1,
    /// [`Body::Pull`].
    Pull = 2,
    /// [`Body::PushPull`].
    PushPull = 3,
    /// [`Body::Delta`].
    Delta = 4,
    /// [`Body::Rumors`].
    Rumors = 5,
    /// [`Body::Probe`].
    Probe = 6,
    /// [`Body::Answer`].
    Answer = 7,
}

impl Kind {
    /// All of them, in the order of their numbers on the wire.
    pub const ALL: [Self; 7] =
        [Self::Push, Self::Pull, Self::PushPull, Self::Delta, Self::Rumors, Self::Probe, Self::Answer];

    /// Its name, for labels.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Push => "push",
            Self::Pull => "pull",
            Self::PushPull => "push-pull",
            Self::Delta => "delta",
            Self::Rumors => "rumors",
            Self::Probe => "probe",
            Self::Answer => "answer",
        }
    }
}

impl Body {
    /// What it says that its sender has.
    pub(super) const fn digest(&self) -> Option<&Digest> {
        match self {
            Self::Push(digest) | Self::Pull(digest) | Self::PushPull(digest) => Some(digest),
            Self::Delta { statements: _, wanted } => Some(wanted),
            Self::Rumors(_) | Self::Probe { .. } | Self::Answer { .. } => None,
        }
    }

    /// Which kind it is.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Push(_) => Kind::Push,
            Self::Pull(_) => Kind::Pull,
            Self::PushPull(_) => Kind::PushPull,
            Self::Delta { .. } => Kind::Delta,
            Self::Rumors(_) => Kind::Rumors,
            Self::Probe { .. } => Kind::Probe,
            Self::Answer { .. } => Kind::Answer,
        }
    }
}

/// Which version of each record a node has, in the order of the nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Digest(Vec<(NodeId, Stamp)>);

impl Digest {
    /// A digest of these; none unless each node comes after the one before it.
    #[must_use]
    pub fn new(known: Vec<(NodeId, Stamp)>) -> Option<Self> {
        let ascends = known.windows(2).all(|pair| pair[0].0 < pair[1].0);
        ascends.then_some(Self(known))
    }

    /// Each node with the version that is known of it.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (NodeId, Stamp)> + '_ {
        self.0.iter().copied()
    }

    /// The version that is known of a node.
    pub(super) fn get(&self, node: NodeId) -> Option<Stamp> {
        let place = self.0.binary_search_by_key(&node, |(known, _)| *known).ok()?;
        self.0.get(place).map(|(_, stamp)| *stamp)
    }

    /// Whether it names nobody.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Where a message goes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// Where the node was last heard from.
    Socket(SocketAddr),
    /// `host:port`, of a node that was never heard, or of a seed: its name is to be resolved.
    Name(String),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(address) => address.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}
