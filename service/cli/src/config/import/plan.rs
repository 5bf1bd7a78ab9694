//! Compares an input with the existing keys.

use std::collections::BTreeMap;

use clap::ValueEnum;
use holdfast_api::config::ConfigItem;

use holdfast_formats::Input;

/// The handling of keys that belonged to a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(in crate::config) enum EphemeralPolicy {
    /// Do not import them
    Skip,
    /// Import them as permanent keys
    Permanent,
}

/// One write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::config) enum ImportStep {
    Create(ConfigItem),
    /// The new item, and the `mod_revision` of the existing one.
    Update(ConfigItem, u64),
    Delete {
        key: String,
        revision: u64,
    },
}

impl ImportStep {
    pub(in crate::config) fn key(&self) -> &str {
        match self {
            Self::Create(item) | Self::Update(item, _) => &item.key,
            Self::Delete { key, .. } => key,
        }
    }

    /// Returns the item to write.
    pub(in crate::config) const fn item(&self) -> Option<&ConfigItem> {
        match self {
            Self::Create(item) | Self::Update(item, _) => Some(item),
            Self::Delete { .. } => None,
        }
    }

    /// Returns the `mod_revision` that the key must have, which is 0 if it must not exist.
    pub(in crate::config) const fn revision(&self) -> u64 {
        match self {
            Self::Create(_) => 0,
            Self::Update(_, revision) | Self::Delete { revision, .. } => *revision,
        }
    }
}

/// The changes that an import will make.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::config) struct ImportPlan {
    pub(in crate::config) steps: Vec<ImportStep>,
    /// The value that each update replaces, in the order of the steps.
    pub(in crate::config) previous: Vec<Vec<u8>>,
    /// The keys that need no write, each with its `mod_revision`.
    pub(in crate::config) unchanged: Vec<(String, u64)>,
    /// Ephemeral keys in the file, which are not imported.
    pub(in crate::config) skipped: Vec<String>,
    /// Existing ephemeral keys that are not in the file, which are not pruned.
    pub(in crate::config) spared: Vec<String>,
}

impl ImportPlan {
    /// Removes some steps, and returns them.
    pub(in crate::config) fn withhold(
        &mut self,
        is_withheld: impl Fn(&ImportStep) -> bool,
    ) -> Vec<ImportStep> {
        let mut updates = self.steps.iter().filter(|step| matches!(step, ImportStep::Update(..)));
        self.previous.retain(|_| !updates.next().is_some_and(&is_withheld));
        self.steps.extract_if(.., |step| is_withheld(step)).collect()
    }
}

pub(in crate::config) fn plan(
    input: &Input,
    present: Vec<ConfigItem>,
    prune: bool,
    ephemeral: EphemeralPolicy,
) -> ImportPlan {
    let mut present: BTreeMap<String, ConfigItem> =
        present.into_iter().map(|item| (item.key.clone(), item)).collect();
    let mut plan = ImportPlan::default();
    for item in &input.items {
        // A key that is in the file is never pruned, even if it is skipped.
        let existing = present.remove(&item.key);
        if item.session.is_some() && ephemeral == EphemeralPolicy::Skip {
            plan.skipped.push(item.key.clone());
            continue;
        }
        let item = ConfigItem { session: None, ..item.clone() };
        match existing {
            None => plan.steps.push(ImportStep::Create(item)),
            Some(existing) if input.fidelity.is_same(&item, &existing) => {
                plan.unchanged.push((item.key, existing.mod_revision));
            }
            Some(existing) => {
                plan.steps.push(ImportStep::Update(item, existing.mod_revision));
                plan.previous.push(existing.value.unwrap_or_default());
            }
        }
    }
    if prune {
        for (key, item) in present {
            if item.session.is_some() {
                plan.spared.push(key);
            } else {
                plan.steps.push(ImportStep::Delete { key, revision: item.mod_revision });
            }
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::import::{report, summary};
    use holdfast_formats::Fidelity;

    fn input(items: Vec<ConfigItem>) -> Input {
        Input::of(items, Fidelity::Metadata)
    }

    fn item(key: &str, value: &str) -> ConfigItem {
        ConfigItem {
            key: key.to_owned(),
            value: Some(value.as_bytes().to_vec()),
            content_type: "text/plain".to_owned(),
            create_revision: 3,
            mod_revision: 9,
            version: 4,
            session: None,
            managed_by: None,
        }
    }

    fn owned(key: &str) -> ConfigItem {
        ConfigItem { session: Some("s".to_owned()), ..item(key, "v") }
    }

    #[test]
    fn only_what_differs_is_written_and_revisions_do_not_count() {
        let existing = |key: &str, value: &str| ConfigItem {
            create_revision: 1,
            mod_revision: 2,
            version: 1,
            ..item(key, value)
        };
        let managed = ConfigItem { managed_by: Some("git".to_owned()), ..item("managed", "v") };
        let typed = ConfigItem { content_type: "text/html".to_owned(), ..item("typed", "v") };
        let items = vec![
            item("changed", "new"),
            managed.clone(),
            item("new", "v"),
            item("same", "v"),
            item("taken", "v"),
            typed.clone(),
        ];
        let present = vec![
            existing("changed", "old"),
            existing("managed", "v"),
            existing("other", "v"),
            existing("same", "v"),
            ConfigItem { mod_revision: 2, ..owned("taken") },
            existing("typed", "v"),
        ];
        let expected = ImportPlan {
            steps: vec![
                ImportStep::Update(item("changed", "new"), 2),
                ImportStep::Update(managed, 2),
                ImportStep::Create(item("new", "v")),
                ImportStep::Update(item("taken", "v"), 2),
                ImportStep::Update(typed, 2),
            ],
            unchanged: vec![("same".to_owned(), 2)],
            previous: ["old", "v", "v", "v"].map(Vec::from).to_vec(),
            ..ImportPlan::default()
        };
        assert_eq!(plan(&input(items), present, false, EphemeralPolicy::Skip), expected);
    }

    #[test]
    fn pruning_keeps_exported_and_ephemeral_keys() {
        let items = vec![item("a", "v"), owned("mine")];
        let present = vec![item("a", "v"), item("extra", "v"), item("mine", "v"), owned("theirs")];
        let expected = ImportPlan {
            steps: vec![ImportStep::Delete { key: "extra".to_owned(), revision: 9 }],
            unchanged: vec![("a".to_owned(), 9)],
            previous: Vec::new(),
            skipped: vec!["mine".to_owned()],
            spared: vec!["theirs".to_owned()],
        };
        assert_eq!(plan(&input(items), present, true, EphemeralPolicy::Skip), expected);
    }

    #[test]
    fn keys_of_sessions_are_made_permanent_only_when_asked() {
        let plan = plan(&input(vec![owned("mine")]), Vec::new(), false, EphemeralPolicy::Permanent);
        assert_eq!(plan.steps, [ImportStep::Create(item("mine", "v"))]);
        assert_eq!(plan.skipped, Vec::<String>::new());
        let report = report(&plan, true);
        assert_eq!(summary(&report), "dry run: 1 created, 0 updated, 0 deleted, 0 unchanged");
    }
}
