//! The client of a connection, and the admission of its requests.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::Rejection;
use holdfast_node::auth::{Authenticated, Credentials};
use holdfast_node::front_end::ClientConnection;
use holdfast_node::service::{Account, Caller, Demand, Service, ServiceError};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::ZookeeperApi;

/// The time for which a request is repeated while the leader rejects it. The protocol has no error for an overload.
const OVERLOAD_TIMEOUT: Duration = Duration::from_secs(60);
const OVERLOAD_PAUSE: Duration = Duration::from_millis(20);

/// The client of a connection.
pub(crate) struct Client<'a> {
    pub(crate) api: &'a ZookeeperApi,
    pub(crate) service: &'a Arc<Service>,
    pub(crate) connection: &'a ClientConnection,
    /// A token can replace it.
    pub(crate) authenticated: Mutex<Authenticated>,
}

impl<'a> Client<'a> {
    /// Returns a client that the policy denies everything, if it is enforced.
    pub(crate) fn unknown(api: &'a ZookeeperApi, connection: &'a ClientConnection) -> Self {
        let mut authenticated = Authenticated::anonymous();
        authenticated.requester.is_enforced = api.service.config().access.mode.is_enforced();
        Self { api, service: &api.service, connection, authenticated: Mutex::new(authenticated) }
    }

    /// Returns whether the connection may carry a token.
    pub(crate) fn is_confidential(&self) -> bool {
        self.connection.is_tls() || self.api.config.allows_plaintext
    }

    /// Verifies a token, or else the certificate.
    pub(crate) async fn verify(&self, bearer: Option<&[u8]>) -> Result<Authenticated, ServiceError> {
        let credentials = Credentials {
            bearer,
            certificate: self.connection.certificate(),
            is_tls: self.is_confidential(),
            address: Some(self.connection.address()),
        };
        self.service.auth().authenticate(credentials, None).await
    }

    /// Accepts a verified credential, and counts the connection against its account.
    pub(crate) fn accept(&self, authenticated: Authenticated) -> Result<(), ServiceError> {
        *self.authenticated.lock() = authenticated;
        self.connection.mark_identified();
        if let Some(account) = self.account().filter(|_| self.connection.share().get().is_none()) {
            let share = self.service.admission().share_connection(&account, self.api.connections.max())?;
            self.connection.share().get_or_init(|| share);
        }
        Ok(())
    }

    pub(crate) fn account(&self) -> Option<Account> {
        self.service.account(&self.authenticated.lock().requester)
    }

    /// Admits and runs a request, and does so again for as long as it is rejected as an overload.
    pub(crate) async fn run<T, F>(
        &self,
        demand: Demand,
        request: impl Fn(Caller) -> F,
    ) -> Result<T, ServiceError>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        let mut first_rejection = None;
        loop {
            let attempt = async {
                let permit =
                    self.service.admission().admit_demand(self.account().as_ref(), demand.patient()).await?;
                let authenticated = self.authenticated.lock().clone();
                request(Caller::new(authenticated, Arc::new(permit))).await
            };
            let result = attempt.await;
            // An overload has changed nothing, so even a write can be repeated. After another error, it may have been applied.
            if !matches!(result, Err(ServiceError::Overloaded(_)))
                || first_rejection.get_or_insert_with(Instant::now).elapsed() >= OVERLOAD_TIMEOUT
            {
                return result;
            }
            tokio::time::sleep(OVERLOAD_PAUSE).await;
        }
    }

    /// Logs why the client is refused, because the protocol has no place for a reason.
    pub(crate) fn warn(&self, reason: &str) {
        if self.api.refusal_warnings.admits() {
            tracing::warn!(remote = %self.connection.address(), reason, "refused a ZooKeeper client");
        }
    }

    /// Like [`Self::warn`], for an error that a retry would meet again.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others pass by themselves")]
    pub(crate) fn warn_of(&self, error: &ServiceError) {
        match error {
            ServiceError::Unauthenticated(why)
            | ServiceError::Overloaded(why)
            | ServiceError::Cluster(_, why) => self.warn(why),
            ServiceError::Rejected(rejection) => match &**rejection {
                Rejection::Denied(denial) => self.warn(&denial.to_string()),
                Rejection::QuotaExceeded(quota) => self.warn(&quota.to_string()),
                Rejection::Succession(why) => self.warn(&why.to_string()),
                Rejection::Quiet { remaining_ms } => {
                    self.warn(&holdfast_node::service::describe_quiet_period(*remaining_ms));
                }
                _ => {}
            },
            _ => {}
        }
    }
}
