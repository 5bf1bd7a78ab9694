//! Status of a `HoldfastCluster`: its observed state, and the state that the operator keeps between
//! reconciles.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::{EncryptionStatus, ImageSpec, RecoveryStatus, SecurityStatus, StandbyStatus};

/// Observed state of the cluster. The operator also keeps its own state between
/// reconciles in `clusterId`, `grant`, `intent`, `image`, `platform`, `members`,
/// `recovery` and `pastSteps`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("default" = {"observedGeneration": 0}))]
pub struct HoldfastClusterStatus {
    /// The `metadata.generation` that this status describes. 0 until the first
    /// reconcile, so that Helm and Flux wait for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// One-word summary for display: `Running`, `Standby`, `Retired`, `Hibernated`, `Unavailable` (no
    /// leader), `PodsBlocked` (see that condition), the current activity,
    /// or one of the guards `Paused`, `InvalidSpec`,
    /// `AllDataLost`, `ForeignData`, `QuorumLost` and `Unreachable`. Use
    /// `conditions` in automation.
    ///
    /// Activities:
    /// - `Founding`: The cluster is being bootstrapped.
    /// - `Restoring`: The cluster is being bootstrapped from a backup.
    /// - `Recovering`: The cluster is being rebuilt, or promoted; see `status.recovery`.
    /// - `ScalingOut`: Members are being added.
    /// - `ScalingIn`: Members are being removed.
    /// - `RollingUpdate`: Pods are being restarted with a new pod template.
    /// - `Replacing`: A member that lost its data is being replaced.
    /// - `Restarting`: A member is starting or being restarted.
    /// - `GrowingVolumes`: Volumes are being expanded.
    /// - `Hibernating`: All members are being stopped.
    /// - `Waking`: Members are starting after hibernation.
    /// - `Deleting`: The resource is being deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// ID of the Holdfast cluster. Set at bootstrap, and changed only by a recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Label selector of the pods, for the scale subresource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Current replica count of the StatefulSet.
    pub replicas: i32,
    /// Number of Ready pods.
    pub ready_replicas: i32,
    /// Defaults for the fields omitted from `spec.image`, recorded from the
    /// operator's image when the cluster was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageSpec>,
    /// Properties of the Kubernetes cluster that affect the pods, recorded when the
    /// cluster was created. Absent if none applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub platform: Option<PlatformStatus>,
    /// Range of Holdfast versions that the members run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<VersionRange>,
    /// Cluster level, which selects the commands and formats in use. It never decreases, and a version that
    /// does not support it cannot run as a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<i64>,
    /// The current Raft leader. Absent while there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<LeaderStatus>,
    /// Raft membership, as last reported by a leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub membership: Option<MembershipStatus>,
    /// Quorum size and remaining fault tolerance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<QuorumStatus>,
    /// State of TLS and of the access mode. Absent for an open cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<SecurityStatus>,
    /// State of encryption at rest. Absent without `spec.encryption`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionStatus>,
    /// The recovery that the operator proposes while the quorum is lost, or the last
    /// one that it began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryStatus>,
    /// The progress of the standbys. Absent without `spec.standby`, and until one has data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyStatus>,
    /// One entry for each slot (StatefulSet ordinal) that has a pod, a PVC or a member.
    #[schemars(length(max = 16))]
    pub members: Vec<MemberStatus>,
    /// Authorization for one member to bootstrap the cluster. Recorded before the
    /// bootstrap request is sent, so that the cluster is bootstrapped only once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grant: Option<Grant>,
    /// The step in progress. Recorded before it is executed, so that after a
    /// restart or failover the operator finishes this step instead of starting
    /// another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub intent: Option<Intent>,
    /// The most recent steps, newest first.
    #[schemars(length(max = 10))]
    pub past_steps: Vec<PastStep>,
    /// The next step and the guards that block it.
    pub plan: PlanStatus,
    /// Conditions of the cluster. Helm and `kubectl wait` use `Ready`,
    /// `Reconciling` and `Stalled`.
    ///
    /// Each type is listed below with its reasons and the status that goes with
    /// each reason. For activities, see `status.phase`; for guards, see
    /// `status.plan.blockedBy.guard`.
    ///
    /// `Ready`: The cluster is available and matches the spec.
    /// - `AsDesired` (True): All desired members are healthy and up to date.
    /// - `Scaling` (False): The number of voters differs from `spec.replicas`.
    /// - `Updating` (False): Some pods have an outdated pod template.
    /// - `StepUnderWay` (False): The operator is executing a step.
    /// - any reason of `Available` (False): `Available` is not True.
    /// - any guard (False): The guard blocks the next step. `Paused` alone leaves
    ///   the cluster Ready.
    ///
    /// `Reconciling`: The operator is working toward the spec and needs no user
    /// action.
    /// - any activity, or `Reconciling` (True): The operator is executing a step.
    /// - any guard (True): The next step waits for a guard that clears by itself.
    /// - `Settled` (False): There is nothing to do.
    /// - `Held` (False): The operator is paused, or the next step needs user
    ///   action.
    ///
    /// `Stalled`: The operator cannot continue without user action.
    /// - any guard (True): The guard needs user action. `Ready` is False with the
    ///   same reason.
    /// - `NotStalled` (False): No user action is needed.
    ///
    /// `Available`: The cluster has a leader and serves locks and writes.
    /// - `QuorumHealthy` (True): The quorum survives another voter failure, or the
    ///   cluster has a single voter.
    /// - `QuorumDegraded` (True): One more voter failure would lose the quorum.
    /// - `Standby` (True): A standby has data, and serves stale reads and watches.
    /// - `Retired` (False): The cluster is frozen, so that its standby can take over.
    /// - `QuorumLost` (False): There is no quorum. The message names the missing
    ///   members and the recovery steps.
    /// - `AllDataLost` (False): The cluster was bootstrapped, but all of its data
    ///   is gone.
    /// - `ForeignData` (False): A PVC or the StatefulSet belongs to another cluster
    ///   or resource.
    /// - `Hibernated` (False): All members are stopped by `spec.hibernate`.
    /// - `KeysMissing` (Unknown): The operator cannot query the members without the
    ///   Secret `NAME-keys`.
    /// - `NoLeader` (False): No member is the leader.
    /// - any activity (False): There is no leader during this activity.
    /// - `Unreachable` (Unknown): The operator cannot reach enough members. If
    ///   their pods are Ready, check NetworkPolicies.
    ///
    /// `Progressing`: A change is in progress.
    /// - any activity, or `Reconciling` (True): The operator is executing a step or
    ///   waiting for its result.
    /// - `Reconciled` (False): There is nothing to do.
    /// - `Paused` (False): `spec.paused` is set.
    /// - `Blocked` (False): The next step needs user action.
    /// - `Waiting` (False): No change is in progress, and the operator waits for a
    ///   guard to clear.
    ///
    /// `Degraded`: A fault reduces the cluster's fault tolerance or capacity.
    /// - `MultipleMembersDown` (True): More than one voter is `Down` or `DataLost`.
    /// - `MemberDataLost` (True): A voter's data is lost or corrupt.
    /// - `MemberDown` (True): A voter is not running.
    /// - `MemberSuspect` (True): The health signals for a voter disagree.
    /// - `MemberStalled` (True): A member's disk, apply or replication hangs.
    /// - `DiskAlmostFull` (True): A member's volume is full or almost full.
    ///   Increase `spec.storage.size`.
    /// - `QuorumOnOneNode` (True): A quorum of the voters runs on one Kubernetes
    ///   node, so its failure would stop the cluster.
    /// - `AsExpected` (False): All voters are healthy.
    /// - `Hibernated` (False): `spec.hibernate` is set.
    /// - `NotObserved` (Unknown): The state of every voter is unknown.
    ///
    /// `PodsBlocked`: Kubernetes cannot create, schedule or start a pod.
    /// - any other reason (True): Kubernetes' own reason, such as `FailedCreate` (a
    ///   quota or admission rejects a pod or PVC), `Unschedulable`,
    ///   `ImagePullBackOff`, `FailedMount` or `ProvisioningFailed`. The message
    ///   names the object and quotes Kubernetes.
    /// - `NotBlocked` (False): Kubernetes reports no such error.
    ///
    /// `MembersUpToDate`: All pods have the current pod template.
    /// - `AllUpdated` (True): No pod is outdated.
    /// - `UpdatePending` (False): Outdated pods have yet to be restarted.
    /// - `WaitingForQuorumMargin` (False): The next restart waits until the other
    ///   voters are healthy.
    /// - `UpdateStalled` (False): A pod does not become Ready. Fix or revert the
    ///   spec.
    ///
    /// `ClusterIdConsistent`: All reachable members belong to the same cluster.
    /// - `Consistent` (True): They all report the same cluster ID.
    /// - `Mismatch` (False): A member reports a different cluster ID.
    /// - `DuplicateNodeId` (False): Two pods report the same node ID: one volume is
    ///   a copy of the other.
    /// - `NotObserved` (Unknown): No member reports a cluster ID.
    ///
    /// `StorageReady`: Every data PVC has a volume of the requested size.
    /// - `Bound` (True): All PVCs are bound.
    /// - `Pending` (False): A PVC is waiting for a volume.
    /// - `Lost` (False): The volume of a PVC no longer exists.
    /// - `MachineGone` (False): A volume is on a Kubernetes node that was deleted.
    /// - `ClaimTerminating` (False): A PVC is being deleted. Its pod or a finalizer
    ///   may delay that.
    /// - `Expanding` (False): The volumes are being expanded to
    ///   `spec.storage.size`.
    /// - any other reason (False): A volume is smaller than its PVC requests. The
    ///   reason is that of the PVC's condition or event, such as `Resizing`,
    ///   `FileSystemResizePending` or `ControllerResizeError`.
    /// - `ExpansionUnsupported` (False): The storage class does not allow volume
    ///   expansion.
    /// - `NotObserved` (Unknown): No PVC exists yet.
    ///
    /// `RepairAllowed`: The operator would replace a member that lost its data.
    /// - `Allowed` (True): Nothing prevents a replacement.
    /// - `Paused` (False): `spec.paused` is set.
    /// - `ManualMode` (False): `spec.repair.mode` is `Manual`.
    /// - `RateLimited` (False): `spec.repair.replacementsPerHourMax` is reached.
    /// - `NoLeader` (False): No leader has reported the membership yet, or the
    ///   cluster is stopped.
    /// - `QuorumLost` (False): There is no quorum.
    /// - `MultipleMembersDown` (False): More than one voter is unhealthy, so the
    ///   operator deletes no data.
    ///
    /// `Secured`: All members require TLS and enforce the policy.
    /// - `Enforced` (True): They do.
    /// - `ClientsOpen` (False): Members authenticate each other and admin requests
    ///   need a token, but clients are not authenticated and only gossip is
    ///   encrypted. Set `spec.security.mode`.
    /// - `Permissive` (False): A member does not enforce the policy.
    /// - `ZookeeperPlaintext` (False): `spec.zookeeper.allowPlaintext` is set, or a
    ///   member still runs with it.
    /// - `ReplacingAdminToken` (False): The admin token from the time when the
    ///   cluster was open is still valid.
    /// - `IssuerUnreadable` (False): The members lack the keys that sign
    ///   ServiceAccount tokens.
    /// - `CertificateExpiring` (False): The members' certificate expires within 14
    ///   days.
    /// - `NotObserved` (Unknown): No member reports its mode.
    /// - `KeysMissing` (False): The Secret `NAME-keys` is missing or lacks a key.
    ///
    /// `Following`: The standbys keep up with their primary. Only with `spec.standby`.
    /// - `Following` (True): All that respond have a recent and complete copy.
    /// - `NotFollowing` (False): One does not. The message gives the cause.
    /// - `NotObserved` (False): No standby responds.
    /// - `Promoted` (False): This is a cluster of its own now.
    ///
    /// `PrimaryRetired`: The primary can no longer grant locks. Only with `spec.standby`.
    /// - `Retired` (True): It is retired.
    /// - `Retiring` (False): The members retire it as soon as it responds.
    /// - `NotRetired` (False): It is not known to be retired.
    ///
    /// `SwitchReady`: A planned switch to this standby would work now. Only on standbys.
    /// - `ChecksPass` (True): A dry run has passed within the last minute.
    /// - `CheckFails` (False): It has failed. The message gives the cause.
    /// - `NotFollowing` (False): No standby follows the primary.
    /// - `Requested` (False): `spec.standby.promote` asks for a switch already.
    ///
    /// `Encrypted`: All data is encrypted with the first key. Present only with
    /// `spec.encryption`.
    /// - `Encrypted` (True): It is, and the other keys may be removed.
    /// - `Pending` (False): The members do not all have the first key yet, or one is
    ///   down or lacks disk space.
    /// - `Converting` (False): The members are converting their files.
    /// - `KeyMissing` (False): The Secret or a member's file lacks a key that is in
    ///   use, or is invalid.
    /// - `NotObserved` (Unknown): No member reports its keys.
    ///
    /// `LevelAvailable`: Present only while it is True.
    /// - `UpgradeNotFinalized` (True): Every member supports a higher cluster level.
    ///   Set `spec.level` once you need no way back to the older image.
    ///
    /// `VariablesIgnored`: Present only while it is True.
    /// - `Restored` (True): `HOLDFAST_FOUND_` variables have no effect on a cluster
    ///   from a backup. Use `spec.retention`.
    ///
    /// `Paused`: The operator makes no changes to the cluster.
    /// - `BySpec` (True): `spec.paused` is set.
    /// - `NotPaused` (False): The operator reconciles the cluster.
    #[schemars(length(max = 32))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Properties of the Kubernetes cluster that affect the pods.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PlatformStatus {
    /// True on OpenShift, which assigns the user and group IDs of pods.
    pub assigns_user: bool,
    /// True if IPv6 is the primary IP family. The members then listen on IPv6.
    pub ipv6: bool,
}

