//! Collects all pages of a list.

use holdfast_api::config::{ConfigItem, ConfigList};
use holdfast_api::holds::{LockStatus, LockStatusList};
use holdfast_api::locks::{EtcdLockList, EtcdLockView};
use holdfast_api::namespaces::{NamespaceList, NamespaceView};
use holdfast_api::query::ListQuery;
use holdfast_api::sessions::{SessionList, SessionView};
use holdfast_runtime::exit::Fatal;

use crate::names;

/// One page of a list.
pub(crate) trait ListPage {
    type Item;
    /// Whether a name can start with `/`.
    const HAS_ANY_NAMES: bool = false;

    /// Returns the page's items and the cursor of the next page.
    fn parts(&mut self) -> (&mut Vec<Self::Item>, &mut Option<String>);
}

impl ListPage for NamespaceList {
    type Item = NamespaceView;

    fn parts(&mut self) -> (&mut Vec<NamespaceView>, &mut Option<String>) {
        (&mut self.items, &mut self.next_cursor)
    }
}

impl ListPage for LockStatusList {
    type Item = LockStatus;
    const HAS_ANY_NAMES: bool = true;

    fn parts(&mut self) -> (&mut Vec<LockStatus>, &mut Option<String>) {
        (&mut self.items, &mut self.next_cursor)
    }
}

impl ListPage for EtcdLockList {
    type Item = EtcdLockView;
    const HAS_ANY_NAMES: bool = true;

    fn parts(&mut self) -> (&mut Vec<EtcdLockView>, &mut Option<String>) {
        (&mut self.items, &mut self.next_cursor)
    }
}

impl ListPage for ConfigList {
    type Item = ConfigItem;
    const HAS_ANY_NAMES: bool = true;

    fn parts(&mut self) -> (&mut Vec<ConfigItem>, &mut Option<String>) {
        (&mut self.items, &mut self.next_cursor)
    }
}

impl ListPage for SessionList {
    type Item = SessionView;

    fn parts(&mut self) -> (&mut Vec<SessionView>, &mut Option<String>) {
        (&mut self.items, &mut self.next_cursor)
    }
}

/// Merges all pages. The result has the revision of the first page, so no item is older than that.
pub(crate) async fn all<P: ListPage>(
    prefix: Option<String>,
    fetch: impl AsyncFn(ListQuery) -> Result<P, Fatal>,
) -> Result<P, Fatal> {
    let mut query = ListQuery { prefix, ..ListQuery::default() };
    let mut list = fetch(query.clone()).await?;
    loop {
        let (items, next_cursor) = list.parts();
        let Some(cursor) = next_cursor.take() else {
            if items.is_empty() && !P::HAS_ANY_NAMES {
                names::warn_about_prefix(query.prefix.as_deref().unwrap_or_default());
            }
            return Ok(list);
        };
        query.cursor = Some(cursor);
        let mut page = fetch(query.clone()).await?;
        let (more, after) = page.parts();
        items.append(more);
        *next_cursor = after.take();
    }
}
