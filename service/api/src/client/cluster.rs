//! Calls on the cluster itself and on namespaces.

use std::net::IpAddr;

use reqwest::Method;

use crate::{
    client::{Answer, Call, Client, ClientError},
    cluster::{
        AddMemberRequest, BootstrapRequest, BootstrapView, ClusterView, MembershipView, NodeId,
        PromoteRequest, RebuildView, TransferRequest, TransferView,
    },
    encryption::EncryptionView,
    gossip::GossipView,
    namespaces::{NamespaceList, NamespaceView},
    path,
    query::{ListQuery, ReadQuery},
};

impl Client {
    /// Returns the encryption keys of the cluster and of each member. Needs no leader.
    ///
    /// # Errors
    /// `route-not-found` from a version without encryption, or any other [`ClientError`].
    pub async fn cluster_encryption(&self) -> Result<Answer<EncryptionView>, ClientError> {
        self.json(Call::get(path::CLUSTER_ENCRYPTION.to_owned())).await
    }

    /// Returns the cluster status as seen by the endpoint that responds. To query a specific node, use a
    /// client with only that endpoint.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn cluster(&self) -> Result<Answer<ClusterView>, ClientError> {
        self.json(Call::get(path::CLUSTER.to_owned())).await
    }

    /// Returns the gossip view of the endpoint that responds: the status of every node that it knows.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn gossip(&self) -> Result<Answer<GossipView>, ClientError> {
        self.json(Call::get(path::CLUSTER_GOSSIP.to_owned())).await
    }

    /// Bootstraps a one-node cluster on the waiting node named in the request. Repeating the call with the
    /// same node id and cluster id succeeds.
    ///
    /// # Errors
    /// `already-bootstrapped` if the node belongs to another cluster, or any other [`ClientError`].
    pub async fn bootstrap(&self, request: &BootstrapRequest) -> Result<Answer<BootstrapView>, ClientError> {
        self.json(membership_call(Method::POST, path::CLUSTER_BOOTSTRAP.to_owned()).with_json(request)).await
    }

    /// Adds a waiting node to the cluster. A node that will become a voter joins as a learner.
    ///
    /// # Errors
    /// `membership-changed`, `change-in-flight`, or any other [`ClientError`]. If a response was lost,
    /// `membership-changed` may have been caused by this call's own earlier attempt; [`ClientError::applied`]
    /// is then unknown.
    pub async fn add_member(
        &self,
        request: &AddMemberRequest,
    ) -> Result<Answer<MembershipView>, ClientError> {
        self.json(membership_call(Method::POST, path::CLUSTER_MEMBERS.to_owned()).with_json(request)).await
    }

    /// Like [`add_member`](Self::add_member), and tells the leader the node's IP address, because a new DNS name may
    /// not resolve yet. The client's endpoint must be the leader.
    ///
    /// # Errors
    /// Those of [`add_member`](Self::add_member).
    pub async fn add_member_at(
        &self,
        request: &AddMemberRequest,
        ip: IpAddr,
    ) -> Result<Answer<MembershipView>, ClientError> {
        let target = format!("{}?ip={ip}", path::CLUSTER_MEMBERS);
        self.json(membership_call(Method::POST, target).with_json(request)).await
    }

    /// Promotes a learner to a voter.
    ///
    /// # Errors
    /// `not-caught-up`, `member-not-found`, or the errors of [`add_member`](Self::add_member).
    pub async fn promote_member(
        &self,
        id: NodeId,
        request: &PromoteRequest,
    ) -> Result<Answer<MembershipView>, ClientError> {
        self.json(membership_call(Method::POST, path::promote(id)).with_json(request)).await
    }

    /// Changes the addresses of a member. The member must be running at the new peer address.
    ///
    /// # Errors
    /// `invalid-field` if the member is not there or still runs at its old address, `member-not-found`, or
    /// the errors of [`add_member`](Self::add_member).
    pub async fn set_member_address(
        &self,
        id: NodeId,
        request: &crate::cluster::SetAddressRequest,
    ) -> Result<Answer<MembershipView>, ClientError> {
        self.json(membership_call(Method::PUT, path::member(id) + "/address").with_json(request)).await
    }

    /// Removes a member permanently.
    ///
    /// # Errors
    /// `would-lose-quorum`, `last-voter`, `member-not-found`, or the errors of
    /// [`add_member`](Self::add_member).
    pub async fn remove_member(
        &self,
        id: NodeId,
        expected_membership_log_id: &str,
    ) -> Result<Answer<MembershipView>, ClientError> {
        let query = format!("?expected_membership_log_id={}", path::segment(expected_membership_log_id));
        self.json(membership_call(Method::DELETE, path::member(id) + &query)).await
    }

    /// Replaces a member's corrupt or diverged state with the leader's.
    ///
    /// Returns within a few seconds. If the response reports that the rebuild has not finished, call again to
    /// keep waiting.
    ///
    /// # Errors
    /// `member-not-found`, `not-caught-up` if the member still has its old state, or any other
    /// [`ClientError`].
    pub async fn rebuild_member(&self, id: NodeId) -> Result<Answer<RebuildView>, ClientError> {
        self.json(membership_call(Method::POST, path::rebuild(id))).await
    }

    /// Transfers leadership to another voter.
    ///
    /// # Errors
    /// `member-not-found`, or any other [`ClientError`].
    pub async fn transfer_leader(
        &self,
        request: &TransferRequest,
    ) -> Result<Answer<TransferView>, ClientError> {
        let call = membership_call(Method::POST, path::CLUSTER_TRANSFER_LEADER.to_owned());
        self.json(call.with_json(request)).await
    }

    /// Creates a namespace. The status is 201, or 200 if the namespace already exists.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn put_namespace(&self, name: &str) -> Result<Answer<NamespaceView>, ClientError> {
        self.json(Call::keyed(Method::PUT, path::namespace(name))).await
    }

    /// Returns a namespace.
    ///
    /// # Errors
    /// `namespace-not-found`, or any other [`ClientError`].
    pub async fn get_namespace(
        &self,
        name: &str,
        query: &ReadQuery,
    ) -> Result<Answer<NamespaceView>, ClientError> {
        self.json(Call::get(path::namespace(name) + &query.to_query_string())).await
    }

    /// Deletes an empty namespace.
    ///
    /// # Errors
    /// `namespace-not-empty`, `namespace-not-found`, or any other [`ClientError`].
    pub async fn delete_namespace(&self, name: &str) -> Result<Answer<()>, ClientError> {
        self.empty(Call::keyed(Method::DELETE, path::namespace(name))).await
    }

    /// Returns one page of namespaces.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn list_namespaces(&self, query: &ListQuery) -> Result<Answer<NamespaceList>, ClientError> {
        self.json(Call::get(path::NAMESPACES.to_owned() + &query.to_query_string())).await
    }
}

/// Creates a membership change. Its expected membership prevents a retry from applying twice, but an earlier
/// attempt may be the cause of a retry's rejection, hence `ById`. The idempotency key identifies the change
/// in the logs, and serves nodes that record it.
fn membership_call(method: Method, path: String) -> Call {
    Call { replay: crate::client::Replay::ById, ..Call::keyed(method, path) }
}
