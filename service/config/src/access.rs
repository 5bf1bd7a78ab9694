//! Resolves the flags for JWTs and the audit log.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_auth::{
    AccessConfig, AuditLevel, JWT_LIFETIME_HOURS_DEFAULT, JwtConfig, KubernetesConfig, SignInConfig,
    check_issuer,
};
use holdfast_runtime::tls::AccessMode;

use crate::{AccessArgs, ConfigError};

/// The directory in which the kubelet mounts a pod's own token and the API server's CA.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const OUTAGE_GRACE_HOURS_DEFAULT: u64 = 24;
/// One week.
const OUTAGE_GRACE_HOURS_MAX: u64 = 168;
/// One year.
const JWT_LIFETIME_HOURS_MAX: u64 = 8784;

impl AccessArgs {
    fn sign_in(&self) -> Result<SignInConfig, ConfigError> {
        let issuers: Vec<_> = entries(self.console_issuers.as_deref()).map(str::to_owned).collect();
        if let Some(url) = issuers.iter().find(|name| name.contains('/')) {
            return Err(ConfigError::invalid(
                "console-issuers",
                url,
                "it must be the issuer's name in the policy",
            ));
        }
        let scopes = match &self.console_scopes {
            Some(scopes) => entries(Some(scopes)).filter(|scope| *scope != "openid").collect(),
            None => vec!["profile", "email"],
        };
        let scope = [vec!["openid"], scopes].concat().join(" ");
        Ok(SignInConfig { issuers, scope, secrets_dir: self.console_secrets_dir.clone() })
    }

    /// Merges the flags with the file, applies the defaults and validates the result.
    pub(crate) fn resolve(self, file: Self, mode: AccessMode) -> Result<AccessConfig, ConfigError> {
        let merged = Self {
            kubernetes_audience: self.kubernetes_audience.or(file.kubernetes_audience),
            kubernetes_api_url: self.kubernetes_api_url.or(file.kubernetes_api_url),
            kubernetes_token_file: self.kubernetes_token_file.or(file.kubernetes_token_file),
            kubernetes_ca_file: self.kubernetes_ca_file.or(file.kubernetes_ca_file),
            kubernetes_issuers: self.kubernetes_issuers.or(file.kubernetes_issuers),
            kubernetes_issuer_discovery: self
                .kubernetes_issuer_discovery
                .or(file.kubernetes_issuer_discovery),
            kubernetes_issuer_keys: self.kubernetes_issuer_keys.or(file.kubernetes_issuer_keys),
            jwt_lifetime_hours: self.jwt_lifetime_hours.or(file.jwt_lifetime_hours),
            oidc_clients: self.oidc_clients.or(file.oidc_clients),
            console_issuers: self.console_issuers.or(file.console_issuers),
            console_scopes: self.console_scopes.or(file.console_scopes),
            console_secrets_dir: self.console_secrets_dir.or(file.console_secrets_dir),
            outage_grace_hours: self.outage_grace_hours.or(file.outage_grace_hours),
            audit_file: self.audit_file.or(file.audit_file),
            audit_level: self.audit_level.or(file.audit_level),
        };
        let is_audited = mode.is_secure() || merged.audit_file.is_some();
        Ok(AccessConfig {
            mode,
            audit_level: merged.audit_level.or(is_audited.then_some(AuditLevel::Admin)),
            audit_file: merged.audit_file.clone(),
            sign_in: merged.sign_in()?,
            jwt: merged.jwt()?,
            kubernetes: merged.kubernetes(mode)?,
        })
    }

    fn jwt(&self) -> Result<JwtConfig, ConfigError> {
        let lifetime_hours = self.jwt_lifetime_hours.unwrap_or(JWT_LIFETIME_HOURS_DEFAULT);
        if !(1..=JWT_LIFETIME_HOURS_MAX).contains(&lifetime_hours) {
            let why = format!("it must be from 1 to {JWT_LIFETIME_HOURS_MAX}");
            return Err(ConfigError::invalid("jwt-lifetime-hours", lifetime_hours, why));
        }
        let clients = entries(self.oidc_clients.as_deref()).map(|entry| {
            let pair = entry.split_once('=').map(|(issuer, client)| (issuer.trim(), client.trim()));
            // A URL in place of the name would match no issuer, and so restrict nothing.
            let is_name = |issuer: &str| !issuer.is_empty() && !issuer.contains('/');
            let (issuer, client) =
                pair.filter(|(issuer, client)| is_name(issuer) && !client.is_empty()).ok_or_else(|| {
                    ConfigError::invalid(
                        "oidc-clients",
                        entry,
                        "it must be ISSUER=CLIENT, with the issuer's name in the policy",
                    )
                })?;
            Ok((issuer.to_owned(), client.to_owned()))
        });
        Ok(JwtConfig { lifetime_hours, clients: clients.collect::<Result<_, ConfigError>>()? })
    }

