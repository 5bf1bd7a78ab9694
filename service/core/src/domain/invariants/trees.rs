//! The invariants of ZooKeeper trees.

use std::collections::{BTreeMap, BTreeSet};

use super::state::DecodedState;
use super::{Invariant, Violations};
use crate::domain::tables::key;
use crate::domain::znode::rows::{SYSTEM, Znode, parent_and_name, znode_key};
use crate::domain::zxid;

pub(super) fn check(state: &DecodedState, violations: &mut Violations) {
    let mut expect = |holds, what: &str, of: &str| {
        violations.expect(holds, Invariant::TreeWhole, || format!("wrong {what} of {of}"))
    };
    let mut children = BTreeMap::<_, BTreeSet<_>>::new();
    let mut due = BTreeSet::new();
    let mut znodes = 0;
    let mut lists = 0;
    let mut ttls = 0;
    // Backwards, so that children come before their parents.
    for ((namespace, path), head) in state.heads.iter().rev() {
        let path = path.as_str();
        let owner = head.session.as_ref().map_or(Some(0), |id| id.as_zookeeper());
        let Some((tree, node)) =
            state.trees.get(namespace).zip(state.znodes.get(&znode_key(namespace, path)))
        else {
            expect(!state.trees.contains_key(namespace) && owner.unwrap_or(0) == 0, "znode", path);
            continue;
        };
        let Znode { stat, creations, name_bytes, container, .. } = node;
        let names = children.remove(&(namespace, path)).unwrap_or_default();
        if let Some((parent, name)) = parent_and_name(path) {
            children.entry((namespace, parent)).or_default().insert(name);
        }
        znodes += 1;
        expect(owner == Some(stat.ephemeral_owner) && (owner == Some(0) || names.is_empty()), "owner", path);
        expect(head.value_bytes.try_into() == Ok(stat.data_length), "length", path);
        expect(stat.czxid.max(stat.mzxid).max(stat.pzxid) <= zxid(state.meta.revision), "zxid", path);
        expect(names.len().try_into() == Ok(stat.num_children), "number of children", path);
        expect(names.iter().map(|name| name.len() + 1).sum::<usize>() == *name_bytes, "size of names", path);
        expect(stat.cversion.wrapping_add(stat.num_children) == creations.wrapping_mul(2), "cversion", path);
        if let Some(list) = state.child_lists.get(&key::text_prefix(namespace, path)) {
            lists += 1;
            expect(
                list.len() == *name_bytes && names == list.split_terminator('/').collect(),
                "list of children",
                path,
            );
        }
        if let Some(ttl) = state.znode_ttls.get(&znode_key(namespace, path)) {
            ttls += 1;
            let is_due_later = container.is_some_and(|it| !names.is_empty() || Some(ttl.until) <= it.expires);
            expect(is_due_later, "TTL", path);
        }
        if let Some(container) = container {
            let is_found =
                |expires| container.indexed.is_some_and(|at| (tree.containers_from..=expires).contains(&at));
            expect(
                container
                    .expires
                    .map_or(*creations == 0 || !names.is_empty(), |at| names.is_empty() && is_found(at)),
                "expiry",
                path,
            );
            due.extend(container.indexed.map(|at| key::due_container(namespace, at, path)));
        }
    }
    expect(children.is_empty(), "parents", "znodes");
    expect((znodes, lists) == (state.znodes.len(), state.child_lists.len()), "number", "rows");
    expect(ttls == state.znode_ttls.len(), "number", "TTLs");
    expect(due == state.due_containers, "index", "containers");
    for name in state.trees.keys() {
        expect(
            SYSTEM.iter().all(|path| state.znodes.contains_key(&znode_key(name, path))),
            "system znodes",
            name.as_str(),
        );
        expect(!state.schemas.contains_key(name), "schemas", name.as_str());
    }
    expect(state.tree_credentials.is_subset(&state.tree_sessions), "credentials", "sessions");
    expect(
        state.tree_sessions == state.sessions.keys().filter_map(|id| id.as_zookeeper()).collect(),
        "rows",
        "sessions",
    );
}
