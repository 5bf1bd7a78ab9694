//! The flags that all client commands share, the client built from them, and actionable error messages.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_api::client::{Client, ClientBuilder, ClientError, ClientSettings, WatchError};
use holdfast_api::duration;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::failure;
use crate::lock_run;
use crate::output::Format;
use crate::warnings::ClientWarnings;

/// The default timeout of a call: long enough for several elections, and short enough for interactive use.
const CALL_DEADLINE: Duration = Duration::from_secs(15);
/// Below this timeout, the client's default attempt timeout leaves no time for a second attempt.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The address of a local node. The scheme depends on whether there is a token or a TLS setting.
const ENDPOINT_DEFAULT: &str = "127.0.0.1:7700";

/// The flags that all client commands share, accepted before and after the command's name.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArgs {
    /// API URLs of one or more cluster nodes, tried in order. Behind a proxy, a URL can have a
    /// path. With a token or a TLS setting, host:port means https:// [default: that of the pod's Holdfast volume, or 127.0.0.1:7700]
    #[arg(long, env = "HOLDFAST_ENDPOINT", value_name = "URL[,URL]", value_delimiter = ',', global = true)]
    endpoint: Vec<String>,
    /// Namespace of the locks, elections and keys [default: that of the pod's Holdfast volume, or
    /// default]
    #[arg(short, long, env = "HOLDFAST_NAMESPACE", value_name = "NS", global = true)]
    namespace: Option<String>,
    /// Output format: table, json or yaml. The last two use the field names of the REST API
    #[arg(
        short,
        long,
        value_name = "FORMAT",
        value_enum,
        default_value_t = Format::Table,
        hide_possible_values = true,
        global = true
    )]
    output: Format,
    /// Time limit of each request, including its retries, such as 2s or 1m30s. It does not
    /// shorten --wait, a watch or a backup download [default: 15s; 10s for `lock run` and
    /// `elect run`; 5s to read the cluster status or health]
    // Parsed by `ClientTarget::of`: a bad value in the environment must not stop `holdfast serve`.
    #[arg(long, env = "HOLDFAST_TIMEOUT", value_name = "TIME", global = true)]
    timeout: Option<String>,
    /// File whose first entry is a bearer token: a static token, a JWT or an admin token.
    /// Alternatively, set HOLDFAST_TOKEN to the token itself
    // There is no flag for the token, because every local user can see a process's arguments.
    #[arg(long, env = "HOLDFAST_TOKEN_FILE", value_name = "PATH", global = true)]
    token_file: Option<PathBuf>,
    /// PEM file with the CAs that verify the nodes, instead of the system's
    // Not a `PathBuf`, for which an empty variable is an error.
    #[arg(long, env = "HOLDFAST_CA_FILE", value_name = "PATH", global = true)]
    ca_file: Option<OsString>,
    /// PEM file with a client certificate
    #[arg(long, env = "HOLDFAST_CERT_FILE", value_name = "PATH", global = true)]
    cert_file: Option<OsString>,
    /// PEM file with the key of the client certificate [default: --cert-file]
    #[arg(long, env = "HOLDFAST_KEY_FILE", value_name = "PATH", global = true)]
    key_file: Option<OsString>,
    /// Name that the nodes' certificate must have [default: the endpoint's host]
    #[arg(long, env = "HOLDFAST_TLS_SERVER_NAME", value_name = "NAME", global = true)]
    tls_server_name: Option<String>,
}

impl GlobalArgs {
    /// Replaces the endpoints by that of a command's own argument.
    #[must_use]
    pub fn at(self, endpoint: String) -> Self {
        Self { endpoint: vec![endpoint], ..self }
    }
}

/// A client with its endpoints, credentials and retry settings.
#[derive(Debug, Clone)]
pub struct Endpoints {
    client: Client,
    /// The client with the library's own timeouts.
    base: Client,
    count: usize,
    listed: String,
    /// The credentials and TLS settings, for requests to other nodes.
    builder: ClientBuilder,
    retries: Retries,
}

/// How a command retries its requests.
#[derive(Debug, Clone, Default)]
pub struct Retries {
    /// The value of `--timeout`.
    timeout: Option<Duration>,
    /// Absent if failed attempts are not reported.
    warnings: Option<Arc<ClientWarnings>>,
}

impl Endpoints {
    /// Creates a client with these retry settings, without sending a request.
    ///
    /// # Errors
    /// [`Fatal`] if an endpoint or the token is malformed.
    pub fn new(builder: ClientBuilder, retries: Retries) -> Result<Self, Fatal> {
        let mut client = builder.clone();
        if let Some(warnings) = retries.warnings.clone() {
            let unknown = Arc::clone(&warnings);
            client = client.on_unknown(move |field, value| unknown.report_unknown(field, value));
            client = client.on_retry(move |endpoint, error| warnings.report(endpoint, error));
        }
        let base = client.build().map_err(usage)?;
        let urls: Vec<&str> = base.endpoints().collect();
        let count = urls.len();
        let listed = urls.join(", ");
        let client = limited(&base, retries.timeout.unwrap_or(CALL_DEADLINE), count);
        Ok(Self { client, base, count, listed, builder, retries })
    }

