//! The flags that all client commands share, the client built from them, and actionable error messages.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_api::client::{Client, ClientBuilder, ClientError, WatchError};
use holdfast_api::duration;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::failure;
use crate::output::Format;
use crate::warnings::ClientWarnings;

/// The default timeout of a call: long enough for several elections, and short enough for interactive use.
const CALL_DEADLINE: Duration = Duration::from_secs(15);
/// Below this timeout, the client's default attempt timeout leaves no time for a second attempt.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The variable that holds an admin token. There is no flag for it, because every local user can see a
/// process's arguments.
const TOKEN_ENV: &str = "HOLDFAST_TOKEN";

/// The flags that all client commands share, accepted before and after the command's name.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArgs {
    /// API URLs of one or more cluster nodes, tried in order. Behind a proxy, a URL can have a
    /// path
    #[arg(
        long,
        env = "HOLDFAST_ENDPOINT",
        value_name = "URL[,URL]",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:7700",
        global = true
    )]
    endpoint: Vec<String>,
    /// Namespace of the locks, elections and keys
    #[arg(
        short,
        long,
        env = "HOLDFAST_NAMESPACE",
        value_name = "NS",
        default_value = "default",
        global = true
    )]
    namespace: String,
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
    /// File whose first entry is an admin token, for clusters that require one. Alternatively,
    /// set HOLDFAST_TOKEN to the token itself
    #[arg(long, env = "HOLDFAST_TOKEN_FILE", value_name = "PATH", global = true)]
    token_file: Option<PathBuf>,
}

/// A client with its endpoints, admin token and retry settings.
#[derive(Debug)]
pub struct Endpoints {
    client: Client,
    /// The client with the library's own timeouts.
    base: Client,
    count: usize,
    listed: String,
    token: Option<String>,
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
    /// Creates a client with default settings, without sending a request.
    ///
    /// # Errors
    /// [`Fatal`] if an endpoint is malformed.
    pub fn at(endpoints: &[String]) -> Result<Self, Fatal> {
        Self::with_options(endpoints, None, Retries::default())
    }

    /// Creates a client with an optional admin token and these retry settings.
    ///
    /// # Errors
    /// As [`Endpoints::at`].
    pub fn with_options(endpoints: &[String], token: Option<&str>, retries: Retries) -> Result<Self, Fatal> {
        let mut client = Client::builder(endpoints);
        if let Some(warnings) = retries.warnings.clone() {
            let unknown = Arc::clone(&warnings);
            client = client.on_unknown(move |field, value| unknown.report_unknown(field, value));
            client = client.on_retry(move |endpoint, error| warnings.report(endpoint, error));
        }
        let client = token.into_iter().fold(client, ClientBuilder::admin_token);
        let base = client.build().map_err(|error| Fatal::new(ExitReason::Usage, error.to_string()))?;
        let count = endpoints.len();
        let client = limited(&base, retries.timeout.unwrap_or(CALL_DEADLINE), count);
        Ok(Self {
            client,
            base,
            count,
            listed: endpoints.join(", "),
            token: token.map(str::to_owned),
            retries,
        })
    }

    /// Returns a single node with the same admin token and timeout, and without retry warnings.
    ///
    /// # Errors
    /// As [`Endpoints::at`].
    pub(crate) fn at_node(&self, url: &str) -> Result<Self, Fatal> {
        let retries = Retries { timeout: self.retries.timeout, warnings: None };
        Self::with_options(&[url.to_owned()], self.token.as_deref(), retries)
    }

    /// Returns the client.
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
    let client = client.with_deadline(timeout);
    if 1 < endpoints && timeout < SHORT_TIMEOUT { client.with_attempt_timeout(timeout / 2) } else { client }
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
#[derive(Debug)]
pub struct ClientTarget {
    endpoints: Endpoints,
    /// The namespace of the locks, elections and keys.
    pub namespace: String,
    /// The output format.
    pub output: Format,
}

impl ClientTarget {
    /// Builds the target from the flags, without sending a request.
    ///
    /// # Errors
    /// [`Fatal`] if an endpoint or the timeout is malformed, or the token cannot be read.
    pub fn of(globals: GlobalArgs) -> Result<Self, Fatal> {
        let GlobalArgs { endpoint, namespace, output, timeout, token_file } = globals;
        let timeout = timeout.filter(|text| !text.is_empty()).as_deref().map(parse_timeout).transpose()?;
        let token = match token_file {
            Some(path) => Some(first_token(&path)?),
            // The variable is often a whole file, from a Secret or `$(cat FILE)`.
            None => holdfast_api::text::first_entry(std::env::var(TOKEN_ENV).unwrap_or_default().as_bytes())
                .map_err(|error| Fatal::new(ExitReason::Usage, format!("{TOKEN_ENV}: {error}")))?,
        };
        let endpoints = Endpoints::with_options(
            &endpoint,
            token.as_deref(),
            Retries { timeout, warnings: Some(Arc::default()) },
        )?;
        Ok(Self { endpoints, namespace, output })
    }

    /// Returns the number of endpoints.
    pub(crate) const fn endpoint_count(&self) -> usize {
        self.endpoints.count
    }

    /// Returns the endpoints in the format of `--endpoint`.
    pub(crate) fn endpoint_list(&self) -> String {
        self.endpoints.listed.replace(", ", ",")
    }

    /// Returns the endpoints, without the namespace and output format.
    pub(crate) fn into_endpoints(self) -> Endpoints {
        self.endpoints
    }

    /// Returns the client.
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

/// Reads the first token of a file. The file may be the nodes' own, with several entries.
fn first_token(path: &Path) -> Result<String, Fatal> {
    let unusable =
        |why: String| Fatal::new(ExitReason::Usage, format!("--token-file {}: {why}", path.display()));
    let file = std::fs::File::open(path).map_err(|error| unusable(error.to_string()))?;
    let first = holdfast_api::text::first_entry(file).map_err(|error| unusable(error.to_string()))?;
    first.ok_or_else(|| unusable("the file is empty, apart from blank lines and # comments".to_owned()))
}
