//! Calls for lock claims and election candidates, which differ only in their paths.

use reqwest::Method;

use crate::{
    claims::{ClaimRequest, ClaimView, ContestKind},
    client::{
        Answer, Call, Client, ClientError,
        acquire::AcquireCall,
        clean_up::{CleanUp, OnDrop},
        random_id, read_json,
        transport::CallResponse,
    },
    elections::ElectionView,
    lock_sets::{LockSetRequest, LockSetView},
    path,
    query::ReadQuery,
};

/// A lock or an election.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct LockTarget {
    pub(crate) kind: ContestKind,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl LockTarget {
    pub(crate) fn lock(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { kind: ContestKind::Lock, namespace: namespace.into(), name: name.into() }
    }

    pub(crate) fn election(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { kind: ContestKind::Election, namespace: namespace.into(), name: name.into() }
    }

    /// Returns this lock, and those of its namespace with these names.
    pub(super) fn with_siblings(&self, names: &[String]) -> Vec<Self> {
        [&self.name]
            .into_iter()
            .chain(names)
            .map(|name| Self { name: name.clone(), ..self.clone() })
            .collect()
    }

    fn claims_path(&self) -> String {
        path::contest_claims(self.kind, &self.namespace, &self.name)
    }

    pub(super) fn claim_path(&self, claim: &str) -> String {
        path::contest_claim(self.kind, &self.namespace, &self.name, claim)
    }
}

/// The locks or the election of a claim, and its id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClaimAddress {
    pub(crate) target: LockTarget,
    /// The further locks of a set.
    pub(crate) also: Vec<String>,
    pub(crate) claim: String,
}

impl ClaimAddress {
    pub(super) const fn new(target: LockTarget, claim: String) -> Self {
        Self { target, also: Vec::new(), claim }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        [&self.target.name].into_iter().chain(&self.also)
    }

    pub(super) fn path(&self) -> String {
        if self.also.is_empty() {
            self.target.claim_path(&self.claim)
        } else {
            path::lock_set(&self.target.namespace, &self.claim)
        }
    }
}

impl Client {
    pub(crate) async fn send_claim(
        &self,
        target: &LockTarget,
        claim: &str,
        request: &ClaimRequest,
    ) -> Result<CallResponse, ClientError> {
        self.send_acquire(AcquireCall::of_claim(target.claim_path(claim), request)).await
    }

    async fn new_claim(
        &self,
        target: &LockTarget,
        request: &ClaimRequest,
    ) -> Result<Answer<ClaimView>, ClientError> {
        if request.wait_ms == 0 {
            return self.json(Call::keyed(Method::POST, target.claims_path()).with_json(request)).await;
        }
        // A wait can be continued and cancelled only by its id, so the client has to choose that.
        let claim = random_id();
        let mut clean_up = CleanUp::new(self, target.claim_path(&claim), OnDrop::Delete);
        let result = self.send_claim(target, &claim, request).await.and_then(|reply| read_json(&reply));
        match &result {
            Ok(_) => clean_up.disarm(),
            Err(error) => clean_up.settle(error).await,
        }
        result
    }

    async fn read_claim(
        &self,
        target: &LockTarget,
        claim: &str,
        query: &ReadQuery,
    ) -> Result<Answer<ClaimView>, ClientError> {
        self.json(Call::get(target.claim_path(claim) + &query.to_query_string())).await
    }

    pub(crate) async fn end_claim(
        &self,
        target: &LockTarget,
        claim: &str,
    ) -> Result<Answer<()>, ClientError> {
        self.delete_path(target.claim_path(claim)).await
    }

    /// Creates a claim with the given id and waits up to the request's `wait_ms` for the grant. Idempotent by
    /// id. If you drop the future, delete the claim: it can stay queued, and be granted, for as long as its session lives.
    ///
    /// # Errors
    /// `lock-held`, `wait-timeout`, `claim-conflict`, `claim-ended`, `session-not-found`, `session-expired`,
    /// `would-deadlock`, `queue-full`, or any other [`ClientError`]. If a response was lost, an earlier
    /// attempt may still acquire the lock even though a retry was rejected. [`ClientError::applied`] is then
    /// unknown; delete the claim to make sure that it is not held.
    pub async fn put_claim(
        &self,
        namespace: &str,
        lock: &str,
        claim: &str,
        request: &ClaimRequest,
    ) -> Result<Answer<ClaimView>, ClientError> {
        read_json(&self.send_claim(&LockTarget::lock(namespace, lock), claim, request).await?)
    }

