//! Tests whole passes against a simulated cluster, and provides certificates for the other tests.

mod simulation;

use std::collections::BTreeMap;

use holdfast_api::access::{AccessStatus, IssuerStatus};
use holdfast_crds::cluster::SecurityMode::{Enforced, Permissive};
use holdfast_crds::cluster::{
    CaRotationStep, IssuerRef, SecuritySpec, SecurityStatus, TlsSpec, TokenReplacement,
};
use holdfast_crds::names::ANNOTATION_ROTATE_CA;
use jiff::{SignedDuration, Timestamp};
use kube::core::Status;
use serde_json::{Value, json};

use crate::cluster::build::{self, certificate_names};
use crate::cluster::plan::Guard;
use crate::cluster::security::authority::Authority;
use crate::cluster::security::rotation::{CertificateSet, OVERLAP_MIN};
use crate::cluster::security::tests::simulation::{PassResult, Simulation};
use crate::fixtures::desired;
use crate::members::{cluster_urls, service_client};

pub(super) const TLS_NAME: &str = "prod.apps.svc";
pub(super) const START: Timestamp = Timestamp::constant(1_800_000_000, 0);

pub(super) fn days(count: i64) -> Timestamp {
    START + SignedDuration::from_hours(24 * count)
}

pub(super) fn authority(current: Option<&Authority>, now: Timestamp) -> Authority {
    Authority::maintain(current, &certificate_names(&desired(|_| {}), &[]), now).unwrap()
}

/// The report of a member that has loaded this set and has the issuer's keys.
pub(super) fn report(set: &CertificateSet) -> AccessStatus {
    AccessStatus {
        certificate_fingerprint: set.certificate.fingerprint.clone(),
        ca_fingerprints: set.authorities.iter().map(|ca| ca.fingerprint.clone()).collect(),
        kubernetes: Some(IssuerStatus { keys: 1, ..IssuerStatus::default() }),
        ..AccessStatus::default()
    }
}

/// A user's Secret, saved with CRLF and a comment.
fn secret_of(set: &CertificateSet) -> Value {
    let bundle = format!("\u{feff}# company root\n{}", set.bundle()).replace('\n', "\r\n");
    let entries = [("tls.crt", &*set.pair.certificate), ("tls.key", &set.pair.key), ("ca.crt", &bundle)];
    let secret = build::tls_secret(&desired(|_| {}).identity, String::new(), &entries, BTreeMap::new());
    json!({"metadata": {}, "data": secret.data})
}

fn tls(simulation: &mut Simulation) -> &mut TlsSpec {
    &mut simulation.cluster.spec.security.as_mut().unwrap().tls
}

#[track_caller]
fn assert_blocked(result: &PassResult, guard: Guard, text: &str) {
    let [blocked] = &result.outcome.blocked[..] else { panic!("{result:?}") };
    assert!(blocked.guard == guard && blocked.reason.contains(text), "{blocked:?}");
}

#[tokio::test]
async fn an_open_cluster_becomes_enforced_with_a_new_admin_token_and_can_go_back() {
    let mut simulation = Box::pin(Simulation::start(None)).await;
    assert_eq!(simulation.server.changes(), Vec::<String>::new(), "an open cluster gets no object");
    let first = simulation.pass().await.status;
    assert_eq!((first.mode, first.serves_tls, first.began_open), (Some(Permissive), false, true));
    simulation.roll_out();
    let waiting = simulation.pass().await;
    assert_eq!((waiting.status.mode, waiting.status.serves_tls), (Some(Permissive), true));
    assert_blocked(&waiting, Guard::Securing, "not written yet");
    simulation.write_bindings();
    let enforcing = simulation.pass().await;
    assert_eq!((enforcing.status.mode, &*enforcing.secured), (Some(Enforced), "Permissive"));
    assert_eq!(simulation.entry("prod-keys", "admin-token"), "old\n");
    simulation.roll_out();

    for step in [TokenReplacement::Adding, TokenReplacement::Removing] {
        for _ in 0..2 {
            let result = simulation.pass().await;
            assert_eq!(
                (result.status.admin_token_replacement, &*result.secured),
                (Some(step), "ReplacingAdminToken")
            );
            assert!(result.has_response && result.outcome.look_again.is_some(), "{result:?}");
        }
        let pod = simulation.server.object("pods/prod-0").unwrap();
        assert!(pod["metadata"]["annotations"]["holdfast.dev/refresh-secrets"].is_string());
        simulation.mount_secrets();
    }
    let done = simulation.pass().await;
    assert!(done.secured == "Enforced" && done.status.provisioned && done.status.began_open, "{done:?}");
    assert!(done.outcome.blocked.is_empty() && done.outcome.look_again.is_none(), "{done:?}");
    assert_eq!(simulation.entry("prod-keys", "admin-token").trim_end().len(), 43);
    let writes = simulation.server.changes();
    simulation.pass().await;
    assert_eq!(simulation.server.changes(), writes, "a settled cluster causes no write");

    simulation.cluster.spec.security = Some(SecuritySpec::new(None));
    for mode in [Some(Permissive), None] {
        assert_eq!(simulation.pass().await.status.mode, mode);
        simulation.roll_out();
    }
    let open = simulation.pass().await;
    assert!(open.has_response && open.status == SecurityStatus::default(), "{open:?}");
    assert!(!simulation.member.lock().unwrap().has_seen_plain);
}

