//! The namespace routes.

use holdfast_api::ErrorCode;
use holdfast_api::config::{ZnodeImport, ZnodeImportId};
use holdfast_api::namespaces::{NamespaceList, NamespaceView};
use holdfast_api::query::ListQuery;
use serde_json::json;

use super::golden;
use crate::namespaces::NoFields;
use crate::openapi::route::Route;

const ONE: &str = "/v1/namespaces/{namespace}";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/namespaces", "listNamespaces", "List namespaces")
            .needs("authenticated")
            .queries::<ListQuery>(&["at_revision", "values"])
            .consistency_errors()
            .errors(&[ErrorCode::InvalidName, ErrorCode::OutOfRange])
            .response::<NamespaceList>(
                200,
                "A page of namespaces, sorted by name.",
                &[golden!("namespace_list")],
            ),
        Route::get(ONE, "getNamespace", "Get a namespace")
            .needs("namespace")
            .reads()
            .errors(&[ErrorCode::NamespaceNotFound])
            .response::<NamespaceView>(200, "The namespace.", &[golden!("namespace")]),
        Route::put(ONE, "createNamespace", "Create a namespace")
            .needs("admin")
            .may_take::<NoFields>(json!({}))
            .adds_data()
            .replays()
            .response::<NamespaceView>(201, "The namespace was created.", &[golden!("namespace")])
            .response::<NamespaceView>(200, "The namespace already existed.", &[golden!("namespace")]),
        Route::delete(ONE, "deleteNamespace", "Delete an empty namespace")
            .administers()
            .about(
                "A namespace that has keys, claims or active lock delays cannot be deleted. Neither can \
                 `default`.",
            )
            .asks_the_leader()
            .replays()
            .errors(&[ErrorCode::NamespaceNotFound, ErrorCode::NamespaceNotEmpty])
            .empty_response(204, "The namespace was deleted."),
        Route::post("/v1/namespaces/{namespace}/znodes", "importZnodes", "Import a ZooKeeper tree")
            .needs("admin")
            .about(
                "One step of `holdfast zookeeper import`. The namespace must be an unused ZooKeeper tree, \
                 which accepts no sessions from the first step to the last. Another first step starts over.",
            )
            .takes::<ZnodeImport>(json!({ "zxid": 4_294_967_338_u64 }))
            .asks_the_leader()
            .adds_data()
            .asks_the_leader()
            .errors(&[ErrorCode::NamespaceNotEmpty])
            .response::<ZnodeImportId>(200, "The step is done.", &[("import", r#"{"import": 4294967339}"#)]),
    ]
}
