//! The tree of keys, opened along the path to one key or folder.

use holdfast_core::access::NamePattern;
use holdfast_node::service::PageRequest;

use super::{browse, href, last_segment, visible};
use crate::context::Context;
use crate::error::Result;
use crate::format::Link;

/// Names that each open folder shows.
const LEVEL_ROWS: usize = 20;
/// Folders that are open, and so reads for one tree.
const TREE_DEPTH_MAX: usize = 8;

pub(super) struct TreeRow {
    pub(super) link: Link,
    pub(super) depth: usize,
    /// `key`, `folder`, `open` or `more`.
    pub(super) kind: &'static str,
}

/// Returns the child of a folder that contains a name, or the name itself if it is a child.
fn child<'a>(folder: &str, name: &'a str) -> Option<&'a str> {
    let rest = name.strip_prefix(folder).filter(|rest| !rest.is_empty())?;
    Some(&name[..rest.find('/').map_or(name.len(), |slash| folder.len() + slash + 1)])
}

/// Returns the rows of the tree, and the outermost prefix on the path that the caller may list.
pub(super) async fn read(context: &Context, selected: &str, is_key: bool) -> Result<(Vec<TreeRow>, String)> {
    let mut rows = Vec::new();
    let mut at = 0;
    let mut folder = "";
    let mut listable = None;
    for depth in 0..TREE_DEPTH_MAX {
        let page = PageRequest { prefix: folder.to_owned(), after: None, limit: LEVEL_ROWS };
        // Each name, and whether it is a prefix.
        let (mut names, has_more): (Vec<(String, bool)>, _) = match browse(context, page, "").await {
            Ok(page) => {
                listable.get_or_insert(folder);
                (
                    page.items.into_iter().map(|(name, entry)| (name, entry.is_none())).collect(),
                    page.next.is_some(),
                )
            }
            Err(error) if error.allowed.is_empty() => return Err(error),
            // The caller's rights show the way to the keys that it may read.
            Err(error) => {
                let names = error.allowed.iter().filter_map(|pattern| {
                    let (NamePattern::Exact(text) | NamePattern::Prefix(text)) = pattern;
                    let name = child(folder, text)?;
                    Some((name.to_owned(), name.ends_with('/') || matches!(pattern, NamePattern::Prefix(_))))
                });
                (names.collect(), false)
            }
        };
        let open = child(folder, selected);
        names.extend(open.map(|name| (name.to_owned(), name.ends_with('/') || !is_key)));
        names.sort();
        names.dedup();
        let below = names.iter().position(|(name, _)| Some(name.as_str()) == open).map_or(0, |row| row + 1);
        let level = names.iter().map(|(name, is_prefix)| {
            let kind = if Some(name.as_str()) == open { "open" } else { "folder" };
            let target = href(context, name, *is_prefix);
            let link =
                Link::new(&visible(last_segment(name)), target, name == selected && *is_prefix != is_key);
            TreeRow { link, depth, kind: if *is_prefix { kind } else { "key" } }
        });
        let more = has_more.then(|| TreeRow {
            link: Link::new("More…", href(context, folder, true), false),
            depth,
            kind: "more",
        });
        rows.splice(at..at, level.chain(more));
        match open {
            Some(name) if name.ends_with('/') => {
                at += below;
                folder = name;
            }
            Some(_) | None => break,
        }
    }
    Ok((rows, listable.unwrap_or(selected).to_owned()))
}
