//! Calls on the access policy, and on the caller's own rights.

use reqwest::Method;

use crate::{
    access::{
        AccessReport, CheckRequest, CheckView, ClusterStatus, Record, RecordList, RecordWrite, SelfView,
    },
    client::{Answer, Call, Client, ClientError, Replay},
    cluster::ClusterHealth,
    path,
};

impl Client {
    /// Returns the caller's subject, rights and quota usage.
    ///
    /// # Errors
    /// `route-not-found` from a node in mode `open`, as for every call on the policy; or any other [`ClientError`].
    pub async fn whoami(&self) -> Result<Answer<SelfView>, ClientError> {
        self.json(Call::get(path::ACCESS_SELF.to_owned())).await
    }

    /// Returns whether the policy gives a right to the caller, or to another subject.
    ///
    /// # Errors
    /// `forbidden` if the caller names a subject without being an admin, or any other [`ClientError`].
    pub async fn check_access(&self, request: &CheckRequest) -> Result<Answer<CheckView>, ClientError> {
        self.json(Call::new(Method::POST, path::ACCESS_CHECK.to_owned(), Replay::Read).with_json(request))
            .await
    }

    /// Returns the requests that the policy denies or would deny, gathered from all members.
    ///
    /// # Errors
    /// `forbidden` unless the caller is an admin, or any other [`ClientError`].
    pub async fn access_report(&self) -> Result<Answer<AccessReport>, ClientError> {
        self.json(Call::get(path::ACCESS_REPORT.to_owned())).await
    }

    /// Like [`cluster`](Self::cluster), with the node's access mode and certificates.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn cluster_status(&self) -> Result<Answer<ClusterStatus>, ClientError> {
        self.json(Call::get(path::CLUSTER.to_owned())).await
    }

    /// Like [`cluster_status`](Self::cluster_status), with the problems of the members.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn cluster_health(&self) -> Result<Answer<ClusterHealth>, ClientError> {
        self.json(Call::get(path::CLUSTER.to_owned())).await
    }

    /// Returns all policy records of one kind, without the built-in roles.
    ///
    /// # Errors
    /// `forbidden` unless the caller is an admin, or any other [`ClientError`].
    pub async fn list_records<R: Record>(&self) -> Result<Answer<RecordList<R>>, ClientError> {
        self.json(Call::get(path::records(&R::KIND))).await
    }

    /// Returns a policy record.
    ///
    /// # Errors
    /// `key-not-found`, or the errors of [`list_records`](Self::list_records).
    pub async fn get_record<R: Record>(&self, name: &str) -> Result<Answer<R>, ClientError> {
        self.json(Call::get(path::record(&R::KIND, name))).await
    }

    /// Creates or replaces a policy record.
    ///
    /// # Errors
    /// `invalid-field`, or the errors of [`list_records`](Self::list_records).
    pub async fn put_record<R: Record + Sync>(&self, record: &R) -> Result<Answer<RecordWrite>, ClientError> {
        self.json(Call::keyed(Method::PUT, path::record(&R::KIND, record.name())).with_json(record)).await
    }

    /// Deletes a policy record.
    ///
    /// # Errors
    /// As [`get_record`](Self::get_record).
    pub async fn delete_record<R: Record>(&self, name: &str) -> Result<Answer<RecordWrite>, ClientError> {
        self.json(Call::keyed(Method::DELETE, path::record(&R::KIND, name))).await
    }
}
