//! The messages of the gossip protocol.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_types::NodeId;

use crate::{Stamp, Statement};

/// A message with its sender and its recipient.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The sender.
    pub from: NodeId,
    /// The recipient; `None` if the sender does not know which node has the address. Anyone could
    /// have relayed such a message, so its source address proves neither the sender's location nor
    /// that it is alive. The driver fills in the recipient for a seed's response that comes from
    /// the queried address.
    pub to: Option<NodeId>,
    /// The content.
    pub body: Body,
}

/// The content of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// Anti-entropy, push: the sender's versions, so that the recipient can request those it lacks.
    /// Also used to confirm that a rumor arrived.
    Push(Digest),
    /// Anti-entropy, pull: the sender's versions, so that the recipient can send newer ones.
    Pull(Digest),
    /// Anti-entropy, both at once.
    PushPull(Digest),
    /// The statements that the recipient lacks, and a request for those that the sender lacks.
    Delta {
        /// Statements that are newer than the other side's.
        statements: Vec<Arc<Statement>>,
        /// The sender's versions of the records for which the recipient has newer ones.
        wanted: Digest,
    },
    /// Rumor mongering: statements that the sender recently learned.
    Rumors(Vec<Arc<Statement>>),
    /// A liveness probe. A recipient other than the subject forwards it to the subject.
    Probe {
        /// The suspected node.
        subject: NodeId,
        /// The node that suspects it.
        asker: NodeId,
    },
    /// The response to a probe.
    Answer {
        /// The node that sent the probe.
        asker: NodeId,
        /// The newest statement of the suspected node.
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
    /// Returns the sender's digest, if the message has one.
    pub(super) const fn digest(&self) -> Option<&Digest> {
        match self {
            Self::Push(digest) | Self::Pull(digest) | Self::PushPull(digest) => Some(digest),
            Self::Delta { statements: _, wanted } => Some(wanted),
            Self::Rumors(_) | Self::Probe { .. } | Self::Answer { .. } => None,
        }
    }

    /// Returns the kind of the message.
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

/// The version of each record that a node has, sorted by node id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Digest(Vec<(NodeId, Stamp)>);

impl Digest {
    /// Creates a digest. Returns `None` unless the node ids are strictly increasing.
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

    /// Returns whether the digest has no nodes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The destination of a message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// The source address of the node's last datagram.
    Socket(SocketAddr),
    /// The `host:port` of a seed, or of a node that never sent a datagram here. It must be
    /// resolved.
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
