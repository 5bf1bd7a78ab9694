//! The routes for the retention of the config history, and for erasing.

use holdfast_api::ErrorCode;
use holdfast_api::config::{EraseRequest, EraseResult, Retention, RetentionChange};
use serde_json::json;

use super::golden;
use crate::openapi::route::Route;

pub(super) fn routes() -> Vec<Route> {
    const OF_NAMESPACE: &str = "/v1/namespaces/{namespace}/retention";
    const OF_CLUSTER: &str = "/v1/cluster/retention";
    let shows = |route: Route| {
        route.response::<Retention>(200, "The retention that is in effect.", &[golden!("retention")])
    };
    let changes = |route: Route| {
        shows(route)
            .about("It also applies to the existing history, from the next periodic compaction on.")
            .may_take::<RetentionChange>(json!({ "versions": 200 }))
            .errors(&[ErrorCode::OutOfRange])
            .asks_the_leader()
            .asks_the_leader()
    };
    vec![
        shows(Route::get(OF_NAMESPACE, "getRetention", "Get the retention of a namespace")).needs("namespace").reads(),
        changes(Route::post(OF_NAMESPACE, "setRetention", "Change the retention of a namespace")).needs("own namespace").deletes_history(),
        shows(Route::delete(OF_NAMESPACE, "resetRetention", "Make a namespace inherit the retention of the cluster")).needs("own namespace").deletes_history().asks_the_leader().asks_the_leader(),
        shows(Route::get(OF_CLUSTER, "getClusterRetention", "Get the retention of the cluster")).needs("monitor").reads(),
        changes(Route::post(OF_CLUSTER, "setClusterRetention", "Change the retention of the cluster")).administers(),
        Route::post("/v1/namespaces/{namespace}/erase", "erase", "Erase the earlier values of a key or prefix")
            .needs("own namespace")
            .deletes_history()
            .about(
                "The values are removed from the history and from later backups, and soon after from the files of each \
                 member. Current values stay. The namespace is compacted up to the revision that replaced the newest erased \
                 value. It is rejected while a release has one of the values. A request is safe to repeat.",
            )
            .errors(&[ErrorCode::RevisionMismatch])
            .takes_any_key()
            .takes::<EraseRequest>(json!({ "key": "db/password" }))
            .asks_the_leader()
            .asks_the_leader()
            .response::<EraseResult>(200, "The number of erased values. If it has `next`, more are left.", &[golden!("erase_result")]),
    ]
}
