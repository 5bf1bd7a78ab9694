//! Lets every subject choose its session ids without regard to the others.
//!
//! A session has the id that its client chose, unless another subject uses that. It is then stored as `by:DIGEST:ID`, which responses
//! show, and which its owner can still call by the chosen id. So every id in the state names one session, whoever reads it.

use holdfast_core::SessionId;
use holdfast_core::access::Subject;
use holdfast_core::domain::Level;
use holdfast_core::limits::ID_BYTES_MAX;
use sha2::{Digest, Sha256};

use crate::service::{Caller, Service};

/// Every member must find such a session, or a keepalive through an older one would fail.
const LEVEL_OF_SUBSTITUTES: Level = Level(7);
const MARKER: &str = "by:";

/// Returns the id that stands for a subject's chosen one.
fn substitute(subject: &Subject, chosen: &SessionId) -> SessionId {
    let digest = Sha256::digest(format!("{subject}\n{chosen}"));
    let mut id = format!("{MARKER}{}:{chosen}", hex::encode(&digest[..8]));
    id.truncate(ID_BYTES_MAX);
    SessionId::new(id).expect("it has only the characters of an id")
}

/// Returns whether a session's id starts with a text, or the chosen one that it stands for.
pub(super) fn has_prefix(id: &SessionId, prefix: &str) -> bool {
    let chosen = id.as_str().strip_prefix(MARKER).and_then(|rest| rest.split_once(':'));
    id.as_str().starts_with(prefix) || chosen.is_some_and(|(_, chosen)| chosen.starts_with(prefix))
}

/// What a node's state says about a chosen id.
enum Lookup {
    Found(SessionId),
    /// The caller has no session by that id. Another subject's may be in the way.
    Absent {
        substitute: SessionId,
        is_taken: bool,
    },
}

impl Service {
    /// Returns the id of the session that a caller means by an id.
    pub async fn session_id(&self, caller: &Caller, chosen: SessionId) -> SessionId {
        if let Lookup::Found(id) = self.look_up_session(caller, &chosen) {
            return id;
        }
        // Without a leader, the request itself reports that, or is content with this node's state.
        Box::pin(self.auth.try_catch_up()).await;
        match self.look_up_session(caller, &chosen) {
            Lookup::Found(id) => id,
            // The request is about another's session, which the policy decides.
            Lookup::Absent { is_taken: true, .. } => chosen,
            // Ending an unknown session takes its id.
            Lookup::Absent { .. } => self.new_session_id(caller, &chosen),
        }
    }

    /// Returns the id for a session that the caller creates, or already has, as far as this node knows.
    pub fn new_session_id(&self, caller: &Caller, chosen: &SessionId) -> SessionId {
        match self.look_up_session(caller, chosen) {
            Lookup::Found(id) => id,
            // Nobody can take the substitute of another subject.
            Lookup::Absent { substitute, is_taken } if is_taken || chosen.as_str().starts_with(MARKER) => {
                substitute
            }
            Lookup::Absent { .. } => chosen.clone(),
        }
    }

    /// Returns whether an administrator's creation of a session would take over that of another subject.
    pub(super) fn is_others_session(&self, caller: &Caller, id: &SessionId) -> bool {
        let requester = caller.requester();
        let is_foreign = |owner: Subject| Some(&owner) != requester.subject();
        requester.is_enforced
            && self.policy().is_admin(requester)
            && self.raft.read(|view| view.session_owner(id)).is_ok_and(|owner| owner.is_some_and(is_foreign))
    }

    fn look_up_session(&self, caller: &Caller, chosen: &SessionId) -> Lookup {
        let requester = caller.requester();
        let may_differ = || !chosen.is_reserved() && LEVEL_OF_SUBSTITUTES <= self.raft.cluster_level();
        let Some(subject) = requester.subject().filter(|_| may_differ()) else {
            return Lookup::Found(chosen.clone());
        };
        let look_up = self.raft.read(|view| {
            if view.session_owner(chosen)?.as_ref() == Some(subject) {
                return Ok(Lookup::Found(chosen.clone()));
            }
            let substitute = substitute(subject, chosen);
            Ok(if view.session(&substitute)?.is_some() {
                Lookup::Found(substitute)
            } else if requester.is_enforced && !self.policy().is_admin(requester) {
                Lookup::Absent { substitute, is_taken: view.session(chosen)?.is_some() }
            } else {
                // In permissive mode, a client that has just got its credential goes on with the session that it has. An
                // administrator can name every session, so a substitute would hide one from it.
                Lookup::Found(chosen.clone())
            })
        });
        // A failed read stops the node.
        look_up.unwrap_or_else(|_| Lookup::Found(chosen.clone()))
    }
}
