//! Config: the tree of keys, beside a folder, the results of a search, or one key with its history.

pub(crate) mod document;
pub(crate) mod edit;
pub(crate) mod history;
pub(crate) mod prefix;
pub(crate) mod secret;
mod tree;
pub(crate) mod value;
mod znode;

use askama::Template;
use axum::Extension;
use holdfast_core::access::{Need, Resource, Verb};
use holdfast_core::domain::{ConfigEntry, ConfigItem, Page};
use holdfast_core::{ConfigKey, Revision, limits};
use holdfast_node::service::{BrowseConfig, GetConfig, PageRequest};

use self::history::VersionRow;
use self::secret::Masked;
use self::tree::TreeRow;
use crate::context::{Context, PAGE_ROWS, WithContext};
use crate::error::{ConsoleError, Result};
use crate::format::{Link, pager, size, url};
use crate::frame::Screen;
use crate::rollouts::unreleased::Marks;

/// Reads that one search makes, each of a bounded number of keys.
const SEARCH_READS_MAX: usize = 5;

/// Returns the URL of a key, or of a folder. The key of an etcd client can have the name of a folder.
pub(crate) fn href(context: &Context, name: &str, is_folder: bool) -> String {
    context.url("config", &[(if is_folder { "prefix" } else { "key" }, name)])
}

/// Returns the links to the folders that contain a name, from the namespace down.
fn ancestors(context: &Context, name: &str) -> Result<Vec<Link>> {
    let root = Link::new(context.namespace()?.as_str(), href(context, "", true), false);
    let ends = name.strip_suffix('/').unwrap_or(name).match_indices('/').map(|(slash, _)| slash);
    let folders = ends.map(|end| {
        let segment = last_segment(&name[..=end]).strip_suffix('/').filter(|segment| !segment.is_empty());
        Link::new(&visible(segment.unwrap_or("/")), href(context, &name[..=end], true), false)
    });
    Ok(std::iter::once(root).chain(folders).collect())
}

/// Returns the last segment of a name, with the `/` of a folder.
fn last_segment(name: &str) -> &str {
    &name[name.strip_suffix('/').unwrap_or(name).rfind('/').map_or(0, |slash| slash + 1)..]
}

/// Writes the bytes of a name that are not text, and its control characters, as `\xNN`.
pub(crate) fn visible(name: &str) -> String {
    let shown = |c: char| match c {
        ConfigKey::ESCAPE => "\\x".to_owned(),
        _ if c.is_control() => format!("\\x{:02x}", u32::from(c)),
        _ => c.to_string(),
    };
    name.chars().map(shown).collect()
}

/// Reads a key, now or at a revision. Returns `None` if it does not exist then.
async fn read_item(context: &Context, key: &ConfigKey, at: Option<Revision>) -> Result<Option<ConfigItem>> {
    match context.read(GetConfig { namespace: context.namespace()?, key: key.clone(), at }).await {
        Err(error) if error.is_missing_key => Ok(None),
        read => read.map(Some),
    }
}

async fn browse(
    context: &Context,
    page: PageRequest<String>,
    search: &str,
) -> Result<Page<(String, Option<ConfigEntry>), String>> {
    context.read(BrowseConfig { namespace: context.namespace()?, page, search: search.to_owned() }).await
}

struct EntryRow {
    link: Link,
    is_unreleased: bool,
    /// `None` if it is masked.
    value: Option<String>,
    /// Empty for a folder, as are the other fields.
    content_type: String,
    size: String,
    revision: String,
}

#[derive(Template)]
#[template(path = "folder.html")]
struct FolderPanel {
    heading: String,
    related: [Link; 3],
    entries: Vec<EntryRow>,
    is_search: bool,
    /// Whether the caller may read only some of the keys, which the tree shows.
    is_restricted: bool,
    pager: Vec<Link>,
}

