//! Client settings from environment variables and from the volume that a Kubernetes pod mounts.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use crate::{
    client::{
        Client, ClientBuilder, SetupError, TlsOptions,
        builder::parse_endpoint,
        credentials::{BearerToken, first_entry},
    },
    text,
};

/// The mount path of a pod's Holdfast volume.
pub const POD_DIR: &str = "/var/run/secrets/holdfast.dev";

/// The settings of a client, as a command line or the environment gives them.
///
/// The pod directory supplies the settings that are absent, from its files `endpoint`, `namespace`, `ca.crt` and
/// `token`. Its token is sent only to its own endpoint, and only over TLS.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct ClientSettings {
    /// The endpoints. `HOLDFAST_ENDPOINT`, separated by commas.
    pub endpoints: Vec<String>,
    /// The endpoint to use if there is neither an endpoint nor a pod directory.
    pub default_endpoint: Option<String>,
    /// The value of [`Client::default_namespace`]. `HOLDFAST_NAMESPACE`.
    pub namespace: Option<String>,
    /// A bearer token. `HOLDFAST_TOKEN`.
    pub token: Option<String>,
    /// A file with a bearer token, which overrides `token`. `HOLDFAST_TOKEN_FILE`.
    pub token_file: Option<PathBuf>,
    /// The CAs to trust instead of the system's. `HOLDFAST_CA_FILE`.
    pub ca_file: Option<PathBuf>,
    /// A client certificate. `HOLDFAST_CERT_FILE`.
    pub cert_file: Option<PathBuf>,
    /// The key of the client certificate, unless it is in `cert_file`. `HOLDFAST_KEY_FILE`.
    pub key_file: Option<PathBuf>,
    /// The name that the server's certificate must have. `HOLDFAST_TLS_SERVER_NAME`.
    pub tls_server_name: Option<String>,
    /// The pod directory, which must then exist. The default is [`POD_DIR`], if it exists. `HOLDFAST_POD_DIR`.
    pub pod_dir: Option<PathBuf>,
}

impl fmt::Debug for ClientSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientSettings").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

impl ClientSettings {
    /// Reads the environment variables. An empty variable counts as unset.
    ///
    /// # Errors
    /// [`SetupError`] if `HOLDFAST_TOKEN` is too long.
    pub fn from_environment() -> Result<Self, SetupError> {
        let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        let path = |name: &str| variable(name).map(PathBuf::from);
        let string = |name: &str| variable(name).map(|value| value.to_string_lossy().into_owned());
        let token_file = path("HOLDFAST_TOKEN_FILE");
        // The variable is often a whole file, from a Secret or `$(cat FILE)`.
        let token = string("HOLDFAST_TOKEN").filter(|_| token_file.is_none()).unwrap_or_default();
        let token = text::first_entry(token.as_bytes())
            .map_err(|error| SetupError::new(format!("HOLDFAST_TOKEN: {error}")))?;
        let endpoints = string("HOLDFAST_ENDPOINT");
        Ok(Self {
            endpoints: endpoints
                .iter()
                .flat_map(|list| list.split(','))
                .map(|url| url.trim().to_owned())
                .collect(),
            default_endpoint: None,
            namespace: string("HOLDFAST_NAMESPACE"),
            token,
            token_file,
            ca_file: path("HOLDFAST_CA_FILE"),
            cert_file: path("HOLDFAST_CERT_FILE"),
            key_file: path("HOLDFAST_KEY_FILE"),
            tls_server_name: string("HOLDFAST_TLS_SERVER_NAME"),
            pod_dir: path("HOLDFAST_POD_DIR"),
        })
    }

    /// Reads the files, and returns a builder with these settings.
    ///
    /// # Errors
    /// [`SetupError`] if a file is unusable, or nothing names an endpoint.
    pub fn builder(&self) -> Result<ClientBuilder, SetupError> {
        let pod = PodVolume::find(self.pod_dir.as_deref())?;
        let in_pod = |name: &str| pod.as_ref().map(|pod| pod.dir.join(name)).filter(|path| path.exists());

        let mut endpoints = self.endpoints.clone();
        if endpoints.is_empty() {
            let endpoint = pod.as_ref().map(|pod| &pod.endpoint).or(self.default_endpoint.as_ref());
            endpoints.push(endpoint.cloned().ok_or_else(|| {
                SetupError::new(format!(
                    "no endpoint: set HOLDFAST_ENDPOINT, or mount the cluster's volume at {POD_DIR}"
                ))
            })?);
        }
        let mut builder = Client::builder(endpoints);
        match (&self.namespace, in_pod("namespace")) {
            (Some(namespace), _) => builder.namespace.clone_from(namespace),
            (None, Some(path)) => builder.namespace = first_entry("namespace file", &path)?,
            (None, None) => {}
        }
        if let Some(tls) = self.tls(self.ca_file.clone().or_else(|| in_pod("ca.crt")))? {
            builder = builder.tls(tls);
        }

        if let Some(path) = &self.token_file {
            let mut token = BearerToken::from_file(path.clone())?;
            token.needs_tls = pod.is_some_and(|pod| is_same_file(path, &pod.dir.join("token")));
            builder.token = Some(Some(token));
        } else if let Some(token) = &self.token {
            builder = builder.token(token);
        } else if let (Some(pod), Some(path), None) = (&pod, in_pod("token"), &self.cert_file) {
            // Not with a client certificate, because a token would take precedence over it.
            let mut token = BearerToken::from_file(path)?;
            token.only_to = Some(parse_endpoint(&pod.endpoint, true)?);
            token.needs_tls = true;
            builder.token = Some(Some(token));
        }
        Ok(builder)
    }

    /// Returns `None` if no setting concerns TLS.
    fn tls(&self, ca_file: Option<PathBuf>) -> Result<Option<TlsOptions>, SetupError> {
        let mut tls = ca_file.map(|path| TlsOptions::default().ca_file(path)).transpose()?;
        match (&self.cert_file, &self.key_file) {
            (Some(cert), key) => {
                tls = Some(tls.unwrap_or_default().identity_files(cert, key.as_ref().unwrap_or(cert))?);
            }
            (None, Some(key)) => return Err(SetupError::file("key file", key, "no certificate file is set")),
            (None, None) => {}
        }
        if let Some(name) = &self.tls_server_name {
            tls = Some(tls.unwrap_or_default().server_name(name)?);
        }
        Ok(tls)
    }
}

/// A mounted pod directory.
struct PodVolume {
    dir: PathBuf,
    endpoint: String,
}

impl PodVolume {
    fn find(given: Option<&Path>) -> Result<Option<Self>, SetupError> {
        let dir = given.unwrap_or_else(|| Path::new(POD_DIR));
        let path = dir.join("endpoint");
        if given.is_none() && !path.exists() {
            return Ok(None);
        }
        let endpoint = first_entry("endpoint file", &path)?;
        if !parse_endpoint(&endpoint, true).is_ok_and(|url| url.scheme() == "https") {
            return Err(SetupError::file("endpoint file", &path, "expected https://host:port"));
        }
        Ok(Some(Self { dir: dir.to_owned(), endpoint }))
    }
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    one == other || one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

impl Client {
    /// Creates a client from the environment variables and the pod directory: see [`ClientSettings`].
    ///
    /// # Errors
    /// [`SetupError`] if nothing names an endpoint, or a setting is unusable.
    pub fn from_environment() -> Result<Self, SetupError> {
        Ok(ClientSettings::from_environment()?.builder()?.build()?)
    }
}
