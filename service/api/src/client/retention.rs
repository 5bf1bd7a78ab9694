//! Calls on the retention of the config history, and erasing from it.

use reqwest::Method;

use crate::{
    client::{Answer, Call, Client, ClientError, Replay},
    config::{EraseRequest, EraseResult, Retention, RetentionChange},
    path,
};

impl Client {
    /// Returns the retention of a namespace, or else of the cluster.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn retention(&self, namespace: Option<&str>) -> Result<Answer<Retention>, ClientError> {
        self.json(Call::get(path::retention(namespace))).await
    }

    /// Changes the retention of a namespace, or else of the cluster.
    ///
    /// # Errors
    /// `out-of-range`, or any other [`ClientError`].
    pub async fn set_retention(
        &self,
        namespace: Option<&str>,
        change: &RetentionChange,
    ) -> Result<Answer<Retention>, ClientError> {
        self.json(Call::new(Method::POST, path::retention(namespace), Replay::ById).with_json(change)).await
    }

    /// Makes a namespace inherit the whole retention of the cluster.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn reset_retention(&self, namespace: &str) -> Result<Answer<Retention>, ClientError> {
        self.json(Call::new(Method::DELETE, path::retention(Some(namespace)), Replay::ById)).await
    }

    /// Erases past values for good, in as many requests as that takes. Current values stay.
    ///
    /// # Errors
    /// Any [`ClientError`]. Some of the values may be erased then; repeat the call.
    pub async fn erase(
        &self,
        namespace: &str,
        request: &EraseRequest,
    ) -> Result<Answer<EraseResult>, ClientError> {
        let mut request = request.clone();
        let mut total = EraseResult::default();
        loop {
            let call = Call::new(Method::POST, self.for_keys(path::erase(namespace)), Replay::ById);
            let mut step: Answer<EraseResult> = self.json(call.with_json(&request)).await?;
            step.value.erased += total.erased;
            step.value.existing += total.existing;
            request.from = step.value.next.take();
            if request.from.is_none() {
                return Ok(step);
            }
            total = step.value;
        }
    }
}
