//! Calls on the cluster level.

use reqwest::Method;

use crate::{
    client::{Answer, Call, Client, ClientError, Replay},
    cluster::{LevelView, RaiseLevelRequest},
    path,
};

impl Client {
    /// Returns the cluster level, and the version and supported level of each member. Needs no leader.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn cluster_level(&self) -> Result<Answer<LevelView>, ClientError> {
        self.json(Call::get(path::CLUSTER_LEVEL.to_owned())).await
    }

    /// Raises the cluster level permanently. Succeeds without a change if the cluster has at least that level.
    ///
    /// # Errors
    /// `not-caught-up` if a member lacks the level, `invalid-field` if it is 0, or any other [`ClientError`].
    pub async fn raise_cluster_level(&self, level: u32) -> Result<Answer<LevelView>, ClientError> {
        let call = Call::new(Method::POST, path::CLUSTER_LEVEL.to_owned(), Replay::ById);
        self.json(call.with_json(&RaiseLevelRequest { level })).await
    }
}
