//! `holdfast whoami` and `holdfast can-i`.

use std::process::ExitCode;

use clap::Args;
use holdfast_api::access::{CheckRequest, CheckView, GrantView, QuotaView, Resource, SelfView, Verb};
use holdfast_api::terminal::{self, printable};
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::access::{date, failed, or_dash, put, records};
use crate::target::ClientTarget;
use crate::{failure, output};

/// The flags of `holdfast can-i`.
#[derive(Debug, Args)]
pub struct CanIArgs {
    /// read, write, acquire or break; or, for the whole cluster, monitor, backup or admin
    #[arg(value_name = "VERB")]
    verb: Verb,
    /// keys/NAME, locks/NAME or elections/NAME, where NAME can be a prefix followed by *. Omit it
    /// for the whole cluster
    #[arg(value_name = "KIND/NAME", value_parser = put::parse_resource)]
    resource: Option<(Resource, String)>,
    /// Check another subject's rights. Requires the role admin
    #[arg(long = "as", value_name = "SUBJECT")]
    subject: Option<String>,
}

/// Runs `holdfast whoami`.
///
/// # Errors
/// [`Fatal`] if the node rejects the credential, or cannot be reached.
pub async fn whoami(target: &ClientTarget) -> Result<(), Fatal> {
    let view = target.client().whoami().await;
    let view = view.map_err(|error| failed(target, "get the caller's identity", &error))?.value;
    if let Some(reason) = &view.credential_error {
        output::warning(&format!("the node ignores the credential: {}", printable(reason)));
    }
    output::result(target.output, &view, show_identity)
}

fn show_identity(view: &SelfView) -> Result<(), Fatal> {
    let mut facts = vec![("subject", view.subject.clone())];
    facts.extend((!view.groups.is_empty()).then(|| ("groups", view.groups.join(" "))));
    facts.extend(view.pod.clone().map(|pod| ("pod", pod)));
    facts.extend(view.expires_at.map(|at| ("expires", date(at))));
    facts.push(("access", view.mode.to_string()));
    output::line(&terminal::facts(&facts))?;
    let grant = |GrantView { binding, role, namespace, rules }: &GrantView| {
        vec![role.clone(), namespace.clone(), binding.clone(), records::rules(rules)]
    };
    if view.subject == "admin" {
        output::line("The admin token has all rights.")?;
    } else if view.grants.is_empty() {
        output::line("No binding gives this subject a role.")?;
    } else {
        output::table(
            &["ROLE", "NAMESPACE", "BINDING", "RULES"],
            &view.grants.iter().map(grant).collect::<Vec<_>>(),
        )?;
    }
    if view.quotas.is_empty() {
        return Ok(());
    }
    let quota = |quota: &QuotaView| {
        vec![quota.name.clone(), quota.resource.clone(), or_dash(quota.used), or_dash(quota.limit)]
    };
    output::line("")?;
    output::table(
        &["QUOTA OF", "RESOURCE", "USED", "LIMIT"],
        &view.quotas.iter().map(quota).collect::<Vec<_>>(),
    )
}

/// Runs `holdfast can-i`, which exits with 1 if the right is denied.
pub async fn can_i(args: CanIArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    let CanIArgs { verb, resource, subject } = args;
    let is_cluster_wide = matches!(verb, Verb::Monitor | Verb::Backup | Verb::Admin);
    let (resource, namespace, name) = match (resource, is_cluster_wide) {
        (Some((resource, name)), false) => (resource, Some(target.namespace.clone()), Some(name)),
        (None, true) => (Resource::Cluster, None, None),
        (Some(_), true) => {
            return Err(Fatal::new(
                ExitReason::Usage,
                format!("{verb} applies to the whole cluster; omit KIND/NAME"),
            ));
        }
        (None, false) => {
            return Err(Fatal::new(
                ExitReason::Usage,
                format!("{verb} requires KIND/NAME, such as keys/app or locks/nightly"),
            ));
        }
    };
    let view = target.client().check_access(&CheckRequest { verb, resource, namespace, name, subject }).await;
    let view = view.map_err(|error| failed(target, "check the right", &error))?.value;
    let printed = output::result(target.output, &view, show_decision);
    // A closed standard output ends a command with 0, which must not pass for "yes".
    if view.allowed {
        printed.map(|()| ExitCode::SUCCESS)
    } else {
        Ok(ExitCode::from(ExitReason::Refused.code()))
    }
}

fn show_decision(view: &CheckView) -> Result<(), Fatal> {
    output::line(if view.allowed { "yes" } else { "no" })?;
    if let Some(binding) = &view.binding {
        output::notice(&format!("allowed by binding {}", printable(binding)));
    }
    if let Some(hint) = &view.hint {
        output::notice(&format!("to allow it:{}", failure::indented(hint)));
    }
    Ok(())
}
