//! The Stat and the ACL of a key that is a znode.

use holdfast_core::ConfigKey;
use holdfast_core::znode::Acl;
use holdfast_node::service::GetZnode;

use crate::context::Context;
use crate::error::Result;

/// Returns the names and values to show, as zkCli names them. Any other key has none.
pub(super) async fn fields(context: &Context, key: &ConfigKey) -> Result<Vec<(&'static str, String)>> {
    let Some(znode) = context.read(GetZnode(context.namespace()?, key.clone())).await? else {
        return Ok(Vec::new());
    };
    let stat = znode.stat;
    let hex = |number: i64| format!("{number:#x}");
    let time = |ms| jiff::Timestamp::from_millisecond(ms).map(|time| time.to_string()).unwrap_or_default();
    let letters =
        [(Acl::CREATE, 'c'), (Acl::DELETE, 'd'), (Acl::READ, 'r'), (Acl::WRITE, 'w'), (Acl::ADMIN, 'a')];
    let acl = znode.acl.iter().map(|Acl { permissions, identity }| {
        let granted: String =
            letters.iter().filter(|(bit, _)| permissions & bit != 0).map(|(_, letter)| letter).collect();
        ("ACL", format!("{}:{}:{granted}", identity.scheme, identity.id))
    });
    let stat = [
        ("cZxid", hex(stat.czxid)),
        ("ctime", time(stat.ctime)),
        ("mZxid", hex(stat.mzxid)),
        ("mtime", time(stat.mtime)),
        ("pZxid", hex(stat.pzxid)),
        ("dataVersion", stat.version.to_string()),
        ("cversion", stat.cversion.to_string()),
        ("aclVersion", stat.aversion.to_string()),
        ("numChildren", stat.num_children.to_string()),
        ("ephemeralOwner", hex(stat.ephemeral_owner)),
    ];
    Ok(stat.into_iter().chain(acl).collect())
}
