//! Measures how an update of one node's record reaches all others, for each dissemination strategy.

use holdfast_types::Term;

use crate::rumor_mongering::ceil_log2;
use crate::simulation::network::{Happening, Network, node};
use crate::{Body, ROUND_MS, Settings, Statement, SyncMode};

/// Maximum number of rounds for which an update is followed. Nodes not reached by then count as
/// missed.
const ROUNDS_MAX: usize = 60;

/// The parameters of a simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpreadCase {
    /// Number of nodes. All know each other.
    pub nodes: usize,
    /// The dissemination strategy.
    pub mode: Mode,
    /// The percentage of lost datagrams.
    pub loss_percent: u64,
    /// Number of consecutive updates, each by a random node.
    pub changes: usize,
    /// The seed of all randomness.
    pub seed: u64,
}

/// A dissemination strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Anti-entropy alone: each node compares with another one in each round.
    AntiEntropy(SyncMode),
    /// Rumors alone.
    Rumors {
        /// Number of nodes to which a rumor is sent each round.
        fanout: usize,
    },
    /// Rumors, and anti-entropy once a second, as nodes do it.
    Both {
        /// Number of nodes to which a rumor is sent each round.
        fanout: usize,
    },
}

impl Mode {
    fn settings(self) -> Settings {
        // Without heartbeats, only the measured updates are sent.
        let quiet = Settings { heartbeat_rounds: None, ..Settings::default() };
        match self {
            Self::AntiEntropy(sync) => Settings { fanout: 0, sync: Some(sync), sync_rounds: 1, ..quiet },
            Self::Rumors { fanout } => Settings { fanout, sync: None, ..quiet },
            Self::Both { fanout } => Settings { fanout, ..quiet },
        }
    }
}

/// The measured spread of several updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spread {
    /// Number of nodes.
    pub nodes: usize,
    /// Each change.
    pub changes: Vec<Change>,
}

/// The measured spread of one update.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Change {
    /// Number of nodes that had it after each round.
    pub reached: Vec<usize>,
    /// Number of copies sent.
    pub copies: usize,
}

impl Spread {
    /// Returns the median and the worst number of rounds in which an update reached all nodes;
    /// `None` if it never did.
    #[must_use]
    pub fn rounds(&self) -> (Option<usize>, Option<usize>) {
        let rounds_of = |change: &Change| change.reached.iter().position(|reached| *reached == self.nodes);
        let mut rounds: Vec<usize> =
            self.changes.iter().map(|change| rounds_of(change).map_or(usize::MAX, |at| at + 1)).collect();
        rounds.sort_unstable();
        let known = |rounds: Option<&usize>| rounds.copied().filter(|rounds| *rounds != usize::MAX);
        (known(rounds.get(rounds.len() / 2)), known(rounds.last()))
    }

    /// Returns the fraction of the nodes that the updates finally reached.
    #[must_use]
    pub fn reach(&self) -> f64 {
        self.reach_after(ROUNDS_MAX)
    }

    /// Returns the fraction of the nodes that the updates had reached after `rounds` rounds.
    #[must_use]
    pub fn reach_after(&self, rounds: usize) -> f64 {
        let reached = |change: &Change| {
            let last = rounds.min(change.reached.len());
            // Before the first round only the node itself knows.
            last.checked_sub(1).map_or(1, |at| change.reached[at])
        };
        let reached: usize = self.changes.iter().map(reached).sum();
        reached as f64 / (self.nodes * self.changes.len()) as f64
    }

    /// Returns the copies sent per update and node.
    #[must_use]
    pub fn copies_per_node(&self) -> f64 {
        let copies: usize = self.changes.iter().map(|change| change.copies).sum();
        copies as f64 / (self.nodes * self.changes.len()) as f64
    }
}

/// Returns the minimum number of rounds in which an update reaches `nodes` nodes at a fanout of 1.
#[must_use]
pub const fn rounds_at_best(nodes: usize) -> usize {
    ceil_log2(nodes)
}

/// Lets changes spread, one after the other.
#[must_use]
pub fn spread(case: &SpreadCase) -> Spread {
    let SpreadCase { nodes, mode, loss_percent, changes, seed } = *case;
    let mut network = Network::acquainted(nodes, mode.settings(), loss_percent, seed);
    // Rounds have begun everywhere.
    network.run(ROUND_MS, &mut |_| {});
    let changes = (1..=changes as u64).map(|term| follow(&mut network, Term(term), mode)).collect();
    Spread { nodes, changes }
}

/// Moves a random node to `term`, and follows that update until no node sends it any more.
fn follow(network: &mut Network, term: Term, mode: Mode) -> Change {
    let origin = network.any_host();
    let is_it = |statement: &&Statement| statement.node == node(origin) && statement.record.term == term;
    let copies_in = |happening: &Happening<'_>| match happening {
        Happening::Sent { message, .. } => told(&message.body).filter(is_it).count(),
        Happening::Arrived { .. } | Happening::Judged { .. } => 0,
    };
    let knows = |network: &Network, host: usize| {
        network.gossip(host).record(node(origin)).is_some_and(|record| record.term == term)
    };
    let mut change = Change::default();
    let mut copies = 0;
    network.enter_term(origin, term, &mut |happening| copies += copies_in(happening));
    for _ in 0..ROUNDS_MAX {
        network.run(ROUND_MS, &mut |happening| copies += copies_in(happening));
        let reached = network.hosts().filter(|host| knows(network, *host)).count();
        change.reached.push(reached);
        change.copies += copies;
        // Anti-entropy has silent rounds at the start, whereas rumors have ended after one silent
        // round.
        let is_over = reached == network.hosts().len() || matches!(mode, Mode::Rumors { .. });
        if copies == 0 && is_over {
            break;
        }
        copies = 0;
    }
    change
}

/// The statements that a message carries.
fn told(body: &Body) -> impl Iterator<Item = &Statement> {
    let (many, one) = match body {
        Body::Delta { statements, .. } | Body::Rumors(statements) => (statements.as_slice(), None),
        Body::Answer { statement, .. } => (&[] as &[_], Some(statement)),
        Body::Push(_) | Body::Pull(_) | Body::PushPull(_) | Body::Probe { .. } => (&[] as &[_], None),
    };
    many.iter().chain(one).map(AsRef::as_ref)
}
