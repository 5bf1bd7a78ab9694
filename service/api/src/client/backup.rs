//! Backup downloads.
//!
//! If the server cannot continue, it aborts the stream, so only a complete backup ends normally. A download
//! is never resumed, because a new request would return a backup of a different revision.

use std::time::Duration;

use bytes::Bytes;
use reqwest::{Method, header::HeaderMap};

use crate::{
    client::{
        Answer, AttemptError, Client, ClientError, answer_of,
        attempt::{FailedAttempt, RetryTarget, WireRequest},
        clock::CallDeadline,
        hedge::Hedge,
        transport::not_applied_error,
    },
    cluster::NodeId,
    path,
    query::SnapshotQuery,
};

/// The idle timeout of a download. The server reads from its disk, which may be busy.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// A backup that is being downloaded.
#[derive(Debug)]
pub struct Backup {
    response: reqwest::Response,
}

impl Backup {
    /// Returns the next chunk, or `None` once the backup is complete.
    ///
    /// # Errors
    /// [`AttemptError`] if the download is interrupted. The bytes received so far are not a valid backup.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, AttemptError> {
        match tokio::time::timeout(SILENCE_MAX, self.response.chunk()).await {
            Ok(chunk) => chunk.map_err(AttemptError::NoAnswer),
            Err(_) => Err(AttemptError::Silent(SILENCE_MAX)),
        }
    }
}

impl Client {
    /// Starts downloading a backup. The client's deadline applies only to the start of the download.
    ///
    /// # Errors
    /// [`ClientError`] if no endpoint starts sending a backup.
    pub async fn back_up(&self, query: &SnapshotQuery) -> Result<Answer<Backup>, ClientError> {
        self.download(path::CLUSTER_SNAPSHOT.to_owned() + &query.to_query_string(), HeaderMap::new(), true)
            .await
    }

    /// Starts downloading the entries after a standby's last one, or its base if it has none. Only a standby can use them.
    #[doc(hidden)]
    pub async fn follow_log(
        &self,
        standby: NodeId,
        after: Option<&str>,
    ) -> Result<Answer<Backup>, ClientError> {
        self.follow_log_with(standby, &[], after).await
    }

    /// Like [`Self::follow_log`], with the headers in which a standby describes itself. It leaves out a value that is invalid.
    #[doc(hidden)]
    pub async fn follow_log_with(
        &self,
        standby: NodeId,
        headers: &[(&'static str, Option<&str>)],
        after: Option<&str>,
    ) -> Result<Answer<Backup>, ClientError> {
        let valid = |(name, value): &(&'static str, Option<&str>)| {
            Some((super::header_name(name), (*value)?.parse().ok()?))
        };
        let headers = HeaderMap::from_iter(headers.iter().filter_map(valid));
        let path_and_query = match after {
            Some(after) => format!("{}?standby={standby}&after={after}", path::CLUSTER_LOG),
            None => format!("{}?standby={standby}", path::CLUSTER_LOG_BASE),
        };
        // A standby chooses the next endpoint itself.
        self.download(path_and_query, headers, false).await
    }

    async fn download(
        &self,
        path_and_query: String,
        headers: HeaderMap,
        retries: bool,
    ) -> Result<Answer<Backup>, ClientError> {
        let request = WireRequest { method: Method::GET, path_and_query, headers, body: None };
        let deadline = CallDeadline::after(self.timeouts.overall);
        let mut endpoint = self.transport.current();
        let mut attempts = 0;
        let mut tls_faults = 0;
        loop {
            attempts += 1;
            let timeout = deadline.remaining().min(self.timeouts.attempt);
            // Not hedged: a node makes only a few backups at a time.
            let round = Box::pin(self.transport.open(endpoint, &request, timeout, Hedge::Never)).await;
            let (error, retry_after, retry_target) = match round.result {
                Ok(response) => {
                    let metadata = answer_of(response.status().as_u16(), response.headers());
                    return Ok(metadata.map(|()| Backup { response }));
                }
                Err(FailedAttempt::NotApplied { error, retry_after, retry_target }) => {
                    (error, retry_after, retry_target)
                }
                Err(FailedAttempt::Uncertain { error, retry_after, replays: _ }) => {
                    (error, retry_after, RetryTarget::OtherEndpoint)
                }
                Err(FailedAttempt::Final(error)) => return Err(error),
            };
            if retry_target != RetryTarget::SameEndpoint {
                endpoint = self.transport.after(endpoint);
            }
            let pause = self.transport.pause(attempts, retry_after, retry_target);
            if !retries
                || deadline.remaining() <= pause
                || self.transport.is_misconfigured(&mut tls_faults, round.endpoint, &error)
            {
                return Err(not_applied_error(attempts, error));
            }
            tokio::time::sleep(pause).await;
        }
    }
}