    /// Creates a claim with a generated id. Dropping the future during a wait deletes the claim.
    ///
    /// # Errors
    /// See [`put_claim`](Self::put_claim).
    pub async fn post_claim(
        &self,
        namespace: &str,
        lock: &str,
        request: &ClaimRequest,
    ) -> Result<Answer<ClaimView>, ClientError> {
        self.new_claim(&LockTarget::lock(namespace, lock), request).await
    }

    /// Acquires all locks of a set atomically under the given claim id, waiting up to the request's
    /// `wait_ms`. Idempotent by id.
    ///
    /// # Errors
    /// See [`put_claim`](Self::put_claim).
    pub async fn put_lock_set(
        &self,
        namespace: &str,
        claim: &str,
        request: &LockSetRequest,
    ) -> Result<Answer<LockSetView>, ClientError> {
        read_json(&self.send_acquire(AcquireCall::of_set(path::lock_set(namespace, claim), request)).await?)
    }

    /// Returns the state of a lock set.
    ///
    /// # Errors
    /// `claim-not-found` if the server does not know the id, or any other [`ClientError`].
    pub async fn get_lock_set(
        &self,
        namespace: &str,
        claim: &str,
        query: &ReadQuery,
    ) -> Result<Answer<LockSetView>, ClientError> {
        self.json(Call::get(path::lock_set(namespace, claim) + &query.to_query_string())).await
    }

    /// Releases all locks of a set, or removes the set from all queues.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn release_lock_set(&self, namespace: &str, claim: &str) -> Result<Answer<()>, ClientError> {
        self.delete_path(path::lock_set(namespace, claim)).await
    }

    /// Returns the state of a claim.
    ///
    /// # Errors
    /// `claim-not-found` if the server does not know the id, or any other [`ClientError`].
    pub async fn get_claim(
        &self,
        namespace: &str,
        lock: &str,
        claim: &str,
        query: &ReadQuery,
    ) -> Result<Answer<ClaimView>, ClientError> {
        self.read_claim(&LockTarget::lock(namespace, lock), claim, query).await
    }

    /// Releases a claim or removes it from the queue.
    ///
    /// Succeeds even if the claim has already ended or has not reached the server yet. Afterwards, a delayed
    /// request cannot create the claim.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn delete_claim(
        &self,
        namespace: &str,
        lock: &str,
        claim: &str,
    ) -> Result<Answer<()>, ClientError> {
        self.end_claim(&LockTarget::lock(namespace, lock), claim).await
    }

    /// Campaigns in an election with the given candidate id and waits up to the request's `wait_ms` for
    /// leadership. Idempotent by id.
    ///
    /// # Errors
    /// See [`put_claim`](Self::put_claim).
    pub async fn put_candidate(
        &self,
        namespace: &str,
        election: &str,
        candidate: &str,
        request: &ClaimRequest,
    ) -> Result<Answer<ClaimView>, ClientError> {
        read_json(&self.send_claim(&LockTarget::election(namespace, election), candidate, request).await?)
    }

    /// Campaigns in an election with a generated candidate id, like [`post_claim`](Self::post_claim).
    ///
    /// # Errors
    /// See [`put_claim`](Self::put_claim).
    pub async fn post_candidate(
        &self,
        namespace: &str,
        election: &str,
        request: &ClaimRequest,
    ) -> Result<Answer<ClaimView>, ClientError> {
        self.new_claim(&LockTarget::election(namespace, election), request).await
    }

    /// Returns the state of a candidate.
    ///
    /// # Errors
    /// See [`get_claim`](Self::get_claim).
    pub async fn get_candidate(
        &self,
        namespace: &str,
        election: &str,
        candidate: &str,
        query: &ReadQuery,
    ) -> Result<Answer<ClaimView>, ClientError> {
        self.read_claim(&LockTarget::election(namespace, election), candidate, query).await
    }

    /// Resigns leadership or stops campaigning, with the same guarantees as
    /// [`delete_claim`](Self::delete_claim).
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn delete_candidate(
        &self,
        namespace: &str,
        election: &str,
        candidate: &str,
    ) -> Result<Answer<()>, ClientError> {
        self.end_claim(&LockTarget::election(namespace, election), candidate).await
    }

    /// Returns the state of an election.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn get_election(
        &self,
        namespace: &str,
        election: &str,
        query: &ReadQuery,
    ) -> Result<Answer<ElectionView>, ClientError> {
        self.json(Call::get(path::election(namespace, election) + &query.to_query_string())).await
    }
}
