//! The documents of a Spring file that are active only in some profiles.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::str::SplitWhitespace;

use crate::limits::Budget;
use crate::names;
use crate::{Entries, InputError, ReadOptions};

/// The longest condition. It bounds the recursion.
const CONDITION_BYTES_MAX: usize = 1_000;

/// A value of `--profile`.
#[derive(Debug, Clone)]
pub struct Profile {
    name: String,
    /// The prefix of its layer. Without one, it is merged into the base.
    pub prefix: Option<String>,
}

impl Profile {
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, prefix) = text.split_once('=').map_or((text, None), |(name, prefix)| (name, Some(prefix)));
        Ok(Self { name: name.to_owned(), prefix: prefix.map(names::folder).transpose()? })
    }
}

/// Removes the keys that activate a document, and returns their line and their condition. A cloud platform counts as a profile.
fn take_condition(document: &mut Entries<'_>) -> Option<(usize, String)> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    let mut first = None;
    document.items.retain(|key, (line, item)| {
        let name = key[document.prefix.len()..]
            .split('[')
            .next()
            .unwrap_or_default()
            .replace('/', ".")
            .replace(['-', '_'], "")
            .to_lowercase();
        let activates = matches!(
            &*name,
            "spring.profiles" | "spring.config.activate.onprofile" | "spring.config.activate.oncloudplatform"
        );
        if activates {
            first = Some(*line);
            found.entry(name).or_default().push(
                String::from_utf8_lossy(item.value.as_deref().unwrap_or_default())
                    .replace(['[', ']', '"'], ""),
            );
        }
        !activates
    });
    let parts: Vec<_> = found.values().map(|any| any.join(",")).collect();
    Some((first?, if parts.len() == 1 { parts.concat() } else { format!("({})", parts.join(") & (")) }))
}

/// Returns a condition with spaces around its operators.
fn spaced(condition: &str) -> String {
    "!&|,()".chars().fold(condition.to_owned(), |text, c| text.replace(c, &format!(" {c} ")))
}

/// Evaluates the operators of a level and all that bind more tightly.
fn holds(tokens: &mut Peekable<SplitWhitespace<'_>>, level: usize, active: &[&str]) -> bool {
    let Some(operator) = [",", "|", "&"].get(level) else {
        return match tokens.next().unwrap_or_default() {
            "!" => !holds(tokens, level, active),
            "(" => (holds(tokens, 0, active), tokens.next()).0,
            name => active.contains(&name) || (name == "default" && active.is_empty()),
        };
    };
    let mut result = holds(tokens, level + 1, active);
    while tokens.next_if_eq(operator).is_some() {
        let next = holds(tokens, level + 1, active);
        result = if *operator == "&" { result && next } else { result || next };
    }
    result
}

/// Returns `hosts` for `hosts[0]`.
fn list_of(name: &str) -> Option<&str> {
    let (list, index) = name.split_once('[')?;
    index.starts_with(|c: char| c.is_ascii_digit()).then_some(list)
}

/// Combines the documents by the selected profiles. Returns `None` if neither the file nor the command has a profile.
pub(crate) fn combine<'a>(
    mut documents: Vec<Entries<'a>>,
    options: ReadOptions<'a>,
    budget: Budget,
) -> Result<Option<Entries<'a>>, InputError> {
    let conditions: Vec<_> = documents.iter_mut().map(take_condition).collect();
    let is_named = |name: &str| {
        conditions
            .iter()
            .flatten()
            .any(|(_, condition)| spaced(condition).split_whitespace().any(|word| word == name))
    };
    if let Some(Profile { name, .. }) = options.profiles.iter().find(|profile| !is_named(&profile.name)) {
        return Err(InputError::Other(format!("no document has the profile {name:?}")));
    } else if conditions.iter().all(Option::is_none) {
        return Ok(None);
    }
    let (layers, merged): (Vec<_>, Vec<_>) =
        options.profiles.iter().partition(|profile| profile.prefix.is_some());
    let merged: Vec<_> = merged.iter().map(|profile| profile.name.as_str()).collect();
    let mut all = Entries::new(options, budget);
    let mut spellings = BTreeMap::new();
    for (mut document, condition) in documents.into_iter().zip(conditions) {
        let mut prefixes = vec![options.prefix];
        if let Some((line, condition)) = condition {
            if condition.len() > CONDITION_BYTES_MAX {
                return Err(InputError::at(line, "the list of profiles is too long"));
            }
            let is_active = |more: &[&str]| {
                holds(&mut spaced(&condition).split_whitespace().peekable(), 0, &[&merged, more].concat())
            };
            let matching = layers.iter().filter(|layer| is_active(&[&layer.name]));
            // A layer cannot take anything away from the base.
            if !is_active(&[]) || matching.clone().count() < layers.len() {
                prefixes = matching.filter_map(|layer| layer.prefix.as_deref()).collect();
            }
            all.skipped_profile = all.skipped_profile.or(prefixes.is_empty().then_some(line));
            all.notices.push(match prefixes[..] {
                [] => format!("line {line}: skipped the document of the profile {condition:?}; --profile NAME=PREFIX imports a profile as a layer"),
                _ => format!("line {line}: the document of the profile {condition:?} goes to {prefixes:?}"),
            });
        }
        all.notices.append(&mut document.notices);
        // Spring replaces a list whole.
        let lists: BTreeSet<_> =
            document.items.keys().filter_map(|key| list_of(&key[options.prefix.len()..])).collect();
        for prefix in &prefixes {
            for list in &lists {
                // All keys that continue with `[` and a digit.
                let elements = all.items.range(format!("{prefix}{list}[0")..format!("{prefix}{list}[:"));
                for key in Vec::from_iter(elements.map(|(key, _)| key.clone())) {
                    all.items.remove(&key);
                }
            }
        }
        for (key, (line, item)) in document.items {
            // Spring takes `a.b` and a nested `b` for one property, so a later one must have the key of the first.
            let name = &key[options.prefix.len()..];
            for prefix in &prefixes {
                let name: &String =
                    spellings.entry(name.replace('/', ".")).or_insert_with(|| name.to_owned());
                all.prefix = prefix;
                all.items.remove(&format!("{prefix}{name}"));
                all.add(line, name, item.value.clone().unwrap_or_default(), Some(&item.content_type))?;
            }
        }
    }
    Ok(Some(all))
}
