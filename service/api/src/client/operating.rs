//! Calls on the operating state of a cluster, and on its succession.

use reqwest::Method;

use crate::{
    client::{Answer, Call, Client, ClientError, Replay},
    operating::{OperatingRequest, OperatingView, RaiseRevisionRequest},
    path,
    succession::{
        HandoverRequest, JoinRequest, ReplacedNotice, ReplacedView, SuccessionView, SwitchoverRequest,
        SwitchoverView,
    },
};

impl Client {
    /// Retires or resumes the cluster, or ends its quiet period. Succeeds without a change if it is in that state.
    ///
    /// # Errors
    /// `invalid-field` from another cluster, or any other [`ClientError`].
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

    /// Returns the cluster's predecessors and successor, as far as the responding node knows them. Needs the role `backup`.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn succession(&self) -> Result<Answer<SuccessionView>, ClientError> {
        self.json(Call::get(path::CLUSTER_SUCCESSION.to_owned())).await
    }

    /// Names the cluster's only successor. Succeeds without a change if it has that one.
    ///
    /// # Errors
    /// `membership-changed` if it has another, or any other [`ClientError`].
    pub async fn hand_over(&self, request: &HandoverRequest) -> Result<Answer<SuccessionView>, ClientError> {
        self.json(
            Call::new(Method::POST, path::CLUSTER_SUCCESSION.to_owned(), Replay::ById).with_json(request),
        )
        .await
    }

    /// Retires the cluster at this client's endpoint, if the notice names it and has a secret that it accepts.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn notify_replaced(
        &self,
        notice: &ReplacedNotice,
    ) -> Result<Answer<ReplacedView>, ClientError> {
        self.json(Call::new(Method::POST, path::CLUSTER_REPLACED.to_owned(), Replay::ById).with_json(notice))
            .await
    }

    /// Makes the standby at this client's endpoint the successor of its primary. Succeeds without a change if it has become that.
    ///
    /// # Errors
    /// `not-caught-up` if a check fails, or any other [`ClientError`].
    pub async fn switch_over(
        &self,
        request: &SwitchoverRequest,
    ) -> Result<Answer<SwitchoverView>, ClientError> {
        self.json(
            Call::new(Method::POST, path::CLUSTER_SWITCHOVER.to_owned(), Replay::ById).with_json(request),
        )
        .await
    }

    /// Makes the standby at this client's endpoint wait to be added to the cluster that it follows, with its data.
    ///
    /// # Errors
    /// `not-caught-up` if it does not follow that cluster, or any other [`ClientError`].
    pub async fn prepare_to_join(
        &self,
        request: &JoinRequest,
    ) -> Result<Answer<SuccessionView>, ClientError> {
        self.json(Call::new(Method::POST, path::CLUSTER_JOIN.to_owned(), Replay::ById).with_json(request))
            .await
    }
}