    fn kubernetes(self, mode: AccessMode) -> Result<Option<KubernetesConfig>, ConfigError> {
        let Some(audience) = self.kubernetes_audience else {
            let path = |path: PathBuf| path.display().to_string();
            let dependent = [
                ("kubernetes-api-url", self.kubernetes_api_url),
                ("kubernetes-token-file", self.kubernetes_token_file.map(path)),
                ("kubernetes-ca-file", self.kubernetes_ca_file.map(path)),
                ("kubernetes-issuers", self.kubernetes_issuers.map(|issuers| issuers.join(","))),
                ("kubernetes-issuer-discovery", self.kubernetes_issuer_discovery.map(|on| on.to_string())),
                ("kubernetes-issuer-keys", self.kubernetes_issuer_keys.map(|keys| keys.join(","))),
                ("outage-grace-hours", self.outage_grace_hours.map(|hours| hours.to_string())),
            ];
            return match dependent.into_iter().find_map(|(flag, value)| Some((flag, value?))) {
                Some((flag, value)) => {
                    Err(ConfigError::invalid(flag, value, "it requires --kubernetes-audience"))
                }
                None => Ok(None),
            };
        };
        let invalid_audience = |why: &str| ConfigError::invalid("kubernetes-audience", &audience, why);
        if !mode.is_secure() {
            return Err(invalid_audience("it requires --access permissive or --access enforced"));
        }
        if audience.is_empty() || !audience.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid_audience("it must be one or more visible ASCII characters"));
        }
        let api_url = self.kubernetes_api_url.or_else(in_cluster_url).ok_or_else(|| {
            invalid_audience("KUBERNETES_SERVICE_HOST is not set; outside a pod, set --kubernetes-api-url")
        })?;
        // The address is not repeated, because it may be invalid for containing a password.
        check_issuer(&api_url, None).map_err(|why| ConfigError::invalid("kubernetes-api-url", "URL", why))?;
        let hours = self.outage_grace_hours.unwrap_or(OUTAGE_GRACE_HOURS_DEFAULT);
        if hours > OUTAGE_GRACE_HOURS_MAX {
            let why = format!("it must be from 0 to {OUTAGE_GRACE_HOURS_MAX}");
            return Err(ConfigError::invalid("outage-grace-hours", hours, why));
        }
        let issuer_keys =
            entries(self.kubernetes_issuer_keys.as_deref()).map(issuer_keys).collect::<Result<_, _>>()?;
        let mounted = |name| PathBuf::from(SERVICE_ACCOUNT_DIR).join(name);
        Ok(Some(KubernetesConfig {
            audience,
            api_url,
            token_file: self.kubernetes_token_file.unwrap_or_else(|| mounted("token")),
            ca_file: self.kubernetes_ca_file.unwrap_or_else(|| mounted("ca.crt")),
            outage_grace: Duration::from_secs(hours * 3600),
            other_issuers: entries(self.kubernetes_issuers.as_deref()).map(str::to_owned).collect(),
            issuer_discovery: self.kubernetes_issuer_discovery.unwrap_or(true),
            issuer_keys,
        }))
    }
}

/// Parses an entry of `--kubernetes-issuer-keys`, and checks its file.
fn issuer_keys(entry: &str) -> Result<(String, PathBuf), ConfigError> {
    let invalid = |why: String| ConfigError::invalid("kubernetes-issuer-keys", entry, why);
    let (issuer, file) = entry.split_once('=').ok_or_else(|| invalid("expected URL=FILE".to_owned()))?;
    check_issuer(issuer, None).map_err(invalid)?;
    holdfast_auth::read_keys(issuer, file.as_ref()).map_err(invalid)?;
    Ok((issuer.to_owned(), PathBuf::from(file)))
}

/// Returns the entries of a list that are not blank.
fn entries(list: Option<&[String]>) -> impl Iterator<Item = &str> {
    list.into_iter().flatten().map(|entry| entry.trim()).filter(|entry| !entry.is_empty())
}

/// Returns the address of the API server that Kubernetes gives to every pod.
fn in_cluster_url() -> Option<String> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").unwrap_or_else(|_| "443".to_owned());
    Some(if host.contains(':') {
        format!("https://[{host}]:{port}")
    } else {
        format!("https://{host}:{port}")
    })
}

#[cfg(test)]
mod tests {
    use holdfast_runtime::tls::AccessMode::{Enforced, Open};

    use super::{AccessArgs, AuditLevel};

    #[test]
    fn an_open_node_has_an_audit_log_only_on_request() {
        let level = |args: AccessArgs, mode| args.resolve(AccessArgs::default(), mode).unwrap().audit_level;
        assert_eq!(level(AccessArgs::default(), Open), None);
        assert_eq!(level(AccessArgs::default(), Enforced), Some(AuditLevel::Admin));
        let with_file = AccessArgs { audit_file: Some("audit.log".into()), ..AccessArgs::default() };
        assert_eq!(level(with_file, Open), Some(AuditLevel::Admin));
    }

    #[test]
    fn unusable_kubernetes_settings_name_their_flag() {
        let valid = AccessArgs {
            kubernetes_audience: Some("prod.data.holdfast".into()),
            kubernetes_api_url: Some("https://127.0.0.1:1".into()),
            ..AccessArgs::default()
        };
        assert!(AccessArgs::default().resolve(valid.clone(), Enforced).unwrap().kubernetes.is_some());
        let with_clients =
            |entry: &str| AccessArgs { oidc_clients: Some(vec![entry.into()]), ..valid.clone() };
        let with_url = |url: &str| AccessArgs { kubernetes_api_url: Some(url.into()), ..valid.clone() };
        for (args, mode, expected) in [
            (valid.clone(), Open, "requires --access"),
            (
                AccessArgs { kubernetes_audience: None, ..valid.clone() },
                Enforced,
                "requires --kubernetes-audience",
            ),
            (AccessArgs { outage_grace_hours: Some(169), ..valid.clone() }, Enforced, "from 0 to 168"),
            (AccessArgs { jwt_lifetime_hours: Some(0), ..valid.clone() }, Enforced, "from 1 to 8784"),
            (with_clients("corp"), Enforced, "ISSUER=CLIENT"),
            (with_clients("https://login.test=cli"), Enforced, "the issuer's name"),
            (with_url("http://127.0.0.1:1"), Enforced, "https://"),
            (with_url("https://me:hunter2@127.0.0.1:1"), Enforced, "--kubernetes-api-url"),
        ] {
            let error = args.resolve(AccessArgs::default(), mode).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