#[tokio::test]
async fn a_cluster_that_was_founded_secured_remains_so_after_it_was_open() {
    let mut simulation = Box::pin(Simulation::start(Some(Enforced))).await;
    simulation.write_bindings();
    for (goal, steps) in
        [(None, [Some(Permissive), None]), (Some(Enforced), [Some(Permissive), Some(Enforced)])]
    {
        simulation.cluster.spec.security = Some(SecuritySpec::new(goal));
        for step in steps {
            let status = simulation.pass().await.status;
            assert_eq!((status.mode, status.began_open), (step, false), "on the way to {goal:?}");
            simulation.roll_out();
        }
    }
}

#[tokio::test]
async fn a_stopped_cluster_is_opened_only_after_its_member_has_run_as_permissive() {
    let mut simulation = Box::pin(Simulation::start(Some(Enforced))).await;
    simulation.cluster.spec.security = Some(SecuritySpec::new(None));
    for _ in 0..2 {
        simulation.server.edit(|objects| {
            objects.remove("pods/prod-0");
            objects.get_mut("statefulsets/prod").unwrap()["spec"]["replicas"] = json!(0);
        });
        assert_eq!(simulation.pass().await.status.mode, Some(Permissive));
        simulation.roll_out();
    }
    assert_eq!(simulation.pass().await.status.mode, None);
}

#[tokio::test]
async fn secured_data_that_an_open_member_refuses_is_enforced_at_once_and_was_not_founded_open() {
    let mut simulation = Box::pin(Simulation::start(None)).await;
    simulation.server.edit(|objects| {
        let container = json!({
            "name": "holdfast", "image": "", "imageID": "", "ready": false, "restartCount": 1,
            "lastState": {"terminated": {"exitCode": 2}},
        });
        objects.get_mut("pods/prod-0").unwrap()["status"] = json!({"containerStatuses": [container]});
    });
    let status = simulation.pass().await.status;
    assert_eq!((status.mode, status.began_open), (Some(Enforced), false));
}

#[tokio::test]
async fn a_request_a_lost_ca_and_a_new_source_each_rotate_the_ca_while_the_member_stays_reachable() {
    let causes: [fn(&mut Simulation); 3] = [
        |simulation| {
            simulation.server.edit(|objects| {
                objects.get_mut("secrets/prod-ca").unwrap()["metadata"]["annotations"]
                    [ANNOTATION_ROTATE_CA] = json!("x");
            });
        },
        |simulation| simulation.server.edit(|objects| drop(objects.remove("secrets/prod-ca"))),
        |simulation| {
            simulation.put("secrets/mine", secret_of(&authority(None, simulation.now).set));
            tls(simulation).secret_name = Some("mine".to_owned());
        },
    ];
    for cause in causes {
        let mut simulation = Box::pin(Simulation::start(Some(Enforced))).await;
        let before = simulation.pass().await.status;
        assert!(!before.began_open && before.admin_token_replacement.is_none(), "{before:?}");
        cause(&mut simulation);
        let pass = async |simulation: &mut Simulation, step| {
            let PassResult { status, secured, .. } = simulation.pass().await;
            assert_eq!(
                (status.ca_rotation.as_ref().map(|rotation| rotation.step), &*secured),
                (step, "Enforced")
            );
            status
        };
        for step in [CaRotationStep::TrustBoth, CaRotationStep::ServeNew, CaRotationStep::DropOld] {
            for _ in 0..2 {
                assert_eq!(pass(&mut simulation, Some(step)).await.ca_rotation.unwrap().overlap_ends, None);
            }
            simulation.mount_secrets();
            if step == CaRotationStep::TrustBoth {
                assert!(pass(&mut simulation, Some(step)).await.ca_rotation.unwrap().overlap_ends.is_some());
                simulation.now += OVERLAP_MIN;
                pass(&mut simulation, Some(step)).await;
                tls(&mut simulation).ca_overlap_hours = 0;
            }
        }
        let after = pass(&mut simulation, None).await;
        assert!(after.ca_fingerprints.len() == 1 && after.ca_fingerprints != before.ca_fingerprints);
        assert_eq!(
            Vec::from_iter(simulation.secret("prod-tls").unwrap().data.unwrap().into_keys()),
            ["ca.crt", "tls.crt", "tls.key"]
        );
    }
}

