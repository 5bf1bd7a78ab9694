//! `kubectl holdfast rotate-ca`: asks the operator to replace its CA for a cluster.

use holdfast_crds::HoldfastCluster;
use holdfast_crds::names::{self, ANNOTATION_ROTATE_CA};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde::Serialize;
use serde_json::json;

use crate::cluster::security::goal::Goal;
use crate::exit::ExitReason;
use crate::kubernetes::now;
use crate::plugin::error::PluginError;
use crate::plugin::output::{self, OutputFormat};
use crate::plugin::target::KubeTarget;

/// The output of the command.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RotationRequest {
    cluster: String,
    ca_overlap_hours: i32,
}

/// Runs the command.
pub(super) async fn run(
    target: &KubeTarget,
    cluster: Option<&str>,
    format: OutputFormat,
) -> Result<(), PluginError> {
    let cluster = target.cluster(cluster).await?;
    let request = request(&cluster)?;
    let secrets: Api<Secret> = Api::namespaced(target.kube.clone(), &target.namespace);
    let name = names::ca_secret(&request.cluster);
    let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION_ROTATE_CA: now().to_string()}}}));
    let patched = secrets.patch_metadata(&name, &PatchParams::default(), &patch).await;
    patched.map_err(|error| {
        PluginError::of_kubernetes(&format!("annotate Secret {name}"), "patch secrets", &error)
    })?;
    if cluster.spec.paused {
        output::warning("spec.paused is set, so the rotation starts only when it is unset");
    }
    output::print_result(format, &request, |RotationRequest { cluster, ca_overlap_hours }| {
        format!(
            "requested a new CA for {cluster}; the old one stays in use for the overlap \
             (spec.security.tls.caOverlapHours: {ca_overlap_hours})\nstatus.security.caRotation shows the progress\n"
        )
    })
}

/// Checks that the operator's CA issues the cluster's certificate.
fn request(cluster: &HoldfastCluster) -> Result<RotationRequest, PluginError> {
    let name = cluster.name_any();
    let refused = |why: &str, next: &str| {
        PluginError::with_advice(ExitReason::Refused, &format!("rotate the CA of cluster {name}"), why, next)
    };
    let Some(security) = Goal::of(cluster).security() else {
        return Err(refused("it is open", "set spec.security.mode"));
    };
    if security.tls.secret_name.is_some() || security.tls.issuer_ref.is_some() {
        let next = "change the CA at that source; the operator then rotates the members to it";
        return Err(refused("its certificate comes from the source in spec.security.tls", next));
    }
    Ok(RotationRequest { cluster: name, ca_overlap_hours: security.tls.ca_overlap_hours })
}

#[cfg(test)]
mod tests {
    use holdfast_crds::cluster::{SecurityMode, SecuritySpec};

    use super::request;
    use crate::fixtures::cluster;

    #[test]
    fn only_the_operators_own_ca_can_be_rotated() {
        let mut cluster = cluster(|_| {});
        assert!(
            request(&cluster)
                .unwrap_err()
                .reason
                .starts_with("cannot rotate the CA of cluster prod: it is open")
        );
        cluster.spec.security = None;
        assert_eq!(request(&cluster).unwrap().ca_overlap_hours, 168);
        cluster.spec.security = Some(SecuritySpec::new(Some(SecurityMode::Enforced)));
        cluster.spec.security.as_mut().unwrap().tls.secret_name = Some("mine".to_owned());
        assert!(request(&cluster).unwrap_err().reason.contains("change the CA at that source"));
    }
}
