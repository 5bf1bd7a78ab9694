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
        description: A one-time backup of a Holdfast cluster, written to a PVC or a bucket and then verified.
        properties:
          spec:
            description: A one-time backup of a Holdfast cluster, written to a PVC or a bucket and then verified.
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
              plaintext:
                description: Allows a backup without `recipients` of a cluster that encrypts its data. Immutable.
                type: boolean
              recipients:
                description: age public keys to encrypt the backup to. If empty, it is not encrypted. Immutable.
                items:
                  maxLength: 2048
                  pattern: ^age1[a-z0-9]+$
                  type: string
                maxItems: 16
                type: array
              retention:
                description: |-
                  Retention policy for the cluster's backups at the same `s3.url`. If unset,
                  none is deleted. Immutable.
                nullable: true
                properties:
                  keep:
                    description: |-
                      Number of backups to keep. Older ones are deleted from the bucket, but only
                      after a new one has been verified. Backups of other clusters are never deleted.
                    format: int32
                    maximum: 100000.0
                    minimum: 1.0
                    type: integer
                required:
                - keep
                type: object
              s3:
                description: |-
                  Bucket to write to, instead of `claimName`. The backup gets a new name below
                  the path in `url`. Immutable.
                nullable: true
                properties:
                  caSecretRef:
                    description: |-
                      Key of a Secret in the same namespace with the CA certificates of the
                      endpoint, in PEM format. Public CAs are trusted without it.
                    nullable: true
                    properties:
                      key:
                        description: Key in the object's data.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the object.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                  credentialsSecretRef:
                    description: |-
                      Secret in the same namespace with the keys `AWS_ACCESS_KEY_ID`,
                      `AWS_SECRET_ACCESS_KEY` and optionally `AWS_SESSION_TOKEN`. If unset, the Job
                      uses the identity of its ServiceAccount or of its Kubernetes node.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  endpoint:
                    description: URL of the object store, such as `https://s3.example.com`. Defaults to Amazon S3.
                    maxLength: 512
                    nullable: true
                    pattern: ^https?://[^@?# ]+$
                    type: string
                  region:
                    description: Region of the bucket. Defaults to `us-east-1`.
                    nullable: true
                    pattern: ^[A-Za-z0-9_-]{1,63}$
                    type: string
                  url:
                    description: Bucket and path, as `s3://BUCKET/PATH`. The bucket must exist.
                    maxLength: 1024
                    pattern: ^s3://[A-Za-z0-9][A-Za-z0-9._-]*(/.*)?$
                    type: string
                required:
                - url
                type: object
              staleSlot:
                description: |-
                  Slot of the member to back up without a quorum: 0 for the pod `NAME-0`. Its
                  data may lack the newest writes, so use it only if the quorum is lost. Immutable.
                format: int32
                maximum: 15.0
                minimum: 0.0
                nullable: true
                type: integer
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: spec is immutable; create a new HoldfastBackup
              rule: self == oldSelf
            - message: set either claimName or s3
              rule: has(self.claimName) != has(self.s3)
            - message: retention requires s3
              rule: '!has(self.retention) || has(self.s3)'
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
                  - `StoreUnreachable` (Running, then Failed): The object store does not
                    respond, or is failing. The Job retries four times.
                  - `StoreRejected` (Running, then Failed): The credentials are missing or
                    wrong, they lack a permission, or the bucket does not exist.
                  - `Completed` (Completed): The backup was written and verified.
                  - `RetentionFailed` (Completed): The backup was written and verified, but old
                    ones were not deleted.
                  - `PlaintextRefused` (Failed): The cluster encrypts its data, and the backup
                    has neither `spec.recipients` nor `spec.plaintext`.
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
                description: |-
                  URL of the object, or name of the file in the volume: `<cluster id>-<revision>`,
                  with a suffix if it is encrypted.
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
              sha256:
                description: |-
                  SHA-256 of the object or the encrypted file. Unset for an unencrypted file,
                  which a later backup of the same revision replaces.
                nullable: true
                type: string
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