#[tokio::test]
async fn an_open_member_is_not_restarted_without_a_usable_certificate() {
    let mut simulation = Box::pin(Simulation::start(None)).await;
    tls(&mut simulation).secret_name = Some("mine".to_owned());
    let good = authority(None, simulation.now).set;
    let other = authority(None, simulation.now).set;
    let misnamed = Authority::maintain(None, &["other.example".to_owned()], simulation.now).unwrap().set;
    let foreign_ca = CertificateSet { authorities: other.authorities, ..good.clone() };
    let mut without_ca = secret_of(&good);
    without_ca["data"].as_object_mut().unwrap().remove("ca.crt");
    for (name, secret, text) in [
        ("secrets/unrelated", secret_of(&good), "Secret mine of spec.security.tls.secretName does not exist"),
        ("secrets/mine", without_ca, "ca.crt is missing"),
        ("secrets/mine", secret_of(&misnamed), "no usable certificate for prod.apps.svc"),
        ("secrets/mine", secret_of(&foreign_ca), "no usable certificate for prod.apps.svc"),
        ("secrets/prod-tls", secret_of(&good), "does not belong to this cluster"),
    ] {
        simulation.put(name, secret);
        let result = simulation.pass().await;
        assert_blocked(&result, Guard::CertificateUnavailable, text);
        assert_eq!((result.status.mode, &*result.secured), (None, "ClientsOpen"));
    }
    assert_eq!(simulation.server.object("secrets/prod-tls"), Some(secret_of(&good)));
}

#[tokio::test]
async fn an_open_member_is_not_restarted_without_the_right_to_update_secrets() {
    let mut simulation = Box::pin(Simulation::start(None)).await;
    let forbidden =
        |request: &str| request.starts_with("PUT secrets").then(|| Status::failure("no", "").with_code(403));
    simulation.server = simulation.server.on_request(move |request, _| forbidden(request));
    let result = simulation.pass().await;
    assert_blocked(&result, Guard::ApplyFailed, "update the keys Secret");
    assert_eq!(result.status.mode, None);
}

#[tokio::test]
async fn a_certificate_from_cert_manager_is_requested_awaited_and_copied() {
    let mut simulation = Box::pin(Simulation::start(None)).await;
    tls(&mut simulation).issuer_ref = Some(IssuerRef { name: "company".to_owned(), kind: None, group: None });
    let missing = |request: &str| {
        request.contains("certificates").then(|| Status::failure("", "NotFound").with_code(404))
    };
    simulation.server = simulation.server.on_request(move |request, _| missing(request));
    assert_blocked(&simulation.pass().await, Guard::CertificateUnavailable, "cert-manager is not installed");
    simulation.server = simulation.server.on_request(|_, _| None);
    assert_blocked(&simulation.pass().await, Guard::Securing, "describe certificate prod-issued");
    assert_eq!(
        simulation.server.object("certificates/prod-issued").unwrap()["spec"]["secretName"],
        "prod-issued"
    );
    let issued = authority(None, simulation.now).set;
    simulation.put("secrets/prod-issued", secret_of(&issued));
    assert_eq!(simulation.pass().await.status.mode, Some(Permissive));
    assert_eq!(simulation.entry("prod-tls", "tls.crt"), issued.pair.certificate);
    assert!(simulation.secret("prod-ca").is_none());
}

#[tokio::test]
async fn no_client_speaks_plain_to_a_secured_pod() {
    let mut simulation = Box::pin(Simulation::start(None)).await;
    let kube = simulation.server.client();
    let status = simulation.pass().await.status;
    let mut cluster = simulation.cluster.clone();
    cluster.status.get_or_insert_default().security = Some(status);
    for scheme in ["http://127.0.0.1:", "https://127.0.0.1:"] {
        let urls = cluster_urls(&kube, &cluster).await.unwrap();
        assert!(urls[0].starts_with(scheme) && urls[1..] == ["https://prod.apps.svc:7700"], "{urls:?}");
        simulation.roll_out();
    }
    // Without a mode there is no URL of the Service, so this client has only the pod's.
    cluster.status = None;
    Box::pin(service_client(&kube, &cluster).await.unwrap().cluster()).await.unwrap();

    simulation.server.edit(|objects| drop(objects.remove("secrets/prod-tls")));
    assert!(service_client(&kube, &cluster).await.is_err());
    assert!(!simulation.pass().await.has_response);
    assert!(simulation.pass().await.has_response, "the Secret is restored from the CA");
    assert!(!simulation.member.lock().unwrap().has_seen_plain);
}
