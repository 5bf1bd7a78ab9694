//! The routes for releases, consumers and secret prefixes.

use holdfast_api::ErrorCode::{KeyNotFound, OutOfRange, RevisionMismatch};
use holdfast_api::config::{SecretMark, SecretPrefixes};
use holdfast_api::releases::{
    Assignment, ConsumerReport, Release, ReleaseList, ReleaseRequest, ReleaseStatus, RolloutRequest,
};
use serde_json::json;

use super::golden;
use crate::config_releases::ReleaseQuery;
use crate::openapi::route::Route;

pub(super) fn routes() -> Vec<Route> {
    const RELEASES: &str = "/v1/namespaces/{namespace}/releases";
    const RELEASE: &str = "/v1/namespaces/{namespace}/release";
    const ROLLOUT: &str = "/v1/namespaces/{namespace}/rollout";
    const SECRETS: &str = "/v1/namespaces/{namespace}/secrets";
    let publishes = |route: Route| {
        route.needs("publish keys").replays().asks_the_leader().errors(&[KeyNotFound, RevisionMismatch])
    };
    let names = |route: Route| route.queries::<ReleaseQuery>(&["consistency", "min_revision"]);
    vec![
        publishes(Route::post(RELEASES, "createRelease", "Create a release"))
            .about("Copies the current keys, unless they lack one that a tree schema requires. No consumer gets the release before a rollout. `keep` needs the admin token where deleting a release does.")
            .takes::<ReleaseRequest>(json!({ "prefixes": ["app/"], "message": "Raise the timeout" }))
            .errors(&[OutOfRange])
            .adds_data()
            .response::<Release>(201, "The release.", &[golden!("release")]),
        Route::get(RELEASES, "listReleases", "List the prefixes that have releases")
            .needs("namespace")
            .reads()
            .response::<ReleaseList>(200, "The prefixes.", &[golden!("release_list")]),
        names(Route::get(RELEASE, "getRelease", "Get a release with its keys"))
            .needs("read keys")
            .reads()
            .errors(&[KeyNotFound])
            .response::<Release>(200, "The release.", &[golden!("release")]),
        publishes(names(Route::delete(RELEASE, "deleteRelease", "Delete a release")))
            .deletes_history()
            .about(
                "It must not be in use. The name `*` deletes all releases of the prefix, also those in use.",
            )
            .empty_response(204, "The release is deleted."),
        publishes(Route::post(ROLLOUT, "changeRollout", "Start or end a rollout"))
            .about("The leader aborts a rollout when a consumer rejects its release, too many fail, or a step misses its deadline.")
            .takes::<RolloutRequest>(json!({ "prefix": "app/", "steps": [{ "percent": 20 }] }))
            .errors(&[OutOfRange])
            .response::<Release>(200, "The release that the change concerns.", &[golden!("release")]),
        Route::get(ROLLOUT, "getRollout", "Get the releases and consumers of a prefix")
            .needs("read keys")
            .queries::<ReleaseQuery>(&["name", "consistency", "min_revision"])
            .reads()
            .response::<ReleaseStatus>(200, "The state of the prefix.", &[golden!("release_status")]),
        Route::post(
            "/v1/namespaces/{namespace}/consumers",
            "reportConsumer",
            "Report a consumer, and wait for its release",
        )
        .needs("read keys")
        .about("A report is safe to repeat. Outside a rollout, it adds no log entry. A rollout counts the consumer only if it has the verb `report`.")
        .takes::<ConsumerReport>(
            json!({ "id": "5f0c1a2b", "name": "web-1", "prefixes": ["app/"], "released": true }),
        )
        .errors(&[OutOfRange])
        .asks_the_leader()
        .response::<Assignment>(
            200,
            "The release that the consumer should have.",
            &[golden!("assignment")],
        ),
        Route::get(SECRETS, "listSecretPrefixes", "List the secret prefixes")
            .needs("namespace")
            .reads()
            .response::<SecretPrefixes>(200, "The prefixes.", &[golden!("secret_prefixes")]),
        Route::post(SECRETS, "markSecret", "Mark a prefix as secret, or remove the mark")
            .needs("own namespace")
            .about("The console and the CLI mask its values and their overrides in releases, and the role `viewer` cannot read them.")
            .takes::<SecretMark>(json!({ "prefix": "app/credentials/", "secret": true }))
            .replays()
            .asks_the_leader()
            .empty_response(204, "The mark is as requested."),
    ]
}
