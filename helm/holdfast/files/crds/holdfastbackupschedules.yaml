apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: holdfastbackupschedules.holdfast.dev
spec:
  group: holdfast.dev
  names:
    categories:
    - holdfast
    kind: HoldfastBackupSchedule
    plural: holdfastbackupschedules
    shortNames:
    - hfbs
    singular: holdfastbackupschedule
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef
      name: Cluster
      type: string
    - jsonPath: .spec.schedule
      name: Schedule
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Status
      type: string
    - jsonPath: .status.lastBackup.started
      name: Last Success
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Recurring backups of a Holdfast cluster to a bucket. Deleting it deletes no backup from the bucket.
        properties:
          spec:
            description: Recurring backups of a Holdfast cluster to a bucket. Deleting it deletes no backup from the bucket.
            properties:
              clusterRef:
                description: Name of the HoldfastCluster to back up, in the same namespace.
                maxLength: 40
                minLength: 1
                type: string
              deadlineSeconds:
                default: 3600
                description: Time limit of each backup Job, in seconds.
                format: int32
                maximum: 86400.0
                minimum: 10.0
                type: integer
              plaintext:
                description: Allows backups without `recipients` of a cluster that encrypts its data.
                type: boolean
              recipients:
                description: age public keys to encrypt the backups to. If empty, they are not encrypted.
                items:
                  maxLength: 2048
                  pattern: ^age1[a-z0-9]+$
                  type: string
                maxItems: 16
                type: array
              retention:
                description: Retention policy. If unset, no backup is deleted from the bucket.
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
                description: Bucket to write to. The backups are put below `<url>/<name of this schedule>/`.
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
              schedule:
                description: |-
                  Cron expression, such as `0 3 * * *` or `@hourly`. With six fields, the first
                  is the second. Backups never overlap, and missed times result in one backup.
                maxLength: 200
                minLength: 1
                type: string
              suspend:
                default: false
                description: If true, no new backup starts. One that has started continues.
                type: boolean
              timeZone:
                description: IANA time zone of `schedule`, such as `Europe/Paris`. Defaults to UTC.
                maxLength: 64
                minLength: 1
                nullable: true
                type: string
            required:
            - clusterRef
            - s3
            - schedule
            type: object
          status:
            default:
              observedGeneration: 0
            description: Observed state of the schedule.
            nullable: true
            properties:
              conditions:
                description: |-
                  Conditions of the schedule. `Ready` is False from a failure until the next
                  success, and its message gives the cause. `Stalled` is added for `InvalidSpec`.
                  `Encrypted` is True if the backups have recipients. Otherwise its reason is
                  `Plaintext`, or `PlaintextInherited` for a schedule of an encrypted cluster
                  that an operator before 0.5.0 has run, and that so needs no `spec.plaintext`.

                  Reasons, with the status of `Ready` that goes with each:
                  - `Scheduled` (True): The last backup succeeded, or none has ended yet.
                  - `Suspended` (True): `spec.suspend` is set.
                  - `InvalidSpec` (False): The cron expression, time zone, URL or a recipient is invalid,
                    or the cluster encrypts its data, and neither `spec.recipients` nor `spec.plaintext` is set.
                  - `StoreUnreachable` (False): The object store does not respond, or is failing.
                  - `StoreRejected` (False): The credentials are missing or wrong, they lack a
                    permission, or the bucket does not exist.
                  - `BackupBlocked` (False): The backup cannot start, for example because the
                    cluster or a Secret is missing.
                  - `BackupFailed` (False): The backup failed for another reason.
                  - `RetentionFailed` (False): The backup succeeded, but old ones were not deleted.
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
              lastBackup:
                description: The last successful backup.
                nullable: true
                properties:
                  sha256:
                    description: SHA-256 of the object.
                    type: string
                  started:
                    description: Time at which the backup started. It contains every write acknowledged before then.
                    format: date-time
                    type: string
                  url:
                    description: URL of the object.
                    type: string
                required:
                - sha256
                - started
                - url
                type: object
              nextScheduleTime:
                description: Next scheduled time. Unset while the schedule is suspended or invalid.
                format: date-time
                nullable: true
                type: string
              observedGeneration:
                description: |-
                  The `metadata.generation` that this status describes. 0 until the first
                  reconcile, so that Helm and Flux wait for it.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: HoldfastBackupSchedule
        type: object
        x-kubernetes-validations:
        - message: name must be at most 63 characters, so that it fits in a label
          rule: size(self.metadata.name) <= 63
    served: true
    storage: true
    subresources:
      status: {}