/// Range of Holdfast versions that the members run.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionRange {
    /// Oldest version.
    pub lowest: String,
    /// Newest version.
    pub highest: String,
}

/// The current Raft leader.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaderStatus {
    /// Name of the leader, which is also its pod name.
    pub member: String,
    /// Node ID of the leader.
    pub node_id: String,
    /// Raft term of the leader.
    pub term: i64,
}

/// Raft membership, as node IDs.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MembershipStatus {
    /// ID of the log entry that set this membership, as `<term>-<node id>-<index>`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub log_id: String,
    /// True while a membership change is in progress (joint consensus).
    pub joint: bool,
    /// Node IDs of the voters.
    #[schemars(length(max = 64))]
    pub voters: Vec<String>,
    /// Node IDs of the non-voting members: learners and observers.
    #[schemars(length(max = 64))]
    pub learners: Vec<String>,
    /// Node IDs of the most recently removed members, at most 20.
    #[schemars(length(max = 20))]
    pub removed: Vec<String>,
}

/// Quorum size and remaining fault tolerance.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QuorumStatus {
    /// Number of voters.
    pub voters: i32,
    /// Number of voters needed for a quorum.
    pub size: i32,
    /// Number of voters that respond to the leader or, while there is no leader, to the operator.
    pub healthy_voters: i32,
    /// Number of further voter failures that the quorum survives. Negative when the quorum is lost.
    pub margin: i32,
}

