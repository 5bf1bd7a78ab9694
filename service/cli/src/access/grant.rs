//! `holdfast access grant`: a binding of one subject, whose name follows from its contents.

use clap::Args;
use holdfast_api::access::Binding;
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use sha2::{Digest, Sha256};

use crate::access::failed;
use crate::output;
use crate::target::ClientTarget;

/// The namespace of a binding that applies everywhere.
const ALL_NAMESPACES: &str = "*";
/// The built-in roles that cannot be confined to a namespace.
const CLUSTER_ROLES: [&str; 3] = ["monitor", "backup", "admin"];
/// The length at which the readable part of a binding's name is cut.
const READABLE_LENGTH: usize = 64;

#[derive(Debug, Args)]
pub(super) struct GrantArgs {
    /// token:NAME, sa:NAMESPACE/NAME, oidc:ISSUER/SUB, group:ISSUER/NAME, cert:URI or cn:NAME.
    /// One that ends in /* matches a prefix
    #[arg(value_name = "SUBJECT")]
    subject: String,
    /// A built-in role, or one from `holdfast access role list`
    #[arg(value_name = "ROLE")]
    role: String,
    #[command(flatten)]
    scope: BindingScope,
}

// No doc comment: clap would use it as the description of the command that flattens this.
#[derive(Debug, Args)]
pub(super) struct BindingScope {
    /// Give the role in all namespaces, instead of the one of -n
    #[arg(short = 'A', long)]
    all_namespaces: bool,
}

impl BindingScope {
    /// Returns the namespace of a binding of `role`. A binding never applies more widely than the user asked.
    pub(super) fn namespace(&self, role: &str, target: &ClientTarget) -> Result<String, Fatal> {
        let namespace = if self.all_namespaces { ALL_NAMESPACES } else { &target.namespace };
        if CLUSTER_ROLES.contains(&role) && namespace != ALL_NAMESPACES {
            let reason =
                format!("the role {role} applies to the whole cluster; add --all-namespaces to give it");
            return Err(Fatal::new(ExitReason::Usage, reason));
        }
        Ok(namespace.to_owned())
    }
}

pub(super) async fn run(args: &GrantArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let binding = grant(target, &args.subject, &args.role, &args.scope).await?;
    output::result(target.output, &binding, |binding| output::line(&describe(binding)))
}

/// Writes the binding, and returns it.
pub(super) async fn grant(
    target: &ClientTarget,
    subject: &str,
    role: &str,
    scope: &BindingScope,
) -> Result<Binding, Fatal> {
    let namespace = scope.namespace(role, target)?;
    let binding = Binding {
        name: binding_name(subject, role, &namespace),
        role: role.to_owned(),
        subjects: vec![subject.to_owned()],
        namespace,
        ..Binding::default()
    };
    let written = target.client().put_record(&binding).await;
    written.map_err(|error| failed(target, &printable(&format!("grant {role} to {subject}")), &error))?;
    Ok(binding)
}

pub(super) fn describe(binding: &Binding) -> String {
    let Binding { name, role, subjects, namespace, .. } = binding;
    let scope = if namespace == ALL_NAMESPACES {
        "all namespaces".to_owned()
    } else {
        format!("namespace {namespace}")
    };
    format!("{} has the role {role} in {scope} (binding {name})", subjects.join(", "))
}

/// Returns a readable name. The digest keeps different grants from replacing each other.
fn binding_name(subject: &str, role: &str, namespace: &str) -> String {
    let parts = [subject, role, namespace];
    let words = parts.iter().flat_map(|part| part.split(|c: char| !c.is_ascii_alphanumeric()));
    let mut name = words.filter(|word| !word.is_empty()).flat_map(|word| [word, "-"]).collect::<String>();
    name.truncate(READABLE_LENGTH);
    format!("{name}{:.12}", hex::encode(Sha256::digest(parts.join("\n"))))
}

#[cfg(test)]
mod tests {
    use super::binding_name;

    #[test]
    fn grants_that_look_alike_get_different_valid_names() {
        let name = binding_name("sa:a-b/c", "user", "default");
        assert!(name.starts_with("sa-a-b-c-user-default-"), "{name}");
        assert_eq!(name, binding_name("sa:a-b/c", "user", "default"));
        assert_ne!(name, binding_name("sa:a/b-c", "user", "default"));
        let long = binding_name(&format!("cn:{}", "größe ".repeat(80)), "user", "*");
        assert!(long.len() == 76 && long.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'), "{long}");
    }
}
