apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: holdfastbackups.holdfast.dev
spec:
  group: holdfast.dev
  names:
    categories:
    - holdfast
    kind: HoldfastBackup
    plural: holdfastbackups
    shortNames:
    - hfb
    singular: holdfastbackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef
      name: Cluster
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.revision
      name: Revision
      type: integer
    - jsonPath: .status.file
      name: File
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A one-time backup of a Holdfast cluster, written to a PVC and then verified.
        properties:
          spec:
            description: A one-time backup of a Holdfast cluster, written to a PVC and then verified.
            properties:
              claimName:
                description: Name of the PVC to write the backup file to, in the same namespace. Immutable.
                maxLength: 253
                minLength: 1
                type: string
              clusterRef:
                description: Name of the HoldfastCluster to back up, in the same namespace. Immutable.
                maxLength: 40
                minLength: 1
                type: string
              deadlineSeconds:
                default: 3600
                description: Time limit of the backup Job, in seconds. Immutable.
                format: int32
                maximum: 86400.0
                minimum: 10.0
                type: integer
            required:
            - claimName
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: spec is immutable; create a new HoldfastBackup
              rule: self == oldSelf
          status:
            default:
              observedGeneration: 0
            description: Observed state of the backup.
            nullable: true
            properties:
              bytes:
                description: Size of the backup file, in bytes.
                format: int64
                nullable: true
                type: integer
              clusterId:
                description: ID of the cluster that was backed up.
                nullable: true
                type: string
              conditions:
                description: |-
                  Conditions of the backup. `Ready` is True once it has completed. If it
                  fails, `Stalled` is added with the status True and the same reason.
                  It is also added while a Job or pod is blocked: after 10 seconds, or after
                  10 minutes if the cause may clear by itself.

                  Reasons, with the phase that goes with each:
                  - `ClusterNotFound` (Pending): The HoldfastCluster does not exist or is
                    being deleted.
                  - `ClusterHibernating` (Pending): The cluster is hibernating. Unset its
                    `spec.hibernate`.
                  - `ImageUnknown` (Pending): The operator was started without
                    `HOLDFAST_IMAGE_REPOSITORY`.
                  - `ClaimNotFound` (Pending): The PVC does not exist.
                  - `ClaimBusy` (Pending): Another backup is being written to the same PVC.
                  - `JobRefused` (Pending): The Job cannot be created. The operator retries.
                  - any other reason (Pending): The Job's pod cannot be created or started.
                    The reason and message are Kubernetes' own, such as `FailedCreate` or
                    `Unschedulable`.
                  - `Running` (Running): A Job is writing the backup.
                  - `Completed` (Completed): The backup was written and verified.
                  - `JobFailed` (Failed): The Job failed. The message gives the cause.
                  - `JobGone` (Failed): The Job disappeared without a result, and the deadline
                    has passed.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              ended:
                description: Time at which the backup completed or failed.
                format: date-time
                nullable: true
                type: string
              file:
                description: Name of the backup file in the volume, `<cluster id>-<revision>`.
                nullable: true
                type: string
              observedGeneration:
                description: |-
                  The `metadata.generation` that this status describes. 0 until the first
                  reconcile, so that Helm and Flux wait for it.
                format: int64
                nullable: true
                type: integer
              phase:
                default: Pending
                description: |-
                  `Pending` (waiting for the cluster, the PVC, another backup to the same PVC,
                  or a pod that is blocked), `Running`, `Completed` (written and verified) or
                  `Failed` (see `conditions`).
                enum:
                - Pending
                - Running
                - Completed
                - Failed
                type: string
              revision:
                description: Store revision that the backup contains.
                format: int64
                nullable: true
                type: integer
              started:
                description: Time at which the backup started.
                format: date-time
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: HoldfastBackup
        type: object
    served: true
    storage: true
    subresources:
      status: {}
