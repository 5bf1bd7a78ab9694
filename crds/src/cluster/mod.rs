//! `HoldfastCluster`: the desired and observed state of one Holdfast cluster.

mod encryption;
mod recovery;
mod security;
mod spec;
mod standby;
mod status;

pub use crate::backup_store::FromBackup;
pub use encryption::{EncryptionSpec, EncryptionStatus};
pub use recovery::{RecoveryPhase, RecoverySpec, RecoveryStatus};
pub use security::{
    CaRotationStatus, CaRotationStep, ClientCaSpec, IssuerRef, IssuerSpec, ModeSpec, SecurityMode,
    SecuritySpec, SecurityStatus, TenantQuota, TlsSpec, TokenReplacement,
};
pub use spec::{
    BootstrapSpec, Deletion, EtcdSpec, HoldfastCluster, HoldfastClusterSpec, ImageSpec, IpFamily,
    IpFamilyPolicy, LogFormat, LogLevel, LogSpec, MonitoringSpec, PodTemplateSpec, PullPolicy, PullSecret,
    RaftSpec, RepairMode, RepairSpec, ResourcesSpec, RetentionSpec, ScaleIn, SchedulingSpec, ServiceSpec,
    ServiceType, Spread, StorageSpec, ZookeeperSpec,
};
pub use standby::{PromoteMode, PromoteSpec, RegionIssuer, StandbySpec, StandbyStatus};
pub use status::{
    BlockedBy, Grant, HoldfastClusterStatus, Intent, LeaderStatus, MemberState, MemberStatus,
    MembershipStatus, Outcome, PastStep, PlanStatus, PlatformStatus, QuorumStatus, VersionRange,
};
