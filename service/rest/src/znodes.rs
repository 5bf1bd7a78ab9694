//! The import of a ZooKeeper tree.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use holdfast_api::config::{Znode, ZnodeImport, ZnodeImportId};
use holdfast_core::Revision;
use holdfast_core::domain::{ImportStep, ImportedZnode};
use holdfast_core::limits::ZNODE_OPS_MAX;
use holdfast_core::znode::{Acl, Identity, Stat};

use crate::error::ApiError;
use crate::request::{self, Context, invalid_field};
use crate::{App, respond};

/// `POST …/znodes`.
pub(crate) async fn import(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let namespace = request::namespace(namespace)?;
    let text = request::json_text(&context, body, request::BATCH_BODY_BYTES_MAX).await?;
    let permit = context.caller.permit();
    // A znode takes more memory than other JSON values.
    permit.reserve_decoded(2 * request::parsed_bytes(text.len())).await?;
    let step = permit.offload(|| step(request::parse_json(text)?.0)).await??;
    let done = app.service.import_znodes(&context.caller, &namespace, step).await?;
    let mut id = ZnodeImportId::default();
    id.import = done.value.as_u64();
    Ok(respond::json(StatusCode::OK, &id, done.revision))
}

fn step(ZnodeImport { zxid, import, znodes, last, .. }: ZnodeImport) -> Result<ImportStep, ApiError> {
    match import.map(Revision::new) {
        None if znodes.is_empty() && !last => Ok(ImportStep::Begin { zxid }),
        None => Err(invalid_field(
            "/import",
            "a step with `znodes` or `last` needs the id that the first step returned",
        )),
        Some(_) if znodes.len() > ZNODE_OPS_MAX => {
            Err(invalid_field("/znodes", format!("a step has at most {ZNODE_OPS_MAX} znodes")))
        }
        Some(import) => {
            let znodes = znodes.into_iter().map(imported).collect::<Option<_>>();
            let znodes = znodes
                .ok_or_else(|| invalid_field("/znodes", "an ACL entry must be like `31:world:anyone`"))?;
            Ok(ImportStep::Add { import, znodes, is_last: last })
        }
    }
}

fn imported(mut znode: Znode) -> Option<ImportedZnode> {
    let data = znode.replace_data(None).map(Into::into);
    let Znode {
        path, acl, czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, num_children, ..
    } = znode;
    let entry = |text: &String| {
        let (permissions, identity) = text.split_once(':')?;
        let (scheme, id) = identity.split_once(':')?;
        Some(Acl { permissions: permissions.parse().ok()?, identity: Identity::new(scheme, id) })
    };
    let stat = Stat {
        czxid,
        mzxid,
        ctime,
        mtime,
        version,
        cversion,
        aversion,
        num_children,
        pzxid,
        ..Stat::default()
    };
    Some(ImportedZnode { path, data, acl: acl.iter().map(entry).collect::<Option<_>>()?, stat })
}
