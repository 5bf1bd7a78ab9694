//! The model of a restore: a new history without sessions or claims.

use std::collections::BTreeSet;

use crate::domain::{EndReason, FLOOR, Lineage};

use super::Model;
use super::sessions::SessionEnd;

impl Model {
    /// Makes the store the beginning of another history.
    pub fn restore(&mut self, lineage: &Lineage) {
        let Lineage { cluster_id, history_id, revision, member, .. } = lineage;
        self.identity = Some((cluster_id.clone(), *history_id));
        self.level = self.level.max(FLOOR);
        self.lost = self.revision.next()..*revision;
        self.revision = *revision;
        let mut told_to_nobody = Vec::new();
        let sessions: Vec<_> = self.sessions.iter().map(|session| session.id.clone()).collect();
        for id in sessions {
            let how = SessionEnd::of(EndReason::Expired);
            self.end_live_session(&id, how, *revision, &mut told_to_nobody);
        }
        self.note_idle_locks();
        self.compacted = *revision;
        self.log.clear();
        self.single_events = 0;
        self.log_dropped = *revision;
        self.note_membership(&BTreeSet::from([*member]));
    }
}
