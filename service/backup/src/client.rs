//! Builds the S3 client from the `AWS_*` environment variables.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use holdfast_api::text;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::pki;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey, ClientOptions, RetryConfig};
use reqwest::Url;
use rustls::{ClientConfig, RootCertStore};

use crate::error::{STORE_REJECTED, cause};
use crate::requests::Requests;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit for sending a request and receiving the response's head, and for each later read.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for a part, which a slow store takes minutes to receive.
const PART_TIMEOUT: Duration = Duration::from_secs(600);
/// Retries of a request that failed for a temporary cause. They take about two seconds.
const RETRIES: usize = 4;
/// The largest CA bundle.
const CA_BYTES_MAX: u64 = 1 << 20;

/// The variables that each select a source of credentials other than the instance metadata service.
const CREDENTIAL_VARIABLES: [&str; 4] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
];

/// Creates the client for a bucket, and obtains its credentials.
///
/// Unless the variables choose a checksum header, it also returns a client that sends one with each part. A bucket with
/// Object Lock requires that header, and some stores reject it.
pub(crate) async fn connect(
    bucket: &str,
    is_exclusive: Arc<AtomicBool>,
) -> Result<(AmazonS3, Option<AmazonS3>), Fatal> {
    let variables = variables().map_err(usage)?;
    // Backups are deleted one at a time, and not every store has DeleteObjects.
    let mut builder = AmazonS3Builder::new().with_disable_bulk_delete(true);
    for (name, value) in &variables {
        let name = name.replace("AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_METADATA_ENDPOINT");
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    let has_source = CREDENTIAL_VARIABLES.iter().any(|name| variables.contains_key(*name));
    let no_credentials = |why: &str| {
        let advice = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (files in ~/.aws are not read)";
        Fatal::new(ExitReason::Denied, format!("{STORE_REJECTED}: no credentials{why}; {advice}"))
    };
    if !has_source
        && variables.get("AWS_EC2_METADATA_DISABLED").is_some_and(|on| on.eq_ignore_ascii_case("true"))
    {
        return Err(no_credentials(""));
    }
    let builder = builder
        .with_bucket_name(bucket)
        // An `http://` endpoint is always the user's choice. Requests for web identity tokens stay on HTTPS.
        .with_allow_http(true)
        .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() })
        .with_http_connector(Connector {
            tls: tls(variables.get("AWS_CA_BUNDLE")).map_err(usage)?,
            is_exclusive,
        });
    let invalid = |error| usage(format!("invalid AWS_* variables: {}", cause(&error).1));
    let client = builder.clone().build().map_err(invalid)?;
    let with_checksums = (!variables.contains_key("AWS_CHECKSUM_ALGORITHM")).then(|| {
        builder
            .with_credentials(client.credentials().clone())
            .with_checksum_algorithm(Checksum::SHA256)
            .build()
    });
    let source = if has_source { "the identity provider" } else { "the instance metadata service" };
    match client.credentials().get_credential().await {
        Ok(_) => Ok((client, with_checksums.transpose().map_err(invalid)?)),
        Err(error) => Err(no_credentials(&format!(" from {source} ({})", cause(&error).1))),
    }
}

fn usage(why: String) -> Fatal {
    Fatal::new(ExitReason::Usage, why)
}

/// Returns the `AWS_*` variables that are not blank. Values are trimmed, because a Secret often ends with a
/// newline, and checked, because the client panics on one that does not fit in a header or a URL.
fn variables() -> Result<BTreeMap<String, String>, String> {
    let mut variables = BTreeMap::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy();
        let value = value.to_string_lossy();
        let value = value.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
        if !name.starts_with("AWS_") || value.is_empty() {
            continue;
        }
        let is_plain = value.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&byte));
        let problem = match &*name {
            "AWS_ENDPOINT" | "AWS_ENDPOINT_URL" | "AWS_ENDPOINT_URL_S3"
                if !is_plain || !is_endpoint(value) =>
            {
                "must be an http:// or https:// URL without a user name, password or query"
            }
            "AWS_REGION" | "AWS_DEFAULT_REGION"
                if !value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) =>
            {
                "must be the name of a region, such as eu-west-1"
            }
            "AWS_ACCESS_KEY_ID" | "AWS_SESSION_TOKEN" if value.contains(char::is_control) => {
                "contains a line break or another control character"
            }
            _ => {
                variables.insert(name.into_owned(), value.to_owned());
                continue;
            }
        };
        return Err(format!("{name} {problem}"));
    }
    Ok(variables)
}

fn is_endpoint(text: &str) -> bool {
    (text.starts_with("http://") || text.starts_with("https://"))
        && !text.contains(['@', '?', '#'])
        && Url::parse(text).is_ok()
}

/// Trusts the CAs in `bundle`, and those of the system or, if it has none, Mozilla's.
fn tls(bundle: Option<&String>) -> Result<ClientConfig, String> {
    let mut roots = public_roots(rustls_native_certs::load_native_certs().certs);
    if let Some(path) = bundle {
        let pem = File::open(path).map_err(Into::into).and_then(|file| text::read(file, CA_BYTES_MAX));
        let private = pem.map_err(|error| error.to_string());
        let private = private.and_then(|pem| pki::trust_roots(&pem).map_err(|error| error.to_string()));
        roots.extend(private.map_err(|why| format!("AWS_CA_BUNDLE {path}: {why}"))?.roots);
    }
    let builder = ClientConfig::builder_with_provider(pki::provider()).with_safe_default_protocol_versions();
    Ok(builder.map_err(|error| error.to_string())?.with_root_certificates(roots).with_no_client_auth())
}

fn public_roots(system: Vec<rustls::pki_types::CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system);
    if roots.is_empty() {
        roots.add_parsable_certificates(webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned());
    }
    roots
}

/// Creates HTTP clients that use Holdfast's TLS provider.
#[derive(Debug)]
struct Connector {
    tls: ClientConfig,
    is_exclusive: Arc<AtomicBool>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Requests {
            client: self.client(options, READ_TIMEOUT)?,
            for_parts: self.client(options, PART_TIMEOUT)?,
            is_exclusive: Arc::clone(&self.is_exclusive),
        }))
    }
}

impl Connector {
    fn client(&self, options: &ClientOptions, read_timeout: Duration) -> object_store::Result<HttpClient> {
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(self.tls.clone())
            .https_only(options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() != Some("true"))
            // A redirect would send the backup and the session token to another server.
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(read_timeout)
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .build();
        client
            .map(HttpClient::new)
            .map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::public_roots;

    #[test]
    fn a_system_without_ca_certificates_trusts_amazons_root() {
        let is_amazon = |subject: &[u8]| String::from_utf8_lossy(subject).contains("Amazon Root CA 1");
        assert!(public_roots(Vec::new()).roots.iter().any(|root| is_amazon(&root.subject)));
    }
}
