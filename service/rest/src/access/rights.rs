//! Converts rules and rights between their JSON and the types of the state machine.

use holdfast_api::access::{self as api, CheckRequest, Right};
use holdfast_core::access::{NamePattern, Need, Resource, Rule, Verb};
use holdfast_core::{NamespaceName, limits};

use crate::error::ApiError;
use crate::request::invalid_field;

/// The `namespace` of a binding that applies in all namespaces.
pub(super) const ALL_NAMESPACES: &str = "*";

pub(super) fn scope(namespace: Option<&NamespaceName>) -> String {
    namespace.map_or(ALL_NAMESPACES, NamespaceName::as_str).to_owned()
}

/// Parses the field `namespace` of a body.
pub(super) fn namespace(text: &str) -> Result<NamespaceName, ApiError> {
    NamespaceName::new(text.to_owned()).map_err(|invalid| invalid_field("/namespace", invalid.to_string()))
}

pub(super) fn rule_view(rule: &Rule) -> api::Rule {
    api::Rule {
        verb: rule.verb.to_string().into(),
        resource: rule.resource.to_string().into(),
        name: rule.name.to_string(),
    }
}

/// Parses the rule whose fields are below `pointer`.
pub(super) fn rule(pointer: &str, json: &api::Rule) -> Result<Rule, ApiError> {
    let invalid = |field: &str, why: String| invalid_field(&format!("{pointer}/{field}"), why);
    let verb = json.verb.as_str();
    let resource = json.resource.as_str();
    let Ok(resource) = resource.parse::<Resource>() else {
        return Err(invalid(
            "resource",
            format!("resource must be keys, locks or elections, got {resource:?}"),
        ));
    };
    let Some(verb) = verb.parse::<Verb>().ok().filter(|verb| resource.has(*verb)) else {
        let verbs = if resource == Resource::Keys { "read or write" } else { "read, acquire or break" };
        return Err(invalid("verb", format!("the verb for {resource} must be {verbs}, got {verb:?}")));
    };
    if json.name.is_empty() || json.name.trim_end_matches('*').len() > limits::KEY_BYTES_MAX {
        let why = format!("name must be 1 to {} bytes long; `*` matches every name", limits::KEY_BYTES_MAX);
        return Err(invalid("name", why));
    }
    Ok(Rule { verb, resource, name: NamePattern::parse(&json.name) })
}

/// Parses the right that a check asks about.
pub(super) fn need(asked: &CheckRequest) -> Result<Need, ApiError> {
    let CheckRequest { verb, resource, namespace: within, name, subject: _ } = asked;
    if *resource == api::Resource::Cluster {
        if within.is_some() || name.is_some() {
            return Err(invalid_field("/resource", "a right on the cluster has no namespace and no name"));
        }
        return match verb.as_str() {
            "monitor" => Ok(Need::Monitor),
            "backup" => Ok(Need::Backup),
            "admin" => Ok(Need::Admin),
            other => Err(invalid_field(
                "/verb",
                format!("the verb for the cluster must be monitor, backup or admin, got {other:?}"),
            )),
        };
    }
    let json =
        api::Rule { verb: verb.clone(), resource: resource.clone(), name: name.clone().unwrap_or_default() };
    let rule = rule("", &json)?;
    let within = within.as_deref().ok_or_else(|| invalid_field("/namespace", "namespace is required"))?;
    Ok(Need::Rule { namespace: namespace(within)?, rule })
}

/// Returns a right that satisfies a need. It has no name or no namespace where any would do.
pub(crate) fn right(need: &Need) -> Right {
    let right = |verb, resource, namespace: Option<&NamespaceName>| Right {
        verb,
        resource,
        namespace: namespace.map(|namespace| namespace.as_str().to_owned()),
        name: None,
    };
    match need {
        Need::Rule { namespace, rule } => {
            let api::Rule { verb, resource, name } = rule_view(rule);
            Right { name: Some(name), ..right(verb, resource, Some(namespace)) }
        }
        Need::AnyLock { namespace, verb } => {
            right(verb.to_string().into(), api::Resource::Locks, Some(namespace))
        }
        Need::Namespace(namespace) => right(api::Verb::Read, api::Resource::Keys, Some(namespace)),
        Need::Owner(namespace) => right(api::Verb::Owner, api::Resource::Keys, Some(namespace)),
        Need::Session => right(api::Verb::Acquire, api::Resource::Locks, None),
        Need::Monitor => right(api::Verb::Monitor, api::Resource::Cluster, None),
        Need::Backup => right(api::Verb::Backup, api::Resource::Cluster, None),
        Need::Admin => right(api::Verb::Admin, api::Resource::Cluster, None),
    }
}
