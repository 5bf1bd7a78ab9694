//! Clusters with certificates and an admin token, and shortcuts to their policy.

use anyhow::{Context, Result, ensure};
use holdfast_api::access::{Binding, Record, Token};
use holdfast_api::client::Client;
use holdfast_runtime::tls::AccessMode;
use sha2::{Digest as _, Sha256};

use super::{Cluster, ClusterStatus, REQUEST_TIMEOUT, SETTLE_TIMEOUT};
use crate::harness::security::random_token;
use crate::harness::{Binary, Node, NodeOptions, Polled, Scratch, Security, Shell, poll};

impl Cluster {
    /// Starts `count` voters in `mode`. Even in mode `open`, they have a peer key and an admin token.
    pub async fn start_secure(count: usize, mode: AccessMode) -> Result<Self> {
        Self::start_secured(&Binary::locate()?, count, mode, &Security::generate()?, &NodeOptions::default())
            .await
    }

    /// Like [`Self::start_secure`], with a given binary, files and options.
    pub async fn start_secured(
        binary: &Binary,
        count: usize,
        mode: AccessMode,
        security: &Security,
        options: &NodeOptions,
    ) -> Result<Self> {
        let cluster = Self::launch_secured(binary, count, mode, security, options).await?.formed().await?;
        if mode.is_secure() {
            cluster.wait_policy_ready().await?;
        }
        Ok(cluster)
    }

    /// Like [`Self::start_secured`], but leaves the nodes in the `waiting` phase.
    pub async fn launch_secured(
        binary: &Binary,
        count: usize,
        mode: AccessMode,
        security: &Security,
        options: &NodeOptions,
    ) -> Result<Self> {
        let mut cluster = Self::empty(Scratch::durable()?)?;
        cluster.set_security(security)?;
        for index in 0..count {
            let mut node = Node::new(binary, cluster.scratch.path(), &format!("n{index}"), options.clone())?;
            node.secure(security, mode);
            cluster.nodes.push(node);
            cluster.first_start(index).await?;
        }
        Ok(cluster)
    }

    /// The files of a cluster that was started with some.
    pub const fn security(&self) -> &Security {
        self.security.as_ref().expect("the cluster was started with `start_secure`")
    }

    /// Sets the files for [`Self::restart_in`], and makes the harness use them.
    pub fn set_security(&mut self, security: &Security) -> Result<()> {
        self.http = security.http_builder(Some(security.admin_token()))?.timeout(REQUEST_TIMEOUT).build()?;
        self.security = Some(security.clone());
        Ok(())
    }

    /// Stops a node gracefully, starts it in `mode`, and waits until it serves.
    pub async fn restart_in(&mut self, index: usize, mode: AccessMode) -> Result<()> {
        let security = self.security().clone();
        let node = &mut self.nodes[index];
        if node.is_running()? {
            let status = node.stop().await?;
            ensure!(status.success(), "exited with {status}: {}", node.describe());
        }
        node.secure(&security, mode);
        node.start()?;
        ensure!(self.wait_responding(index).await?, "exited at its start: {}", self.nodes[index].describe());
        self.wait_node_serving(index).await
    }

    /// Waits until every node in a secure mode can store policy records.
    pub async fn wait_policy_ready(&self) -> Result<()> {
        let is_ready =
            |status: &ClusterStatus| status.access.as_ref().is_none_or(|access| access.policy_ready);
        self.wait_members("the policy to be ready", is_ready).await
    }

    /// Waits until every member that responds meets a condition, and at least one does.
    async fn wait_members(&self, what: &str, condition: impl Fn(&ClusterStatus) -> bool) -> Result<()> {
        let met = poll(what, SETTLE_TIMEOUT, async || {
            let mut members = Vec::new();
            for index in 0..self.nodes.len() {
                let status = self.status(index).await.ok();
                members
                    .extend(status.filter(|status| !["waiting", "removed"].contains(&status.phase.as_str())));
            }
            if !members.is_empty() && members.iter().all(&condition) {
                Polled::Ready(())
            } else {
                Polled::NotYet(format!("{members:?}"))
            }
        });
        met.await.map_err(|error| self.explain(error))
    }

    /// A client of all nodes with the admin token.
    pub fn admin(&self) -> Result<Client> {
        self.client(self.security().admin_token())
    }

    /// A client of all nodes with this token.
    pub fn client(&self, token: &str) -> Result<Client> {
        Ok(Client::builder(self.endpoints()).tls(self.security().tls()?).token(token).build()?)
    }

    /// The command line with the endpoints and the CA, but without a credential.
    pub fn shell(&self) -> Result<Shell> {
        let ca_file = self.security().ca_file();
        Ok(Shell::at(&self.endpoints())?.with_env("HOLDFAST_CA_FILE", &ca_file.to_string_lossy()))
    }

    /// Writes a policy record, and waits until every running member has applied it.
    pub async fn put_record(&self, record: &(impl Record + Sync)) -> Result<()> {
        let written = self.admin()?.put_record(record).await;
        let revision = written.with_context(|| format!("put the record {}", record.name()))?.value.revision;
        self.wait_members("the record to be applied", |status| Some(revision) <= status.revision).await
    }

    /// Registers a token for the subject `token:NAME`, without any right, and returns it.
    pub async fn create_token(&self, name: &str) -> Result<String> {
        let token = random_token();
        let sha256 = hex::encode(Sha256::digest(&token));
        self.put_record(&Token { name: name.to_owned(), sha256, ..Token::default() }).await?;
        Ok(token)
    }

    /// Gives a role to a subject, in one namespace or in all. Returns the name of the binding.
    pub async fn bind(&self, subject: &str, role: &str, namespace: Option<&str>) -> Result<String> {
        let namespace = namespace.unwrap_or("*").to_owned();
        let name = format!("{role}-{:.8}", hex::encode(Sha256::digest(format!("{subject} {namespace}"))));
        let role = role.to_owned();
        let subjects = vec![subject.to_owned()];
        self.put_record(&Binding { name: name.clone(), role, subjects, namespace, ..Binding::default() })
            .await?;
        Ok(name)
    }

    /// Registers a token for `token:NAME`, gives it a role, and returns it.
    pub async fn token_with_role(&self, name: &str, role: &str, namespace: Option<&str>) -> Result<String> {
        self.bind(&format!("token:{name}"), role, namespace).await?;
        self.create_token(name).await
    }
}