/// One slot: a pod, its PVC and the member that runs in it.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Name of the pod and the member.
    pub name: String,
    /// StatefulSet ordinal of the pod.
    pub slot: i32,
    /// Node ID of the member, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// Raft role: `voter`, `learner`, `observer`, or `none` if it is not in the membership.
    pub role: String,
    /// Health of the member. `Alive`: it responds to the leader. `Suspect`: the
    /// health signals disagree. `Down`: Raft, gossip and Kubernetes agree that it
    /// is not running; its data may be intact. `DataLost`: its data is lost or
    /// corrupt, so it can only return as a new member. `Unknown`: there is no
    /// leader, or the operator reaches too few members.
    pub state: MemberState,
    /// Time at which the member entered this state.
    pub since: Time,
    /// Short explanation of the state.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Kubernetes node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Holdfast version that the member runs. Absent while the member does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Highest cluster level that the member's version supports. Absent while the member does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supported_level: Option<i64>,
}

/// Health of a member, derived from Raft, gossip, Kubernetes and the member's own response.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberState {
    /// The member responds to the leader.
    Alive,
    /// The health signals disagree.
    Suspect,
    /// Raft, gossip and Kubernetes agree that the member is not running. Its data may be intact.
    Down,
    /// The member's data is lost or corrupt, so it can only return as a new member.
    DataLost,
    /// There is no leader, or the operator reaches too few members.
    Unknown,
}

