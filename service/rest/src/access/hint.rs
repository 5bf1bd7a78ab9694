//! The `hint` of a 403: the command or the manifest that would grant the missing right.

use std::fmt::Write as _;

use axum::body::Body;
use axum::response::Response;
use holdfast_api::Problem;
use holdfast_api::access::{Resource, Right};
use holdfast_core::access::Subject;
use holdfast_node::service::Service;
use http_body_util::{BodyExt as _, Collected};

use crate::request::digest;

/// Adds the hint to a 403 that names a missing right.
pub(crate) async fn add(service: &Service, subject: &Subject, response: Response) -> Response {
    let (mut parts, body) = response.into_parts();
    let mut bytes = body.collect().await.map(Collected::to_bytes).unwrap_or_default();
    if let Ok(mut problem) = serde_json::from_slice::<Problem>(&bytes)
        && let Some(right) = &problem.missing
    {
        problem.hint = Some(text(service, subject, right));
        bytes = serde_json::to_vec(&problem).expect("a problem holds only plain data").into();
        parts.headers.remove(http::header::CONTENT_LENGTH);
    }
    Response::from_parts(parts, Body::from(bytes))
}

/// Returns a `HoldfastAccess` for a ServiceAccount of a cluster that the operator runs, and a command otherwise.
pub(super) fn text(service: &Service, subject: &Subject, right: &Right) -> String {
    // A `HoldfastAccess` has no rule with these verbs.
    let keys =
        service.auth().kubernetes_keys().filter(|_| !matches!(right.verb.as_str(), "publish" | "report"));
    let manifest = keys.and_then(|keys| manifest(&keys.audience, subject.as_str(), right));
    manifest.unwrap_or_else(|| command(subject.as_str(), right))
}

/// Returns the weakest built-in role that has the right.
fn role(right: &Right) -> &str {
    match right.verb.as_str() {
        "read" => "viewer",
        "write" | "acquire" => "user",
        "break" => "owner",
        role => role,
    }
}

fn shell_word(text: &str) -> String {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/._@-".contains(&byte));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

fn command(subject: &str, right: &Right) -> String {
    let subject = shell_word(subject);
    let scope = match &right.namespace {
        Some(namespace) => format!(" -n {namespace}"),
        None if right.resource == Resource::Cluster => " --all-namespaces".to_owned(),
        None => String::new(),
    };
    let verb = right.verb.as_str();
    let reads_keys = verb == "read" && right.resource == Resource::Keys && right.name.is_some();
    if reads_keys || matches!(verb, "publish" | "report") {
        // The built-in roles with these verbs allow far more, except that `viewer` reads no secret values.
        let name = right.name.as_deref().and_then(|name| name.split_inclusive('*').next()).unwrap_or("*");
        let role = format!("{verb}er-{}", hex::encode(&digest(&[name.as_bytes()])[..4]));
        let rule = shell_word(&format!("{verb}:keys/{name}"));
        return format!(
            "holdfast access role put {role} --rule {rule} && holdfast access grant {subject} {role}{scope}"
        );
    }
    format!("holdfast access grant {subject} {}{scope}", role(right))
}

/// The operator's audience is `CLUSTER.NAMESPACE.holdfast`.
fn manifest(audience: &str, subject: &str, right: &Right) -> Option<String> {
    let (cluster, cluster_namespace) = audience.strip_suffix(".holdfast")?.rsplit_once('.')?;
    let (account_namespace, _) = subject.strip_prefix("sa:")?.split_once('/')?;
    let mut spec = format!("  clusterRef: {}\n  subjects: [{}]\n", quoted(cluster), quoted(subject));
    if let Some(namespace) = &right.namespace {
        writeln!(spec, "  namespace: {}", quoted(namespace)).ok()?;
    }
    let Right { verb, resource, name, .. } = right;
    // A key may contain `*`, but a rule can have it only at its end.
    match name.as_deref().and_then(|name| name.split_inclusive('*').next()) {
        Some(name) => {
            writeln!(spec, "  rules: [{{verb: {verb}, resource: {resource}, name: {}}}]", quoted(name))
        }
        None => writeln!(spec, "  role: {}", role(right)),
    }
    .ok()?;
    // Applying one hint must not replace the grant of another.
    let suffix = hex::encode(&digest(&[spec.as_bytes()])[..4]);
    Some(format!(
        "apiVersion: holdfast.dev/v1alpha1\nkind: HoldfastAccess\nmetadata: {{name: {}, namespace: {}}}\nspec:\n{spec}",
        quoted(&format!("{account_namespace}-{suffix}")),
        quoted(cluster_namespace),
    ))
}

/// Returns a YAML string in printable ASCII.
fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        ' '..='~' => c.to_string(),
        _ => format!("\\U{:08x}", u32::from(c)),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

#[cfg(test)]
mod tests {
    use holdfast_api::access::Verb;

    use super::{Resource, Right, command, manifest};

    fn write(name: &str) -> Right {
        let namespace = Some("billing".to_owned());
        let name = Some(name.to_owned());
        Right { verb: Verb::Write, resource: Resource::Keys, namespace, name }
    }

    #[test]
    fn a_subject_is_one_word_of_the_command() {
        assert_eq!(command("token:ci", &write("a")), "holdfast access grant token:ci user -n billing");
        let publish = command("token:ci", &Right { verb: Verb::Publish, ..write("a/*") });
        assert!(
            publish.contains("--rule 'publish:keys/a/*' && holdfast access grant token:ci publisher-"),
            "{publish}"
        );
        let backup = Right { verb: Verb::Backup, resource: Resource::Cluster, ..Right::default() };
        assert_eq!(
            command("cn:O'Neil $HOME", &backup),
            r"holdfast access grant 'cn:O'\''Neil $HOME' backup --all-namespaces"
        );
    }

    #[test]
    fn a_name_is_one_string_of_the_manifest() {
        let text = manifest("prod.data.holdfast", "sa:shop/web", &write("a\"}]\\\u{2028}#")).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert!(
            lines[2].starts_with("metadata: {name: \"shop-") && lines[2].ends_with("namespace: \"data\"}")
        );
        let spec = [
            r#"  clusterRef: "prod""#,
            r#"  subjects: ["sa:shop/web"]"#,
            r#"  namespace: "billing""#,
            r#"  rules: [{verb: write, resource: keys, name: "a\"}]\\\U00002028#"}]"#,
        ];
        assert_eq!(lines[4..], spec);
        let other = manifest("prod.data.holdfast", "sa:shop/web", &write("b")).unwrap();
        assert_ne!(other.lines().nth(2), Some(lines[2]));
        assert_eq!(manifest("prod.data.holdfast", "token:ci", &write("a")), None);
        assert!(
            manifest("prod.data.holdfast", "sa:shop/web", &write("a*b")).unwrap().contains(r#"name: "a*"}"#)
        );
        assert_eq!(manifest("my-audience", "sa:shop/web", &write("a")), None);
    }
}
