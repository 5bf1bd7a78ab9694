//! Random batches, prefix rollbacks and messages.

use super::{Generator, KEYS, Profile, level_at};
use crate::domain::{Annotation, BatchValue, Command, Proposal, RollbackPrefix, WriteBatch};
use crate::{ConfigKey, LeaderId, Revision};

/// Like [`history`](super::history), with batches, prefix rollbacks and messages.
#[must_use]
pub fn history_with_batches(seed: u64, len: usize) -> Vec<(LeaderId, Proposal)> {
    let mut generator = Generator { has_batches: true, ..Generator::new(Profile::of_seed(seed), seed) };
    (0..len).map(|at| generator.entry(at, level_at(seed, at, len))).collect()
}

impl Generator {
    pub(super) fn command_with_batches(&mut self) -> Command {
        let command = if self.random.percent(30) { self.prefix_write() } else { self.command() };
        let has_message = command.written_namespace().is_some() && self.random.percent(60);
        let message = if has_message { format!("at {}", self.model.revision) } else { String::new() };
        command.annotated(Annotation { message, validated_at: None })
    }

    pub(super) fn prefix_write(&mut self) -> Command {
        let (namespace, _, _, guard) = self.write();
        let prefix = ["", "app", "app/", "ä"][self.random.index(4)].to_owned();
        let unchanged_since = self.random.percent(30).then(|| self.recent_revision());
        if self.random.percent(40) {
            let to = self.recent_revision();
            return Command::RollbackPrefix(RollbackPrefix { namespace, prefix, to, unchanged_since, guard });
        }
        let changes = (0..self.random.below(4)).map(|_| {
            let key = self.name(&KEYS, ConfigKey::new);
            let current = self.model.config_at(&namespace, &key, self.model.revision);
            let current =
                current.filter(|_| self.random.percent(40)).map(|item| (item.value, item.content_type));
            let (value, content_type) = current.unwrap_or_else(|| self.value());
            let managed_by = self.manager();
            (key, self.random.percent(80).then_some(BatchValue { value, content_type, managed_by }))
        });
        let changes = changes.collect();
        let prune = self.random.percent(30);
        Command::WriteBatch(WriteBatch { namespace, changes, prefix, prune, unchanged_since, guard })
    }

    pub(super) fn recent_revision(&mut self) -> Revision {
        Revision::new((self.model.revision.as_u64() + 1).saturating_sub(self.random.below(12)))
    }
}