/// Authorization for one member to bootstrap the cluster.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Grant {
    /// ID that the cluster will have.
    pub cluster_id: String,
    /// Slot of the authorized member.
    pub slot: i32,
    /// UID of the member's PVC, once it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim_uid: Option<String>,
    /// Node ID of the member, once the operator has read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
}

/// A step in progress and the exact objects that it applies to. Any operator
/// replica can finish it, and it is abandoned if those objects have changed.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Intent {
    /// Name of the step.
    ///
    /// Steps:
    /// - `Grant`: Choose the cluster ID and authorize slot 0 to bootstrap.
    /// - `Restore`: Create the first PVC and the Job that restores the backup into
    ///   it.
    /// - `DeleteRestoreJob`: Delete the completed restore Job.
    /// - `CreateStatefulSet`: Create the StatefulSet.
    /// - `BindGrant`: Record the PVC and node ID of the authorized member in
    ///   `status.grant`.
    /// - `Bootstrap`: Bootstrap the cluster on the authorized member.
    /// - `Latch`: Record the cluster ID in the status, on the StatefulSet and on
    ///   the PVCs.
    /// - `SetReplicas`: Scale the StatefulSet.
    /// - `UpdateTemplate`: Update the StatefulSet's pod template. This alone
    ///   restarts no pod.
    /// - `OrphanStatefulSet`: Delete the StatefulSet but not its pods, to recreate
    ///   it with a new PVC template.
    /// - `GrowClaim`: Expand a PVC.
    /// - `AddMember`: Add a new member as a learner.
    /// - `AddObserver`: Add a new member as an observer.
    /// - `Promote`: Promote a learner that has caught up to voter.
    /// - `RemoveMember`: Remove a member permanently.
    /// - `TransferLeader`: Transfer leadership to another voter.
    /// - `DeletePod`: Evict or delete a pod. `target` gives the cause: `Outdated`
    ///   (old pod template), `Stuck` (does not come up), `Replaced` (its member is
    ///   being replaced) or `ClaimMissing` (its PVC is gone).
    /// - `DeleteClaim`: Delete the PVC of a removed or lost member.
    /// - `BeginRecovery`: Record that the proposed recovery is confirmed.
    /// - `CancelRecovery`: Give up a recovery that has not changed any data.
    /// - `PrepareClaim`: Create the member's pod with the command that rebuilds the cluster in
    ///   its PVC, or moves its old data aside.
    /// - `RecordClaim`: Record that this command has succeeded.
    /// - `FinishRecovery`: Remove the old cluster ID, so that the new cluster starts.
    /// - `AbandonPod`: In a recovery, remove a pod whose Kubernetes node is unreachable.
    /// - `Switch`: Make a standby the successor of its primary.
    /// - `Demote`: Make the members of a cluster standbys of its planned successor.
    /// - `Release`: Remove the finalizer from the resource.
    pub step: String,
    /// Time at which the step started.
    pub since: Time,
    /// Slot that the step applies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<i32>,
    /// UID of the pod that the step applies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_uid: Option<String>,
    /// UID of the PVC that the step applies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim_uid: Option<String>,
    /// UID of the StatefulSet that the step applies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stateful_set_uid: Option<String>,
    /// Node ID of the member that the step applies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// Log ID of the membership that a membership change starts from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub membership_log_id: Option<String>,
    /// Argument of the step, such as a replica count, a volume size or the new leader's node ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Activity that the step is part of (see `status.phase`), or `Idle` if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// A finished step.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PastStep {
    /// Name of the step (see `status.intent.step`).
    pub step: String,
    /// Time at which the step ended.
    pub ended: Time,
    /// Subject of the step, such as a pod name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub about: String,
    /// `Done` if the step took effect. `Void` if it was abandoned because the
    /// objects that it applied to changed or another step superseded it.
    pub outcome: Outcome,
    /// Activity that the step was part of (see `status.phase`), or `Idle` if there was none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// Outcome of a step.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The step took effect.
    Done,
    /// The step was abandoned because the objects that it applied to changed or another step superseded it.
    Void,
}

