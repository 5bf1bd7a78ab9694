//! The flags of the `put` commands, which create or replace a policy record.

use std::fs::File;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use holdfast_api::access::{Binding, Issuer, Quota, Resource, Role, Rule};
use holdfast_api::text;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::pki;

use crate::access::grant::BindingScope;
use crate::target::ClientTarget;

/// The largest file that `--issuer-ca-file` reads, in bytes.
const CA_FILE_BYTES_MAX: u64 = 1 << 20;

/// Flags that describe a record.
pub(super) trait RecordArgs {
    type Record;

    fn into_record(self, target: &ClientTarget) -> Result<Self::Record, Fatal>;
}

/// Create or replace a role
///
/// A rule is VERB:KIND/NAME. KIND is keys, locks or elections, and NAME is an exact name or
/// a prefix followed by *. Each verb includes those before it: read and write for keys;
/// read, acquire and break for locks and elections. The verb publish, for releases of keys, includes only read.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  holdfast access role put deployer --rule 'write:keys/app/*' --rule acquire:locks/deploy")]
pub(super) struct RoleArgs {
    /// Name of the role
    #[arg(value_name = "NAME")]
    name: String,
    /// What the role allows; can be repeated
    #[arg(long = "rule", value_name = "VERB:KIND/NAME", required = true, value_parser = parse_rule)]
    rules: Vec<Rule>,
}

impl RecordArgs for RoleArgs {
    type Record = Role;

    fn into_record(self, _: &ClientTarget) -> Result<Role, Fatal> {
        Ok(Role { name: self.name, rules: self.rules, ..Role::default() })
    }
}

fn parse_rule(text: &str) -> Result<Rule, String> {
    let (verb, resource) = text.split_once(':').ok_or("expected VERB:KIND/NAME, such as read:keys/app/*")?;
    let (resource, name) = parse_resource(resource)?;
    Ok(Rule { verb: verb.parse().map_err(|error| format!("VERB: {error}"))?, resource, name })
}

/// Parses `KIND/NAME`.
pub(super) fn parse_resource(text: &str) -> Result<(Resource, String), String> {
    match text.split_once('/').and_then(|(kind, name)| Some((kind.parse().ok()?, name))) {
        Some((resource, name)) if resource != Resource::Cluster && !name.is_empty() => {
            Ok((resource, name.to_owned()))
        }
        Some(_) | None => {
            Err("expected keys/NAME, locks/NAME or elections/NAME; NAME can be * for all".to_owned())
        }
    }
}

/// Create or replace a binding
///
/// The role applies in the namespace of -n, or in all namespaces.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  holdfast access binding put deployers --role deployer --subject token:ci --subject 'sa:ci/*' -n shop")]
pub(super) struct BindingArgs {
    /// Name of the binding
    #[arg(value_name = "NAME")]
    name: String,
    /// Name of the role
    #[arg(long, value_name = "ROLE")]
    role: String,
    /// A subject, or a prefix of subjects that ends in /*; can be repeated
    #[arg(long = "subject", value_name = "SUBJECT", required = true)]
    subjects: Vec<String>,
    #[command(flatten)]
    scope: BindingScope,
}

impl RecordArgs for BindingArgs {
    type Record = Binding;

    fn into_record(self, target: &ClientTarget) -> Result<Binding, Fatal> {
        let Self { name, role, subjects, scope } = self;
        Ok(Binding { namespace: scope.namespace(&role, target)?, name, role, subjects, ..Binding::default() })
    }
}

/// Create or replace an OIDC issuer
///
/// Its tokens authenticate the subjects oidc:NAME/SUB and group:NAME/GROUP.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  holdfast access issuer put corp --url https://login.example.com --audience holdfast")]
pub(super) struct IssuerArgs {
    /// Name of the issuer in subjects
    #[arg(value_name = "NAME")]
    name: String,
    /// The issuer's https URL, exactly as in the iss claim
    #[arg(long, value_name = "URL")]
    url: String,
    /// The audience that a token must have
    #[arg(long, value_name = "AUDIENCE")]
    audience: String,
    /// The claim that lists a user's groups [default: groups are not read]
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// PEM file with the CAs that verify the issuer's server [default: the nodes' system CAs]
    #[arg(long, value_name = "PATH")]
    issuer_ca_file: Option<PathBuf>,
}

impl RecordArgs for IssuerArgs {
    type Record = Issuer;

    fn into_record(self, _: &ClientTarget) -> Result<Issuer, Fatal> {
        let Self { name, url, audience, groups_claim, issuer_ca_file } = self;
        let ca = issuer_ca_file.as_deref().map(read_certificates).transpose()?;
        Ok(Issuer { name, url, audience, groups_claim, ca, ..Issuer::default() })
    }
}