    /// Returns a single node with the same credentials and timeout, and without retry warnings. An address without a scheme is
    /// read like an endpoint, so it gets no token over plain HTTP. Pass one of the membership through [`Self::node_url`].
    pub(crate) fn at_node(&self, address: &str) -> Result<Self, Fatal> {
        let retries = Retries { timeout: self.retries.timeout, warnings: None };
        let url = if self.uses_tls() { self.node_url(address) } else { address.to_owned() };
        let builder = self.builder.clone().endpoints([url]);
        Ok(Self { listed: address.to_owned(), ..Self::new(builder, retries)? })
    }

    /// Returns the same endpoints without retry warnings.
    pub(crate) fn quietly(&self) -> Result<Self, Fatal> {
        Self::new(self.builder.clone(), Retries { timeout: self.retries.timeout, warnings: None })
    }

    /// Returns some of the endpoints.
    pub(crate) fn only(&self, urls: &[&str]) -> Result<Self, Fatal> {
        Self::new(self.builder.clone().endpoints(urls.iter().copied()), self.retries.clone())
    }

    /// Returns a single node whose status is to be read. Over plain HTTP that needs no token, so none is sent.
    pub(crate) fn for_status_of(&self, address: &str, retries: Retries) -> Result<Self, Fatal> {
        let url = self.node_url(address);
        let builder =
            if is_https(&url) { self.builder.clone().endpoints([url]) } else { Client::builder([url]) };
        Ok(Self { listed: address.to_owned(), ..Self::new(builder, retries)? })
    }

    /// Gives the scheme of the endpoints to an address that has none, such as one in the membership.
    pub(crate) fn node_url(&self, address: &str) -> String {
        match (address.contains("://"), self.uses_tls()) {
            (true, _) => address.to_owned(),
            (false, true) => format!("https://{address}"),
            (false, false) => format!("http://{address}"),
        }
    }

    fn uses_tls(&self) -> bool {
        self.base.endpoints().any(is_https)
    }

    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Returns a client that uses `timeout` unless `--timeout` is given.
    pub(crate) fn client_with_default_timeout(&self, timeout: Duration) -> Client {
        limited(&self.base, self.retries.timeout.unwrap_or(timeout), self.count)
    }

    /// Describes a failed call with its operation, endpoints and advice. `what` follows "cannot", as in "get
    /// lock x".
    pub fn failed(&self, what: &str, error: &ClientError) -> Fatal {
        let reason = format!("cannot {what}: {}\n  tried: {}", failure::describe(error), self.listed);
        let advice = failure::advice(error).map(|advice| format!("\n  next:  {advice}")).unwrap_or_default();
        Fatal::new(failure::exit_reason(error), reason + &advice)
    }

    /// Describes an error that the command detected itself, in the same form.
    pub fn refused(&self, exit_reason: ExitReason, what: &str, why: &str, advice: &str) -> Fatal {
        Fatal::new(exit_reason, format!("cannot {what}: {why}\n  tried: {}\n  next:  {advice}", self.listed))
    }
}

/// Limits each call to `timeout`. A silent node must not use up a short timeout before another one is tried.
fn limited(client: &Client, timeout: Duration, endpoints: usize) -> Client {
    // Each command checks its keys itself.
    let client = client.with_deadline(timeout).with_any_key();
    if endpoints > 1 && timeout < SHORT_TIMEOUT { client.with_attempt_timeout(timeout / 2) } else { client }
}

fn parse_timeout(text: &str) -> Result<Duration, Fatal> {
    let why = match duration::parse(text) {
        Ok(Duration::ZERO) => "it must be greater than zero".to_owned(),
        Ok(timeout) => return Ok(timeout),
        Err(error) => error.to_string(),
    };
    Err(Fatal::new(
        ExitReason::Usage,
        format!("invalid value {text:?} for --timeout or HOLDFAST_TIMEOUT: {why}"),
    ))
}

/// The cluster, namespace and output format of a client command.
#[derive(Debug, Clone)]
pub struct ClientTarget {
    endpoints: Endpoints,
    settings: ClientSettings,
    /// The namespace of the locks, elections and keys.
    pub namespace: String,
    pub output: Format,
}