/// The next step and the guards that block it.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PlanStatus {
    /// Description of the next step. Absent when there is nothing to do.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub next_step: String,
    /// Guards that block the next step.
    #[schemars(length(max = 16))]
    pub blocked_by: Vec<BlockedBy>,
}

/// A guard that blocks the next step.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BlockedBy {
    /// Name of the guard, the safety check that blocks the step.
    ///
    /// Guards that need user action:
    /// - `InvalidSpec`: The spec is invalid, or the API server rejects its pod
    ///   template. The message lists the fields to fix. The last valid spec stays
    ///   in effect.
    /// - `OwnedByOtherOperator`: Another operator installation owns the cluster.
    ///   Reported only as an event and in `holdfast_operator_holds`.
    /// - `KeysMissing`: The Secret `NAME-keys` is missing or incomplete while pods
    ///   exist. Restore it, or hibernate the cluster to get new keys.
    /// - `ForeignData`: A PVC holds data of another cluster or an earlier resource,
    ///   or an unrelated StatefulSet has the cluster's name. Delete it, or set
    ///   `spec.storage.adoptExisting` to adopt an earlier resource's PVCs.
    /// - `AllDataLost`: The cluster was bootstrapped, but all of its data is gone.
    ///   Recover it from a backup; see `status.recovery`.
    /// - `QuorumLost`: There is no quorum. Bring the missing members back, or
    ///   confirm the recovery in `status.recovery`.
    /// - `UpdateStalled`: A pod does not become Ready with its pod template. Fix or
    ///   revert the spec.
    /// - `ManualRepair`: A member must be replaced and `spec.repair.mode` is
    ///   `Manual`. Delete its PVC and pod, or set the mode to `Auto`.
    /// - `ClaimTerminating`: A PVC deletion is blocked by a finalizer or would
    ///   destroy the only copy of the data, or a leftover PVC is in the way.
    /// - `VolumeExpansion`: The storage class or a quota does not allow the
    ///   expansion, or it has failed or not finished within 10 minutes. Fix the
    ///   cause, or revert `spec.storage.size`. Other changes continue.
    /// - `PodBlocked`: `PodsBlocked` has been True for 10 seconds, or for 10
    ///   minutes if the cause may clear by itself (scheduling, provisioning,
    ///   mounting).
    /// - `ApplyFailed`: The API server rejects a request of the operator, or an
    ///   unrelated object has the name of one of the cluster's. The message gives
    ///   the cause.
    /// - `RestoreFailed`: A restore or a recovery has failed. Check the log of the
    ///   restore Job, then delete the Job to retry.
    /// - `ImageTooOld`: A member is older than the previous release, or does not support `spec.level`.
    ///   The message gives the steps to a newer `spec.image`.
    /// - `CertificateUnavailable`: The source in `spec.security.tls` has no usable
    ///   certificate. Running members keep the one that they have.
    /// - `Retired`: Another cluster has replaced this one. Make this one its standby,
    ///   or delete it.
    /// - `ApiUnavailable`: The etcd or ZooKeeper API is enabled, but has refused all
    ///   clients for 30 seconds. The message gives the cause.
    /// - `EncryptionKeyMissing`: A member could not start with the present encryption
    ///   keys, so the operator stops none. Put the key back.
    /// - `NoProgress`: The operator has waited for 30 minutes under one of the guards
    ///   below, besides `spec.repair.graceSeconds`. It continues if that clears.
    ///
    /// Guards under which the operator waits:
    /// - `Paused`: `spec.paused` is set.
    /// - `Unreachable`: The operator reaches too few members to decide.
    /// - `InFlight`: An election, a membership change or an earlier step has not
    ///   finished.
    /// - `SwitchRefused`: A check before the switch of `spec.standby.promote` fails.
    /// - `QuorumMargin`: The step would leave too few healthy voters for a quorum.
    /// - `VoterNotHealthy`: A voter is unhealthy or has no pod.
    /// - `CatchingUp`: A member is starting or has not caught up with the Raft log.
    /// - `Evidence`: The member may still return with its data: its loss is not
    ///   confirmed, or `spec.repair.graceSeconds` has not elapsed.
    /// - `ReplacementRate`: `spec.repair.replacementsPerHourMax` is reached.
    /// - `MachineUnreachable`: A pod's Kubernetes node is unreachable. If it is
    ///   permanently gone, delete its Node object.
    /// - `EarlierResource`: A StatefulSet of this name is still being deleted, or
    ///   was left by an earlier resource.
    /// - `Securing`: A certificate, the issuer keys, the bindings or the trust
    ///   ConfigMaps are not in place yet, or the admin token is being replaced.
    pub guard: String,
    /// Cause of the block and, where there is one, the remedy.
    pub reason: String,
    /// Time since which this guard has blocked progress.
    pub since: Time,
}