/// Returns only the certificates of a file, so that a key beside them is never uploaded.
fn read_certificates(path: &Path) -> Result<String, Fatal> {
    let unusable =
        |why: String| Fatal::new(ExitReason::Usage, format!("--issuer-ca-file {}: {why}", path.display()));
    let file = File::open(path).map_err(|error| unusable(error.to_string()))?;
    let pem = text::read(file, CA_FILE_BYTES_MAX).map_err(|error| unusable(error.to_string()))?;
    let certificates = pki::inspect(&pem).map_err(|error| unusable(error.to_string()))?;
    Ok(certificates.into_iter().map(|certificate| certificate.pem).collect())
}

/// Create or replace a quota
///
/// A limit that is not given has its default. If several quotas have the same target, the
/// highest limit applies. `holdfast whoami` shows the limits and their usage.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("quota-target").required(true).multiple(true),
    after_help = "Examples:
  holdfast access quota put billing --for-namespace billing --bytes 1GiB --keys 500000
  holdfast access quota put importer --for-account token:importer --unlimited"
)]
pub(super) struct QuotaArgs {
    /// Name of the quota
    #[arg(value_name = "NAME")]
    name: String,
    /// The namespace whose limits to set
    #[arg(long, value_name = "NS", group = "quota-target")]
    for_namespace: Option<String>,
    /// The account whose limits to set: sa:NAMESPACE/* for ServiceAccounts, or another subject
    #[arg(long, value_name = "ACCOUNT", group = "quota-target")]
    for_account: Option<String>,
    /// Remove all limits
    #[arg(
        long,
        conflicts_with_all = ["bytes", "keys", "claims", "sessions", "writes_per_second", "write_bytes_per_second"]
    )]
    unlimited: bool,
    /// Size of the namespace's current keys and values, such as 512MiB
    #[arg(long, value_name = "SIZE", requires = "for_namespace", value_parser = parse_size)]
    bytes: Option<u64>,
    /// Number of keys in the namespace
    #[arg(long, value_name = "N", requires = "for_namespace")]
    keys: Option<u64>,
    /// Number of claims and lock delays in the namespace
    #[arg(long, value_name = "N", requires = "for_namespace")]
    claims: Option<u64>,
    /// Number of the account's sessions
    #[arg(long, value_name = "N", requires = "for_account")]
    sessions: Option<u64>,
    /// The account's writes per second on each node
    #[arg(long, value_name = "N", requires = "for_account")]
    writes_per_second: Option<u64>,
    /// The account's bytes written per second on each node
    #[arg(long, value_name = "SIZE", requires = "for_account", value_parser = parse_size)]
    write_bytes_per_second: Option<u64>,
}

impl RecordArgs for QuotaArgs {
    type Record = Quota;

    fn into_record(self, _: &ClientTarget) -> Result<Quota, Fatal> {
        Ok(Quota {
            name: self.name,
            namespace: self.for_namespace,
            account: self.for_account,
            unlimited: self.unlimited,
            bytes: self.bytes,
            keys: self.keys,
            claims: self.claims,
            sessions: self.sessions,
            writes_per_second: self.writes_per_second,
            write_bytes_per_second: self.write_bytes_per_second,
            ..Quota::default()
        })
    }
}

pub(crate) fn parse_size(text: &str) -> Result<u64, &'static str> {
    const EXPECTED: &str = "expected a whole number of bytes, KiB, MiB or GiB, such as 512MiB";
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor: u64 = match unit {
        "" | "B" => 1,
        "KiB" | "Ki" => 1 << 10,
        "MiB" | "Mi" => 1 << 20,
        "GiB" | "Gi" => 1 << 30,
        _ => return Err(EXPECTED),
    };
    number.parse::<u64>().ok().and_then(|number| number.checked_mul(factor)).ok_or(EXPECTED)
}

#[cfg(test)]
mod tests {
    use super::{parse_rule, parse_size};
    use crate::access::records::rules;

    #[test]
    fn a_rule_is_shown_as_it_is_written() {
        for text in ["write:keys/app/*", "break:locks/*", "acquire:elections/a:b/c"] {
            assert_eq!(rules(&[parse_rule(text).unwrap()]), text);
        }
        for (text, cause) in [
            ("read", "VERB:KIND/NAME"),
            ("look:keys/a", "expected one of read, write"),
            ("read:keys", "keys/NAME"),
            ("read:keys/", "keys/NAME"),
            ("read:key/a", "keys/NAME"),
            ("admin:cluster/a", "keys/NAME"),
        ] {
            assert!(parse_rule(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn a_size_has_an_optional_binary_unit() {
        assert_eq!(["0", "7", "2KiB", "1Gi"].map(parse_size), [Ok(0), Ok(7), Ok(2_048), Ok(1 << 30)]);
        for text in ["", "MiB", "1.5GiB", "1GB", "-1", "99999999999999GiB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