impl ClientTarget {
    /// Builds the target from the flags, without sending a request.
    ///
    /// # Errors
    /// [`Fatal`] if an endpoint or the timeout is malformed, or a file is unusable.
    pub fn of(globals: GlobalArgs) -> Result<Self, Fatal> {
        let timeout =
            globals.timeout.filter(|text| !text.is_empty()).as_deref().map(parse_timeout).transpose()?;
        let path = |value: Option<OsString>| value.filter(|value| !value.is_empty()).map(PathBuf::from);
        // The flags already fall back to their variables; this adds those that have no flag.
        let mut settings = ClientSettings::from_environment().map_err(usage)?;
        settings.endpoints = globals.endpoint;
        settings.default_endpoint = Some(ENDPOINT_DEFAULT.to_owned());
        settings.namespace = globals.namespace;
        settings.token_file = globals.token_file;
        settings.ca_file = path(globals.ca_file);
        settings.cert_file = path(globals.cert_file);
        settings.key_file = path(globals.key_file);
        settings.tls_server_name = globals.tls_server_name.filter(|name| !name.is_empty());
        let retries = Retries { timeout, warnings: Some(Arc::default()) };
        let mut endpoints = Endpoints::new(settings.builder().map_err(usage)?, retries)?;
        if !settings.endpoints.is_empty() {
            endpoints.listed = settings.endpoints.join(", ");
        }
        lock_run::remember_enclosing_grant(&endpoints.client);
        let namespace = endpoints.client.default_namespace().to_owned();
        Ok(Self { endpoints, settings, namespace, output: globals.output })
    }

    /// Returns a target whose reads are stale if `is_stale`.
    pub(crate) fn stale_if(&self, is_stale: bool) -> Self {
        let mut target = self.clone();
        if is_stale {
            target.endpoints.client = self.client().with_stale_reads();
        }
        target
    }

    /// Returns the variables with which a child process reaches the same cluster as the same subject.
    pub(crate) fn child_variables(&self) -> Vec<(&'static str, OsString)> {
        let mut variables = vec![("HOLDFAST_ENDPOINT", self.endpoints.listed.replace(", ", ",").into())];
        if !self.endpoints.uses_tls() {
            return variables;
        }
        let ClientSettings { ca_file, cert_file, key_file, token_file, tls_server_name, .. } = &self.settings;
        variables.extend(tls_server_name.as_ref().map(|name| ("HOLDFAST_TLS_SERVER_NAME", name.into())));
        for (name, path) in [
            ("HOLDFAST_CA_FILE", ca_file),
            ("HOLDFAST_CERT_FILE", cert_file),
            ("HOLDFAST_KEY_FILE", key_file),
            ("HOLDFAST_TOKEN_FILE", token_file),
        ] {
            // A pipe cannot be read again, and the child may change its working directory.
            let path =
                path.as_ref().filter(|path| path.is_file()).and_then(|path| std::path::absolute(path).ok());
            variables.extend(path.map(|path| (name, path.into())));
        }
        variables
    }

    /// Returns the endpoints, without the namespace and output format.
    pub(crate) fn into_endpoints(self) -> Endpoints {
        self.endpoints
    }

    pub const fn client(&self) -> &Client {
        self.endpoints.client()
    }

    /// Returns a client for a session, which uses `timeout` unless `--timeout` is given. Neither limits the
    /// session's keepalives.
    pub(crate) fn session_client(&self, timeout: Duration) -> Client {
        self.endpoints.base.with_deadline(self.endpoints.retries.timeout.unwrap_or(timeout))
    }

    /// Returns the retry settings, for requests to a node that is not among the endpoints.
    pub(crate) fn retries(&self) -> Retries {
        self.endpoints.retries.clone()
    }

    /// Stops the client's warnings. While a command runs under a lock, standard error belongs to it, and a
    /// keepalive must never block on a full pipe.
    pub(crate) fn mute_retry_warnings(&self) {
        if let Some(warnings) = &self.endpoints.retries.warnings {
            warnings.mute();
        }
    }

    /// As [`Endpoints::failed`].
    pub fn failed(&self, what: &str, error: &ClientError) -> Fatal {
        self.endpoints.failed(what, error)
    }

    /// Describes a failed watch.
    pub(crate) fn watch_failed(&self, what: &str, error: WatchError) -> Fatal {
        match error {
            WatchError::Compacted(problem)
            | WatchError::HistoryChanged(problem)
            | WatchError::Gone(problem) => self.failed(what, &ClientError::Problem(problem)),
            WatchError::Failed(error) => self.failed(what, &error),
            WatchError::Ended => Fatal::new(ExitReason::NotFound, format!("cannot {what}: {error}")),
        }
    }

    /// As [`Endpoints::refused`].
    pub fn refused(&self, exit_reason: ExitReason, what: &str, why: &str, advice: &str) -> Fatal {
        self.endpoints.refused(exit_reason, what, why, advice)
    }
}

fn usage(error: impl std::fmt::Display) -> Fatal {
    Fatal::new(ExitReason::Usage, error.to_string())
}

fn is_https(url: &str) -> bool {
    url.get(.."https://".len()).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https://"))
}
