//! Tests validation errors and the defaults of the image.

use holdfast_crds::cluster::{ImageSpec, PullPolicy, PullSecret};
use holdfast_crds::{HoldfastCluster, HoldfastClusterStatus};
use serde_json::{Value, json};

use super::{inherited_image, validate};
use crate::cluster::desired::Desired;

const DIGEST: &str = "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

fn cluster(spec: &Value) -> HoldfastCluster {
    let metadata = json!({"name": "prod", "namespace": "infra", "uid": "u-1", "generation": 3});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("it is a cluster")
}

/// The image of an operator with this tag.
fn operator(tag: &str) -> ImageSpec {
    ImageSpec {
        repository: Some("example/holdfast".to_owned()),
        tag: Some(tag.to_owned()),
        ..ImageSpec::default()
    }
}

fn faults(spec: &Value) -> Vec<String> {
    let faults = validate(&cluster(spec), &operator("1.0")).err().into_iter().flatten();
    faults.map(|fault| fault.to_string()).collect()
}

fn wanted(cluster: &HoldfastCluster, defaults: &ImageSpec) -> Desired {
    validate(cluster, defaults).expect("the resource is valid")
}

#[test]
fn errors_in_the_security_settings_name_their_field() {
    let fields = |mut security: Value| {
        security["mode"] = json!("Enforced");
        let faults = faults(&json!({"security": security}));
        faults.iter().map(|fault| fault.split(':').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let names = json!(["locks.example.com", "*.example.com", "10.0.0.7", "fd00::7"]);
    assert_eq!(fields(json!({"tenants": ["*", "shop"], "tls": {"extraNames": names}})), [""; 0]);
    for name in ["https://example.com", "a..b", "Example.com", "a.*.com", "host:7700"] {
        assert_eq!(
            fields(json!({"tls": {"extraNames": [name]}})),
            ["spec.security.tls.extraNames"],
            "{name}"
        );
    }
    assert_eq!(fields(json!({"tls": {"secretName": "prod-tls"}})), ["spec.security.tls.secretName"]);
    assert_eq!(fields(json!({"clientCA": {}})), ["spec.security.clientCA"]);
    let issuer = json!({"name": "sso", "url": "https://sso.example", "audience": "locks", "ca": "not PEM"});
    assert_eq!(fields(json!({"issuers": [issuer]})), ["spec.security.issuers[0].ca"]);
}

#[test]
fn an_empty_spec_is_a_cluster_of_three() {
    let desired = wanted(&cluster(&json!({})), &operator("1.0"));
    assert_eq!(desired.size.voters(), 3);
    assert_eq!((desired.identity.uid.as_str(), desired.identity.generation), ("u-1", 3));
    assert_eq!(desired.pods.image.reference, "example/holdfast:1.0");
    assert_eq!(desired.pods.image.pull_policy, PullPolicy::IfNotPresent);
    assert!(!desired.is_deleting && !desired.is_paused && !desired.is_hibernating);
}

#[test]
fn each_error_names_its_field_and_remedy() {
    for (spec, message) in [
        (
            json!({"replicas": 0}),
            "spec.replicas: must be at least 1; set `spec.hibernate` to stop all members and keep their data",
        ),
        (json!({"replicas": -3}), "spec.replicas: must be 1, 3, 5 or 7"),
        (json!({"replicas": 4}), "spec.replicas: 4 members tolerate no more failures than 3; use 3 or 5"),
        (json!({"replicas": 9}), "spec.replicas: must be at most 7, because every write waits for a quorum"),
        (
            json!({"resources": {"requests": {"memory": "3Gi"}, "limits": {"memory": "2Gi"}}}),
            "spec.resources.limits.memory: the limit 2Gi is below the request 3Gi; raise the limit or lower \
             the request",
        ),
        (
            json!({"resources": {"requests": {"cpu": true}}}),
            "spec.resources.requests.cpu: \"true\" is not a non-negative quantity, such as 250m or 512Mi",
        ),
        (
            json!({"resources": {"requests": {}, "limits": {"memory": "255Mi"}}}),
            "spec.resources.limits.memory: 255Mi is too low; a member needs at least 256Mi",
        ),
        (
            json!({"resources": {"requests": {"cpu": "-1"}}}),
            "spec.resources.requests.cpu: \"-1\" is not a non-negative quantity, such as 250m or 512Mi",
        ),
        (
            json!({"resources": {"requests": {"mem": "1Gi"}}}),
            "spec.resources.requests.mem: unknown resource; use cpu, memory, ephemeral-storage, \
             hugepages-<size> or a domain-prefixed name",
        ),
        (
            json!({"podTemplate": {"labels": {"team": "a b"}}}),
            "spec.podTemplate.labels.team: \"a b\" is not a valid label value; use up to 63 letters, \
             digits, '-', '_' and '.', starting and ending with a letter or digit",
        ),
        (
            json!({"scheduling": {"nodeSelector": {"a/b/c": "x"}}}),
            "spec.scheduling.nodeSelector: \"a/b/c\" is not a valid key; use a name such as `team` or \
             `example.com/team`",
        ),
        // The other checks are CEL rules, which the CRD crate tests.
        (json!({"storage": {"size": "1Mi"}}), "spec.storage.size: must be a quantity of at least 1Gi"),
    ] {
        assert_eq!(faults(&spec), [message], "{spec}");
    }
}

/// The requests and limits that the pods get.
fn resources(given: &Value) -> Value {
    json!(wanted(&cluster(&json!({"resources": given})), &operator("1.0")).pods.resources)
}

#[test]
fn a_default_limit_follows_the_request_and_a_default_request_the_limit() {
    assert_eq!(resources(&json!({"requests": {"memory": "2Gi"}}))["limits"], json!({"memory": "2Gi"}));
    assert_eq!(resources(&json!({"requests": {"memory": "768Mi"}}))["limits"], json!({"memory": "1Gi"}));
    let lowered = resources(&json!({"limits": {"memory": "256Mi", "cpu": "100m"}}));
    assert_eq!(lowered["requests"], json!({"memory": "256Mi", "cpu": "100m"}));
}

#[test]
fn a_quantity_may_be_a_number() {
    let given = json!({"requests": {"cpu": 0.5}, "limits": {"cpu": 2}});
    assert_eq!(resources(&given), json!({"requests": {"cpu": "0.5"}, "limits": {"cpu": "2"}}));
    assert_eq!(faults(&json!({"storage": {"size": 2_000_000_000}})), Vec::<String>::new());
}

#[test]
fn all_errors_are_reported_at_once() {
    let mut cluster =
        cluster(&json!({"replicas": 2, "storage": {"size": "x"}, "raft": {"heartbeatMilliseconds": 300}}));
    cluster.metadata.name = Some("1".to_owned());
    cluster.metadata.uid = None;
    let faults = validate(&cluster, &ImageSpec::default()).unwrap_err();
    let mut fields: Vec<&str> = faults.iter().map(|fault| fault.field.as_str()).collect();
    fields.sort_unstable();
    let expected = [
        "metadata.name",
        "metadata.uid",
        "spec.image.repository",
        "spec.image.tag",
        "spec.raft",
        "spec.replicas",
        "spec.storage.size",
    ];
    assert_eq!(fields, expected);
}

#[test]
fn a_resource_that_is_being_deleted_is_always_valid() {
    let mut leaving = cluster(&json!({"replicas": 4, "storage": {"onClusterDelete": "Delete", "size": "x"}}));
    let at = "2025-01-01T00:00:00Z".parse::<jiff::Timestamp>().unwrap();
    leaving.metadata.deletion_timestamp = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(at));
    let desired = wanted(&leaving, &ImageSpec::default());
    assert!(desired.is_deleting);
    assert_eq!(desired.storage.on_cluster_delete, holdfast_crds::cluster::Deletion::Delete);
}

#[test]
fn omitted_image_fields_default_to_the_operators_image() {
    let by_digest = ImageSpec { digest: Some(DIGEST.to_owned()), ..operator("1.0") };
    for (own, defaults, reference) in [
        (json!({}), &by_digest, format!("example/holdfast@{DIGEST}")),
        (json!({"repository": "mirror/holdfast"}), &by_digest, format!("mirror/holdfast@{DIGEST}")),
        // The operator's digest does not apply to another tag.
        (json!({"tag": "1.1"}), &by_digest, "example/holdfast:1.1".to_owned()),
        (json!({"tag": "1.1", "digest": DIGEST}), &operator("1.0"), format!("example/holdfast@{DIGEST}")),
    ] {
        let desired = wanted(&cluster(&json!({"image": own})), defaults);
        assert_eq!(desired.pods.image.reference, reference, "{own}");
    }
}

#[test]
fn an_operator_upgrade_keeps_the_image_until_the_spec_is_edited() {
    let mut cluster = cluster(&json!({}));
    let made = wanted(&cluster, &operator("1.0"));
    let image = inherited_image(&cluster, &operator("1.0"));
    cluster.status = Some(HoldfastClusterStatus { image: Some(image), ..HoldfastClusterStatus::default() });
    let next = ImageSpec {
        digest: Some(DIGEST.to_owned()),
        pull_policy: Some(PullPolicy::Always),
        pull_secrets: vec![PullSecret { name: "registry".to_owned() }],
        ..operator("2.0")
    };
    assert_eq!(wanted(&cluster, &next), made);
    cluster.spec.image.tag = Some("2.0".to_owned());
    let edited = wanted(&cluster, &next);
    assert_eq!(edited.pods.image.reference, "example/holdfast:2.0");
    assert_ne!(edited.spec_hash, made.spec_hash);
}

#[test]
fn an_override_can_set_the_variables_that_the_guides_name() {
    for setting in [
        "CONSOLE_ISSUERS",
        "ETCD_MAX_TXN_OPS",
        "ETCD_PLAINTEXT_SNAPSHOTS",
        "MAX_CLUSTER_LEVEL",
        "OIDC_CLIENTS",
        "PROTECT_HISTORY",
        "STREAMS_MAX",
        "ZOOKEEPER_MAX_REQUEST_BYTES",
    ] {
        let member =
            json!({"name": "holdfast", "env": [{"name": format!("HOLDFAST_{setting}"), "value": "1"}]});
        assert_eq!(faults(&json!({"podTemplate": {"spec": {"containers": [member]}}})), Vec::<String>::new());
    }
}

#[test]
fn an_override_cannot_change_what_the_operator_depends_on() {
    let member = |mut container: Value| {
        container["name"] = json!("holdfast");
        json!({"containers": [container], "volumes": [{"name": "own", "emptyDir": {}}]})
    };
    let mount = |name: &str, path: &str| member(json!({"volumeMounts": [{"name": name, "mountPath": path}]}));
    let sidecar = json!({"name": "proxy", "image": "proxy", "ports": [{"containerPort": 7700}]});
    for (pod, expected) in [
        (json!("text"), ": must be an object"),
        (json!({"metadata": {"labels": {}}}), ".metadata: unknown field"),
        (json!({"securityContext": {"runAsUsr": 1}}), ".securityContext.runAsUsr: unknown field"),
        (json!({"securityContext": {"runAsUser": "1"}}), ".securityContext: invalid type"),
        (json!({"volumes": [{"name": "a", "$patch": "delete"}]}), ".volumes[0].$patch: unknown field"),
        (json!({"volumes": [{"name": "data", "emptyDir": {}}]}), ".volumes[data]: this name is reserved"),
        (json!({"hostNetwork": true}), ".hostNetwork: reserved"),
        (
            json!({"containers": [{"name": "holdfst"}]}),
            ".containers[holdfst]: needs a name of its own and an image",
        ),
        (
            json!({"containers": [{"name": "holdfast"}, {"name": "holdfast"}]}),
            ".containers[holdfast]: is listed twice",
        ),
        (json!({"initContainers": [sidecar]}), ".initContainers[proxy].ports: the member has a port"),
        (member(json!({"command": ["sh"]})), ".containers[holdfast].command: reserved"),
        (member(json!({"ports": []})), ".containers[holdfast].ports: reserved"),
        (member(json!({"image": "other"})), ".containers[holdfast].image: use spec.image"),
        (
            member(json!({"readinessProbe": {"exec": {}}})),
            ".containers[holdfast].readinessProbe: only its times",
        ),
        (
            member(json!({"env": [{"name": "HOLDFAST_DATA_DIR"}]})),
            ".containers[holdfast].env[HOLDFAST_DATA_DIR]: reserved",
        ),
        (mount("own", "/var/lib//holdfast/data"), "/data]: overlaps"),
        (mount("own", "/etc"), "[/etc]: overlaps"),
        (mount("own", "/a/../etc/holdfast"), "without `..`"),
        (mount("data", "/copy"), "has no volume named \"data\""),
    ] {
        let faults = faults(&json!({"podTemplate": {"spec": pod}}));
        let [fault] = &faults[..] else { panic!("{pod}: {faults:?}") };
        assert!(fault.starts_with("spec.podTemplate.spec") && fault.contains(expected), "{fault}");
    }
    let reserved =
        faults(&json!({"labels": {"app.kubernetes.io/name": "a", "app.kubernetes.io/part-of": "b"}}));
    assert_eq!(reserved, ["spec.labels: the label app.kubernetes.io/name is reserved for the operator"]);
}

#[test]
fn the_spec_chooses_the_user_and_the_ip_family() {
    let template = |spec: Value| {
        let desired = wanted(&cluster(&spec), &operator("1.0"));
        json!(crate::cluster::build::pod_template(&desired.identity, &desired.pods)).to_string()
    };
    assert!(!template(json!({"podTemplate": {"assignedUser": true}})).contains("65532"));
    for (service, is_ipv6) in [
        (json!({"ipFamilyPolicy": "SingleStack", "ipFamilies": ["IPv4"]}), false),
        (json!({"ipFamilies": ["IPv6"]}), true),
        (json!({"ipFamilyPolicy": "RequireDualStack"}), true),
    ] {
        assert_eq!(template(json!({"service": service})).contains("[::]:7701"), is_ipv6);
    }
}