async fn folder(context: &Context, prefix: &str, search: &str, marks: &Marks) -> Result<FolderPanel> {
    let mut found = Vec::new();
    let mut after = context.get("after").to_owned();
    let mut is_restricted = false;
    for _ in 0..SEARCH_READS_MAX {
        let cursor = Some(std::mem::take(&mut after)).filter(|after| !after.is_empty());
        let limit = PAGE_ROWS - found.len();
        match browse(context, PageRequest { prefix: prefix.to_owned(), after: cursor, limit }, search).await {
            Ok(page) => {
                found.extend(page.items);
                after = page.next.unwrap_or_default();
            }
            Err(error) if error.allowed.is_empty() => return Err(error),
            Err(_) => is_restricted = true,
        }
        if after.is_empty() || found.len() >= PAGE_ROWS {
            break;
        }
    }
    let masked = Masked::read(context).await?;
    let entries = found.iter().map(|(name, entry)| EntryRow {
        is_unreleased: marks.cover(name, entry.is_none()),
        value: (!masked.covers(name)).then(|| {
            value::excerpt(entry.as_ref().and_then(|entry| entry.value.as_deref()).unwrap_or_default())
        }),
        link: Link::new(
            &visible(if search.is_empty() { last_segment(name) } else { name }),
            href(context, name, entry.is_none()),
            false,
        ),
        content_type: entry
            .as_ref()
            .map(|entry| entry.content_type.split(';').take(1).collect())
            .unwrap_or_default(),
        size: entry.as_ref().map(|entry| size(entry.value_bytes)).unwrap_or_default(),
        revision: entry.as_ref().map(|entry| entry.mod_revision.to_string()).unwrap_or_default(),
    });
    let next = Some(after.as_str()).filter(|after| !after.is_empty());
    Ok(FolderPanel {
        heading: match (search, prefix) {
            ("", "") => "All keys".to_owned(),
            ("", _) => visible(last_segment(prefix)),
            _ => format!("Keys that contain “{search}”"),
        },
        related: [("Edit as a document", "document"), ("History", "prefix-history"), ("Releases", "rollout")]
            .map(|(text, page)| Link::new(text, context.url(page, &[("prefix", prefix)]), false)),
        entries: entries.collect(),
        is_search: !search.is_empty(),
        is_restricted,
        pager: pager(context.get("after"), next, |after| {
            context.url("config", &[("prefix", prefix), ("q", search), ("after", after)])
        }),
    })
}

#[derive(Template)]
#[template(path = "key.html")]
struct KeyPanel {
    name: String,
    is_unreleased: bool,
    /// `None` if the key is deleted.
    item: Option<ConfigItem>,
    size: String,
    preview: value::Preview,
    /// The URL that shows a masked value; empty if the caller may not read it.
    reveal_href: Option<String>,
    session_href: String,
    znode: Vec<(&'static str, String)>,
    may_write: bool,
    is_editable: bool,
    edit_href: String,
    delete_href: String,
    versions: Vec<VersionRow>,
    pager: Vec<Link>,
}

async fn key_panel(context: &Context, key: &ConfigKey, marks: &Marks) -> Result<KeyPanel> {
    let item = read_item(context, key, None).await?;
    let (versions, pager) = history::list(context, key, item.as_ref()).await?;
    let bytes = item.as_ref().map_or(&[][..], |item| &item.value[..]);
    let session = item.as_ref().and_then(|item| item.session.as_ref());
    Ok(KeyPanel {
        is_unreleased: marks.cover(key.as_str(), false),
        znode: if key.has_prefix("/") { znode::fields(context, key).await? } else { Vec::new() },
        name: visible(last_segment(key.as_str())),
        size: size(bytes.len() as u64),
        preview: value::preview(bytes),
        reveal_href: Masked::read(context).await?.reveal_href(context, key),
        session_href: session.map(|id| url("session", &[("id", id.as_str())])).unwrap_or_default(),
        may_write: context.may(Need::key(&context.namespace()?, Verb::Write, key)).await,
        is_editable: value::editable(bytes).is_some(),
        edit_href: context.url("edit", &[("key", key.as_str()), ("reveal", context.get("reveal"))]),
        delete_href: context.url("delete", &[("key", key.as_str())]),
        versions,
        pager,
        item,
    })
}

#[derive(Template)]
#[template(path = "config.html")]
struct ConfigPage<'a> {
    namespace: String,
    search: &'a str,
    /// The outermost folder on the path that the caller may list.
    search_prefix: String,
    tree: Vec<TreeRow>,
    ancestors: Vec<Link>,
    /// Empty if the caller may not create a key here.
    new_href: String,
    panel: String,
    marks: Marks,
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    let namespace = context.namespace()?;
    let search = context.get("q").trim();
    let key = context.optional_key()?;
    let name = key.as_ref().map_or(context.get("prefix"), ConfigKey::as_str);
    if key.is_none() && name.len() > limits::ANY_KEY_BYTES_MAX || search.len() > limits::KEY_BYTES_MAX {
        return Err(ConsoleError::invalid("No key is that long."));
    }
    let (tree, search_prefix) = tree::read(&context, name, key.is_some()).await?;
    let marks = Marks::read(&context, name).await.unwrap_or_default();
    let (panel, directory) = match &key {
        Some(key) => {
            let panel = Screen::new("", &key_panel(&context, key, &marks).await?);
            (panel, &name[..name.len() - last_segment(name).len()])
        }
        None => (Screen::new("", &folder(&context, name, search, &marks).await?), name),
    };
    let may_create = context.may(Need::prefix(&namespace, Verb::Write, Resource::Keys, directory)).await;
    let page = ConfigPage {
        namespace: namespace.into(),
        search,
        search_prefix,
        tree,
        ancestors: ancestors(&context, name)?,
        new_href: if may_create { context.url("edit", &[("prefix", directory)]) } else { String::new() },
        panel: panel.html,
        marks,
    };
    // A search reads too many keys to repeat it every second.
    Ok(Screen {
        is_live: search.is_empty(),
        ..Screen::new(if name.is_empty() { "Config" } else { name }, &page)
    })
}
