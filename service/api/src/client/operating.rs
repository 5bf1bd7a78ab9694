//! Calls on the operating state of a cluster.

use reqwest::Method;

use crate::{
    client::{Answer, Call, Client, ClientError, Replay},
    operating::{OperatingRequest, OperatingView, RaiseRevisionRequest},
    path,
};

impl Client {
    /// Retires or resumes the cluster, or ends its quiet period. Succeeds without a change if it is in that state.
    ///
    /// # Errors
    /// `invalid-field` from another cluster, `not-caught-up` if a member lacks cluster level 5, or any other [`ClientError`].
    pub async fn change_operating_state(
        &self,
        request: &OperatingRequest,
    ) -> Result<Answer<OperatingView>, ClientError> {
        self.json(Call::new(Method::POST, path::CLUSTER_STATE.to_owned(), Replay::ById).with_json(request))
            .await
    }

    /// Raises the revision, and with it all later fencing tokens. Succeeds without a change if it is higher already.
    ///
    /// # Errors
    /// As [`change_operating_state`](Self::change_operating_state).
    pub async fn raise_revision(
        &self,
        request: &RaiseRevisionRequest,
    ) -> Result<Answer<OperatingView>, ClientError> {
        let call = Call::new(Method::POST, path::CLUSTER_REVISION.to_owned(), Replay::ById);
        self.json(call.with_json(request)).await
    }
}
