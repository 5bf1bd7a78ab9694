apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: holdfastclusters.holdfast.dev
spec:
  group: holdfast.dev
  names:
    categories:
    - holdfast
    kind: HoldfastCluster
    plural: holdfastclusters
    shortNames:
    - hfc
    singular: holdfastcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.replicas
      name: Replicas
      type: integer
    - jsonPath: .status.quorum.voters
      name: Voters
      type: integer
    - jsonPath: .status.readyReplicas
      name: Ready
      type: integer
    - jsonPath: .status.leader.member
      name: Leader
      type: string
    - jsonPath: .status.version.lowest
      name: Version
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.quorum.margin
      name: Margin
      priority: 1
      type: integer
    - jsonPath: .status.plan.nextStep
      name: Next
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Secured")].status
      name: Secured
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A Holdfast cluster, which serves locks, leader elections and configuration over REST.
        properties:
          spec:
            description: A Holdfast cluster, which serves locks, leader elections and configuration over REST.
            properties:
              bootstrap:
                description: Initial data of the cluster. If omitted, the cluster starts empty. Immutable.
                nullable: true
                properties:
                  fromBackup:
                    description: |-
                      Backup to restore. Keys are restored with their history; sessions and locks
                      are not. No fencing token is issued a second time.
                    properties:
                      claimName:
                        description: Name of the PVC that holds the backup, in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                      copy:
                        description: |-
                          Makes an independent copy, as for a drill. It replaces no cluster, so the source
                          can go on. A recovery ignores it.
                        type: boolean
                      file:
                        description: |-
                          Name of the backup file in the PVC, from `status.file` of the HoldfastBackup,
                          or of a file from `etcdctl snapshot save`.
                        pattern: ^[A-Za-z0-9][A-Za-z0-9._-]{0,252}$
                        type: string
                      identitySecretRef:
                        description: |-
                          Key of a Secret in the same namespace with an age identity file. Required
                          for an encrypted backup.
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
                      ignore:
                        description: |-
                          Checks whose failure does not stop the restore: `primary` if the old cluster still
                          runs, and `successor` if it has one. The new cluster then retires the one that it
                          meets.
                        items:
                          pattern: ^(primary|successor)$
                          type: string
                        maxItems: 2
                        type: array
                      move:
                        description: |-
                          Continues a million above the file's revision, for clients that cannot handle
                          large ones. Use it only if the source's clients stopped before the file was
                          made, and only once: otherwise fencing tokens can repeat.
                        type: boolean
                      plaintext:
                        description: Allows the backup of an encrypted cluster to be restored without `spec.encryption`.
                        type: boolean
                      quietSeconds:
                        description: |-
                          Seconds for which the new cluster grants no session or lock, so that the leases
                          of the old one run out. Defaults to the longest lease of the last 30 days, and at
                          least the cluster's `max-ttl` or else 600; with `move` or `copy`, to 0. The leases of an
                          etcd snapshot go on only with 0.
                        format: int32
                        maximum: 2592000.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                      s3:
                        description: |-
                          Backup in a bucket, instead of `claimName` and `file`. Its `url` is that of
                          the object, from `status.file` of the HoldfastBackup or `holdfast backup list`.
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
                      sha256:
                        description: |-
                          Expected SHA-256 of the stored backup, from `status.sha256` of the
                          HoldfastBackup. The restore fails if it differs.
                        nullable: true
                        pattern: ^[0-9a-fA-F]{64}$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: set either claimName and file, or s3
                      rule: has(self.claimName) == has(self.file) && has(self.claimName) != has(self.s3)
                    - message: s3.url must name one backup; `holdfast backup list` shows them
                      rule: '!has(self.s3) || self.s3.url.matches(''^s3://[^/]+/.*[^/]$'')'
                required:
                - fromBackup
                type: object
              encryption:
                description: |-
                  Encryption of the members' data. Adding it restarts the members one at a time.
                  It cannot be removed once a key is in use.
                nullable: true
                properties:
                  keyFile:
                    description: |-
                      Absolute path of a file that `podTemplate` provides, for instance through Vault
                      Agent or a CSI driver. It must not be on the data volume.
                    maxLength: 1024
                    nullable: true
                    pattern: ^/
                    type: string
                  secretRef:
                    description: |-
                      Key of a Secret in the same namespace. The operator never creates, changes or
                      deletes it.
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
                type: object
                x-kubernetes-validations:
                - message: exactly one of secretRef and keyFile must be set
                  rule: has(self.secretRef) != has(self.keyFile)
              etcd:
                description: The etcd v3 API, on port 2379 of the Service. Changing it restarts the members one at a time.
                nullable: true
                properties:
                  enabled:
                    default: false
                    description: Serves the API.
                    type: boolean
                  namespace:
                    default: default
                    description: |-
                      Holdfast namespace that holds the keys of etcd clients. It must exist.
                      It cannot change while the API serves clients.
                    pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                    type: string
                type: object
              hibernate:
                default: false
                description: Stops all members and keeps their data.
                type: boolean
              image:
                default:
                  pullSecrets: []
                description: |-
                  Container image of the members. Omitted fields default to the operator's
                  image at the time the cluster was created (see `status.image`), so an
                  operator upgrade restarts no pod.
                properties:
                  digest:
                    description: Image digest. Takes precedence over the tag.
                    nullable: true
                    pattern: ^sha256:[a-f0-9]{64}$
                    type: string
                  pullPolicy:
                    description: Image pull policy.
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    nullable: true
                    type: string
                  pullSecrets:
                    default: []
                    description: Image pull Secrets in the cluster's namespace.
                    items:
                      description: Reference to an image pull Secret.
                      properties:
                        name:
                          description: Name of the Secret.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                  repository:
                    description: Image repository, without a tag or digest.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: repository must not include a tag or digest; use the tag and digest fields
                      rule: '!self.contains(''@'') && !self.matches('':[^/]*$'')'
                  tag:
                    description: Image tag.
                    nullable: true
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$
                    type: string
                type: object
              labels:
                additionalProperties:
                  type: string
                description: |-
                  Additional labels of the objects that the operator creates for this cluster.
                  Changing them restarts the members one at a time. The prefix `holdfast.dev/` and
                  the `app.kubernetes.io/` labels `name`, `instance` and `managed-by` are reserved.
                maxProperties: 64
                type: object
              level:
                description: |-
                  Finalizes an upgrade: the operator raises the cluster level to at least this, once all members
                  support it. Older images then cannot run. The condition `LevelAvailable` shows when it is due.
                format: int32
                maximum: 255.0
                minimum: 1.0
                nullable: true
                type: integer
              log:
                default:
                  format: Json
                  level: info
                description: Logging of the members.
                properties:
                  format:
                    default: Json
                    description: 'Log format: `Json` (one object per line) or `Text`.'
                    enum:
                    - Json
                    - Text
                    type: string
                  level:
                    default: info
                    description: 'Log level: `error`, `warn`, `info`, `debug` or `trace`.'
                    enum:
                    - error
                    - warn
                    - info
                    - debug
                    - trace
                    type: string
                type: object
              monitoring:
                default:
                  serviceMonitor: false
                description: Prometheus integration.
                properties:
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional labels of the ServiceMonitor, such as the one that your Prometheus selects ServiceMonitors by.
                    maxProperties: 64
                    type: object
                  serviceMonitor:
                    default: false
                    description: Creates a ServiceMonitor for the members, if the ServiceMonitor CRD is installed.
                    type: boolean
                type: object
              observers:
                default: 0
                description: |-
                  Number of additional members that serve reads and watches but never vote.
                  They run in the pods that follow those of the voters.
                format: int32
                maximum: 9.0
                minimum: 0.0
                type: integer
              paused:
                default: false
                description: Stops the operator from changing the cluster. It still updates the status.
                type: boolean
              podTemplate:
                default:
                  annotations: {}
                  labels: {}
                description: Overrides for the pods.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    default: {}
                    description: Additional pod annotations. The prefix `holdfast.dev/` is reserved.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: annotation prefix holdfast.dev/ is reserved for the operator
                      rule: self.all(key, !key.startsWith('holdfast.dev/'))
                  assignedUser:
                    description: |-
                      Omits the fixed user and group IDs from the pods of members and Jobs, so that
                      the platform assigns them. Defaults to `status.platform.assignsUser`.
                    nullable: true
                    type: boolean
                  labels:
                    additionalProperties:
                      type: string
                    default: {}
                    description: Additional pod labels. The prefixes `holdfast.dev/` and `app.kubernetes.io/` are reserved.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: label prefixes holdfast.dev/ and app.kubernetes.io/ are reserved for the operator
                      rule: self.all(key, !key.startsWith('holdfast.dev/') && !key.startsWith('app.kubernetes.io/'))
                  spec:
                    description: |-
                      A partial pod spec that is merged into the pods of members and Jobs, like a
                      strategic merge patch. The member's container is named `holdfast`. Unknown
                      fields, and fields that the operator depends on, are reported as `InvalidSpec`.
                    x-kubernetes-preserve-unknown-fields: true
                type: object
              raft:
                default:
                  electionTimeoutMaxMilliseconds: 800
                  electionTimeoutMinMilliseconds: 400
                  heartbeatMilliseconds: 100
                description: Raft timing. Increase the values for slow disks or networks.
                properties:
                  electionTimeoutMaxMilliseconds:
                    default: 800
                    description: |-
                      Upper bound of the election timeout, in milliseconds. At least the lower
                      bound plus one heartbeat interval.
                    format: int32
                    maximum: 60000.0
                    minimum: 80.0
                    type: integer
                  electionTimeoutMinMilliseconds:
                    default: 400
                    description: |-
                      Lower bound of the election timeout, in milliseconds: the time without a
                      heartbeat after which a follower starts an election. At least three
                      heartbeat intervals.
                    format: int32
                    maximum: 30000.0
                    minimum: 60.0
                    type: integer
                  heartbeatMilliseconds:
                    default: 100
                    description: Interval between the leader's heartbeats, in milliseconds.
                    format: int32
                    maximum: 5000.0
                    minimum: 20.0
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: electionTimeoutMinMilliseconds must be at least 3 * heartbeatMilliseconds
                  rule: self.electionTimeoutMinMilliseconds >= 3 * self.heartbeatMilliseconds
                - message: electionTimeoutMaxMilliseconds must exceed the minimum by at least heartbeatMilliseconds
                  rule: self.electionTimeoutMaxMilliseconds >= self.electionTimeoutMinMilliseconds + self.heartbeatMilliseconds
              recovery:
                description: |-
                  Confirms a recovery from the permanent loss of the quorum. The operator never
                  begins one without it.
                nullable: true
                properties:
                  confirm:
                    description: |-
                      The value of `status.recovery.id`. It confirms only that one recovery, so it may
                      stay in the spec. Removing it cancels a recovery that has not changed any data.
                    maxLength: 64
                    nullable: true
                    type: string
                  fromBackup:
                    description: The backup to recover from, instead of a survivor or the newest HoldfastBackup.
                    nullable: true
                    properties:
                      claimName:
                        description: Name of the PVC that holds the backup, in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                      copy:
                        description: |-
                          Makes an independent copy, as for a drill. It replaces no cluster, so the source
                          can go on. A recovery ignores it.
                        type: boolean
                      file:
                        description: |-
                          Name of the backup file in the PVC, from `status.file` of the HoldfastBackup,
                          or of a file from `etcdctl snapshot save`.
                        pattern: ^[A-Za-z0-9][A-Za-z0-9._-]{0,252}$
                        type: string
                      identitySecretRef:
                        description: |-
                          Key of a Secret in the same namespace with an age identity file. Required
                          for an encrypted backup.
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
                      ignore:
                        description: |-
                          Checks whose failure does not stop the restore: `primary` if the old cluster still
                          runs, and `successor` if it has one. The new cluster then retires the one that it
                          meets.
                        items:
                          pattern: ^(primary|successor)$
                          type: string
                        maxItems: 2
                        type: array
                      move:
                        description: |-
                          Continues a million above the file's revision, for clients that cannot handle
                          large ones. Use it only if the source's clients stopped before the file was
                          made, and only once: otherwise fencing tokens can repeat.
                        type: boolean
                      plaintext:
                        description: Allows the backup of an encrypted cluster to be restored without `spec.encryption`.
                        type: boolean
                      quietSeconds:
                        description: |-
                          Seconds for which the new cluster grants no session or lock, so that the leases
                          of the old one run out. Defaults to the longest lease of the last 30 days, and at
                          least the cluster's `max-ttl` or else 600; with `move` or `copy`, to 0. The leases of an
                          etcd snapshot go on only with 0.
                        format: int32
                        maximum: 2592000.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                      s3:
                        description: |-
                          Backup in a bucket, instead of `claimName` and `file`. Its `url` is that of
                          the object, from `status.file` of the HoldfastBackup or `holdfast backup list`.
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
                      sha256:
                        description: |-
                          Expected SHA-256 of the stored backup, from `status.sha256` of the
                          HoldfastBackup. The restore fails if it differs.
                        nullable: true
                        pattern: ^[0-9a-fA-F]{64}$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: set either claimName and file, or s3
                      rule: has(self.claimName) == has(self.file) && has(self.claimName) != has(self.s3)
                    - message: s3.url must name one backup; `holdfast backup list` shows them
                      rule: '!has(self.s3) || self.s3.url.matches(''^s3://[^/]+/.*[^/]$'')'
                  identitySecretRef:
                    description: |-
                      Key of a Secret in the same namespace with the age identity file for an
                      encrypted backup.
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
                  ignore:
                    description: |-
                      Checks whose failure does not stop the recovery: `primary` if the old cluster still
                      runs or a member has more writes, and `successor` if the old cluster has one.
                    items:
                      pattern: ^(primary|successor)$
                      type: string
                    maxItems: 2
                    type: array
                  quietSeconds:
                    description: |-
                      Seconds for which the new cluster grants no session or lock. Defaults to the
                      longest lease of the last 30 days, and at least the cluster's `max-ttl`, or
                      else 30 from a survivor and 600 from a backup.
                    format: int32
                    maximum: 2592000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              repair:
                default:
                  graceSeconds: 600
                  mode: Auto
                  replacementsPerHourMax: 2
                description: Replacement of members that lost their data.
                properties:
                  graceSeconds:
                    default: 600
                    description: |-
                      Seconds that a member with lost data must have been down, according to Raft,
                      gossip and Kubernetes, before it is replaced. Keep it longer than a restart
                      takes.
                    format: int32
                    maximum: 86400.0
                    minimum: 60.0
                    type: integer
                  mode:
                    default: Auto
                    description: |-
                      `Auto` replaces such members automatically. `Manual` only reports the needed
                      replacement and deletes no data.
                    enum:
                    - Auto
                    - Manual
                    type: string
                  replacementsPerHourMax:
                    default: 2
                    description: Maximum number of members replaced per hour.
                    format: int32
                    maximum: 10.0
                    minimum: 1.0
                    type: integer
                type: object
              replicas:
                default: 3
                description: |-
                  Number of voting members: 1, 3, 5 or 7. Three members tolerate one failure,
                  five tolerate two and seven tolerate three.
                enum:
                - 1
                - 3
                - 5
                - 7
                format: int32
                type: integer
              resources:
                default:
                  limits:
                    memory: 1Gi
                  requests:
                    cpu: 250m
                    memory: 512Mi
                description: Compute resources of each member.
                properties:
                  limits:
                    additionalProperties:
                      x-kubernetes-preserve-unknown-fields: true
                    default:
                      memory: 1Gi
                    description: |-
                      Resource limits of the member's container. While they equal the default, a
                      higher request raises them. A memory limit must be at least `256Mi`.
                    maxProperties: 16
                    type: object
                  requests:
                    additionalProperties:
                      x-kubernetes-preserve-unknown-fields: true
                    default:
                      cpu: 250m
                      memory: 512Mi
                    description: |-
                      Resource requests of the member's container. While they equal the default,
                      a lower limit lowers them.
                    maxProperties: 16
                    type: object
                type: object
              retention:
                description: |-
                  How long earlier versions of keys are kept, in the namespaces that do not set
                  their own retention. It applies without a restart.
                nullable: true
                properties:
                  ageSeconds:
                    description: Time for which any other version is kept after it was overwritten or deleted.
                    format: int64
                    maximum: 315360000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  etcdCompactFrees:
                    description: Whether a compaction by an etcd client deletes the versions that it hides.
                    nullable: true
                    type: boolean
                  mebibytes:
                    description: Size of all earlier versions above which the oldest are deleted regardless.
                    format: int64
                    maximum: 1048576.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  versions:
                    description: Number of newest versions of each existing key that are kept at any age.
                    format: int64
                    maximum: 10000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
              scheduling:
                default:
                  nodeSelector: {}
                  spreadNodes: Preferred
                  spreadZones: Preferred
                  tolerations: []
                description: Scheduling constraints of the pods.
                properties:
                  nodeSelector:
                    additionalProperties:
                      type: string
                    default: {}
                    description: Labels that a Kubernetes node must have to run a member.
                    maxProperties: 64
                    type: object
                  priorityClassName:
                    description: PriorityClass of the pods.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  spreadNodes:
                    default: Preferred
                    description: |-
                      Pod anti-affinity across Kubernetes nodes. `Required` allows one member per
                      Kubernetes node, `Preferred` separates members where possible, and `None`
                      sets no anti-affinity.
                    enum:
                    - Required
                    - Preferred
                    - None
                    type: string
                  spreadZones:
                    default: Preferred
                    description: |-
                      Even spread across zones. `Required` leaves a pod Pending rather than spread
                      unevenly, `Preferred` spreads where possible, and `None` sets no constraint.
                    enum:
                    - Required
                    - Preferred
                    - None
                    type: string
                  tolerations:
                    default: []
                    description: |-
                      Additional tolerations. The pods always tolerate the `not-ready` and
                      `unreachable` taints without a time limit, because their data may be bound
                      to their Kubernetes node.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists, Equal, Lt, and Gt. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category. Lt and Gt perform numeric comparisons (requires feature gate TaintTolerationComparisonOperators).
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                type: object
              security:
                description: |-
                  TLS, authentication and authorization. If omitted, a new, empty cluster is enforced, and a
                  running one keeps its mode. A new cluster needs it with `bootstrap`, `storage.adoptExisting`
                  or `standby`. It cannot be removed. Changing the mode restarts the members one at a time.
                nullable: true
                properties:
                  clientCA:
                    description: CA bundle for client certificates that you issue yourself.
                    nullable: true
                    properties:
                      configMapName:
                        description: Name of the ConfigMap.
                        maxLength: 253
                        nullable: true
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        type: string
                      key:
                        default: ca.crt
                        description: Entry that holds the certificates, in PEM.
                        pattern: ^[-._a-zA-Z0-9]{1,253}$
                        type: string
                      secretName:
                        description: Name of the Secret.
                        maxLength: 253
                        nullable: true
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: exactly one of configMapName and secretName must be set
                      rule: has(self.configMapName) != has(self.secretName)
                  clientCertificates:
                    description: |-
                      Lets a HoldfastAccess ask for a client certificate, which the operator issues
                      from a CA of its own. Changing it restarts the members one at a time.
                    type: boolean
                  issuers:
                    default: []
                    description: OIDC issuers whose tokens are accepted, besides ServiceAccount tokens.
                    items:
                      description: An OIDC issuer.
                      properties:
                        audience:
                          description: Audience that its tokens must have.
                          maxLength: 253
                          minLength: 1
                          type: string
                        ca:
                          description: CA bundle of the issuer's HTTPS server, in PEM.
                          maxLength: 16384
                          minLength: 1
                          nullable: true
                          type: string
                        groupsClaim:
                          description: Claim that lists the groups of the subject.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                        name:
                          description: Local name, as in the subjects `oidc:NAME/SUB` and `group:NAME/GROUP`.
                          maxLength: 63
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        url:
                          description: HTTPS URL of the issuer, exactly as in the `iss` claim.
                          maxLength: 1024
                          pattern: ^https://[^\s?#@]+$
                          type: string
                      required:
                      - audience
                      - name
                      - url
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  mode:
                    description: |-
                      `Enforced` requires TLS and denies every request that no binding allows.
                      `Permissive` also accepts plain HTTP and only reports what it would deny; it
                      is for migrating the clients of an open cluster, and protects no data. With
                      `Open`, any client that reaches the cluster can read and change everything,
                      without TLS, and the other fields have no effect.
                    enum:
                    - Open
                    - Permissive
                    - Enforced
                    type: string
                  outageGraceHours:
                    default: 24
                    description: |-
                      Hours for which ServiceAccount tokens stay valid while the Kubernetes API is
                      down and cannot renew them. 0 turns that off.
                    format: int32
                    maximum: 168.0
                    minimum: 0.0
                    type: integer
                  tenantQuota:
                    description: Quota of each tenant. Omitted fields have the defaults of the members.
                    nullable: true
                    properties:
                      bytes:
                        description: Total size of the current keys and values, in bytes.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                      claims:
                        description: Number of claims and lock delays.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                      keys:
                        description: Number of keys.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                      sessions:
                        description: Number of sessions.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                      writeBytesPerSecond:
                        description: Bytes written per second on each member.
                        format: int64
                        minimum: 1.0
                        nullable: true
                        type: integer
                      writesPerSecond:
                        description: Writes per second on each member.
                        format: int64
                        minimum: 1.0
                        nullable: true
                        type: integer
                    type: object
                  tenants:
                    default: []
                    description: |-
                      Kubernetes namespaces whose ServiceAccounts get the role `user` in the
                      Holdfast namespace of the same name, or `["*"]` for all that the operator
                      watches, except those named like the namespace of the etcd or ZooKeeper API.
                    items:
                      maxLength: 63
                      pattern: ^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                      type: string
                    maxItems: 1000
                    type: array
                  tls:
                    default:
                      caOverlapHours: 168
                      extraNames: []
                    description: The members' certificate. By default the operator issues it from its own CA.
                    properties:
                      caOverlapHours:
                        default: 168
                        description: |-
                          Hours for which a new CA is trusted before the members serve a certificate
                          from it. An application that reads the CA only once must restart within this
                          time. The overlap lasts at least two minutes, and at most half of the
                          remaining life of the old certificate.
                        format: int32
                        maximum: 8760.0
                        minimum: 0.0
                        type: integer
                      extraNames:
                        default: []
                        description: |-
                          Additional DNS names or IP addresses of the certificate, such as that of a
                          load balancer.
                        items:
                          maxLength: 253
                          minLength: 1
                          type: string
                        maxItems: 32
                        type: array
                      issuerRef:
                        description: A cert-manager issuer. It must provide `ca.crt`, as CA and Vault issuers do.
                        nullable: true
                        properties:
                          group:
                            description: API group of the issuer. Defaults to `cert-manager.io`.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          kind:
                            description: Kind of the issuer, such as `ClusterIssuer`. Defaults to `Issuer`.
                            maxLength: 63
                            minLength: 1
                            nullable: true
                            type: string
                          name:
                            description: Name of the issuer.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      secretName:
                        description: |-
                          A Secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate must have
                          the name `NAME.NAMESPACE.svc`, and allow server and client authentication.
                        maxLength: 253
                        nullable: true
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: at most one of secretName and issuerRef may be set
                      rule: '!(has(self.secretName) && has(self.issuerRef))'
                    - message: extraNames cannot be added to the certificate in secretName
                      rule: '!has(self.secretName) || !has(self.extraNames) || size(self.extraNames) == 0'
                required:
                - mode
                type: object
              service:
                default:
                  annotations: {}
                  type: ClusterIP
                description: The Service that clients connect to.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    default: {}
                    description: Annotations of the Service.
                    maxProperties: 64
                    type: object
                  ipFamilies:
                    description: |-
                      IP families of the Service, `IPv4` or `IPv6`. Kubernetes does not allow
                      changing the first one. With `IPv6`, the members also listen on IPv6.
                    items:
                      description: IP family.
                      enum:
                      - IPv4
                      - IPv6
                      type: string
                    maxItems: 2
                    type: array
                  ipFamilyPolicy:
                    description: IP family policy of a Service.
                    enum:
                    - SingleStack
                    - PreferDualStack
                    - RequireDualStack
                    nullable: true
                    type: string
                  type:
                    default: ClusterIP
                    description: 'Service type: `ClusterIP`, `NodePort` or `LoadBalancer`.'
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
              snapshotMegabytesPerSecond:
                default: 100
                description: Rate limit in MB/s at which a member sends snapshots, shared by all receiving members.
                format: int32
                maximum: 10000.0
                minimum: 1.0
                type: integer
              standby:
                description: |-
                  The cluster in another region. A resource that is created with it is a standby, and
                  ignores `bootstrap`. It can be added to an active cluster, and cannot be removed.
                nullable: true
                properties:
                  caSecretRef:
                    description: Key of a Secret in the same namespace with the CAs that verify the primary.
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
                  endpoints:
                    description: API URLs of the primary.
                    items:
                      maxLength: 512
                      pattern: ^https?://[^\s,@?#]+$
                      type: string
                    maxItems: 16
                    minItems: 1
                    type: array
                  issuer:
                    description: |-
                      Trusts the ServiceAccounts of the other region's Kubernetes like those of the same
                      name in this one, and adds `caSecretRef` to the CAs that pods get.
                    nullable: true
                    properties:
                      keysSecretRef:
                        description: |-
                          Key of a Secret in the same namespace with its `/openid/v1/jwks`. Without it, the
                          members fetch the keys from the URL, which must then be public.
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
                      url:
                        description: The `issuer` in its `/.well-known/openid-configuration`.
                        maxLength: 200
                        pattern: ^https://[^\s,=@?#]+$
                        type: string
                    required:
                    - url
                    type: object
                  plaintext:
                    description: Follows a primary that is encrypted at rest without `spec.encryption`.
                    type: boolean
                  promote:
                    description: Makes the most advanced standby the successor of the primary.
                    nullable: true
                    properties:
                      adminTokenSecretRef:
                        description: |-
                          Key of a Secret in the same namespace with an admin token of the primary. It is
                          needed only if `tokenSecretRef` lacks that role. Without either, you must retire the
                          primary yourself.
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
                      clusterId:
                        description: |-
                          ID of the primary to replace, from `status.standby.primaryClusterId`. The promotion
                          applies to no other, so it may stay in the spec. Without it, it applies only if this
                          resource was never active.
                        maxLength: 128
                        minLength: 1
                        nullable: true
                        type: string
                      ignore:
                        description: Checks whose failure does not stop the switch.
                        items:
                          pattern: ^(access|apis|grants|trust|primary|newest)$
                          type: string
                        maxItems: 6
                        type: array
                      mode:
                        description: |-
                          `Planned` retires the primary, loses nothing, and keeps sessions and locks.
                          `Forced` is for a primary that no longer serves.
                        enum:
                        - Planned
                        - Forced
                        type: string
                      quietSeconds:
                        description: |-
                          Seconds for which a forced promotion grants no session or lock. Defaults to the
                          longest lease of the last 30 days, and at least the
                          cluster's `max-ttl` or else 30.
                        format: int32
                        maximum: 2592000.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                    required:
                    - mode
                    type: object
                  replicas:
                    default: 1
                    description: Number of standbys. Each follows the primary by itself.
                    format: int32
                    maximum: 9.0
                    minimum: 1.0
                    type: integer
                  tlsName:
                    description: Name that the primary's certificate must have. Defaults to the host of each URL.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  tokenSecretRef:
                    description: |-
                      Key of a Secret in the same namespace with a token of the primary that has the role
                      `admin`. The role `backup` is enough to follow.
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
                required:
                - endpoints
                type: object
              storage:
                default:
                  adoptExisting: false
                  onClusterDelete: Retain
                  onScaleIn: Delete
                  size: 10Gi
                description: Persistent volume of each member.
                properties:
                  adoptExisting:
                    default: false
                    description: |-
                      Adopts the PVCs left by an earlier HoldfastCluster of the same name. If
                      false, the operator reports such PVCs as `ForeignData` and starts no pod.
                    type: boolean
                  className:
                    description: Storage class of the volumes. Defaults to the Kubernetes cluster's default class. Immutable.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  onClusterDelete:
                    default: Retain
                    description: 'Policy for the PVCs when this resource is deleted: `Retain` keeps them, `Delete` deletes them.'
                    enum:
                    - Retain
                    - Delete
                    type: string
                  onScaleIn:
                    default: Delete
                    description: |-
                      Policy for the volume of a member removed by scaling in. Its PVC is always
                      deleted. `Delete` leaves the PersistentVolume to its reclaim policy;
                      `RetainVolume` keeps it.
                    enum:
                    - Delete
                    - RetainVolume
                    type: string
                  size:
                    default: 10Gi
                    description: |-
                      Size of each volume, at least `1Gi`. Increasing it expands the existing
                      volumes if their storage class allows expansion. Volumes never shrink: a
                      smaller size applies only to new ones.
                    maxLength: 32
                    minLength: 1
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: must be a quantity of at least 1Gi
                      rule: 'self == string(self) ? isQuantity(self) && quantity(self).compareTo(quantity(''1Gi'')) >= 0 : self >= 1073741824'
                type: object
                x-kubernetes-validations:
                - message: className is immutable
                  rule: has(self.className) == has(oldSelf.className) && (!has(self.className) || self.className == oldSelf.className)
              zookeeper:
                description: The ZooKeeper API, on port 2181 of the Service. Changing it restarts the members one at a time.
                nullable: true
                properties:
                  allowPlaintext:
                    description: |-
                      On a secured cluster, accepts clients without TLS. Their tokens and znodes then
                      cross the network unencrypted, and the condition `Secured` is False.
                    type: boolean
                  enabled:
                    default: false
                    description: Serves the API.
                    type: boolean
                  namespace:
                    default: zookeeper
                    description: |-
                      Holdfast namespace that holds the znodes and no other keys. It is created if necessary.
                      It cannot change while the API serves clients.
                    pattern: ^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$
                    type: string
                type: object
            type: object
            x-kubernetes-validations:
            - message: bootstrap is immutable
              rule: has(self.bootstrap) == has(oldSelf.bootstrap) && (!has(self.bootstrap) || self.bootstrap == oldSelf.bootstrap)
            - message: standby cannot be removed
              rule: has(self.standby) || !has(oldSelf.standby)
            - message: security cannot be removed; to open the cluster, set its mode to Open
              rule: has(self.security) || !has(oldSelf.security)
          status:
            default:
              observedGeneration: 0
            description: |-
              Observed state of the cluster. The operator also keeps its own state between
              reconciles in `clusterId`, `grant`, `intent`, `image`, `platform`, `members`,
              `recovery` and `pastSteps`.
            nullable: true
            properties:
              clusterId:
                description: ID of the Holdfast cluster. Set at bootstrap, and changed only by a recovery.
                nullable: true
                type: string
              conditions:
                description: |-
                  Conditions of the cluster. Helm and `kubectl wait` use `Ready`,
                  `Reconciling` and `Stalled`.

                  Each type is listed below with its reasons and the status that goes with
                  each reason. For activities, see `status.phase`; for guards, see
                  `status.plan.blockedBy.guard`.

                  `Ready`: The cluster is available and matches the spec.
                  - `AsDesired` (True): All desired members are healthy and up to date.
                  - `Scaling` (False): The number of voters differs from `spec.replicas`.
                  - `Updating` (False): Some pods have an outdated pod template.
                  - `StepUnderWay` (False): The operator is executing a step.
                  - any reason of `Available` (False): `Available` is not True.
                  - any guard (False): The guard blocks the next step. `Paused` alone leaves
                    the cluster Ready.

                  `Reconciling`: The operator is working toward the spec and needs no user
                  action.
                  - any activity, or `Reconciling` (True): The operator is executing a step.
                  - any guard (True): The next step waits for a guard that clears by itself.
                  - `Settled` (False): There is nothing to do.
                  - `Held` (False): The operator is paused, or the next step needs user
                    action.

                  `Stalled`: The operator cannot continue without user action.
                  - any guard (True): The guard needs user action. `Ready` is False with the
                    same reason.
                  - `NotStalled` (False): No user action is needed.

                  `Available`: The cluster has a leader and serves locks and writes.
                  - `QuorumHealthy` (True): The quorum survives another voter failure, or the
                    cluster has a single voter.
                  - `QuorumDegraded` (True): One more voter failure would lose the quorum.
                  - `Standby` (True): A standby has data, and serves stale reads and watches.
                  - `Retired` (False): The cluster is frozen, so that its standby can take over.
                  - `QuorumLost` (False): There is no quorum. The message names the missing
                    members and the recovery steps.
                  - `AllDataLost` (False): The cluster was bootstrapped, but all of its data
                    is gone.
                  - `ForeignData` (False): A PVC or the StatefulSet belongs to another cluster
                    or resource.
                  - `Hibernated` (False): All members are stopped by `spec.hibernate`.
                  - `KeysMissing` (Unknown): The operator cannot query the members without the
                    Secret `NAME-keys`.
                  - `NoLeader` (False): No member is the leader.
                  - any activity (False): There is no leader during this activity.
                  - `Unreachable` (Unknown): The operator cannot reach enough members. If
                    their pods are Ready, check NetworkPolicies.

                  `Progressing`: A change is in progress.
                  - any activity, or `Reconciling` (True): The operator is executing a step or
                    waiting for its result.
                  - `Reconciled` (False): There is nothing to do.
                  - `Paused` (False): `spec.paused` is set.
                  - `Blocked` (False): The next step needs user action.
                  - `Waiting` (False): No change is in progress, and the operator waits for a
                    guard to clear.

                  `Degraded`: A fault reduces the cluster's fault tolerance or capacity.
                  - `MultipleMembersDown` (True): More than one voter is `Down` or `DataLost`.
                  - `MemberDataLost` (True): A voter's data is lost or corrupt.
                  - `MemberDown` (True): A voter is not running.
                  - `MemberSuspect` (True): The health signals for a voter disagree.
                  - `MemberStalled` (True): A member's disk, apply or replication hangs.
                  - `DiskAlmostFull` (True): A member's volume is full or almost full.
                    Increase `spec.storage.size`.
                  - `QuorumOnOneNode` (True): A quorum of the voters runs on one Kubernetes
                    node, so its failure would stop the cluster.
                  - `AsExpected` (False): All voters are healthy.
                  - `Hibernated` (False): `spec.hibernate` is set.
                  - `NotObserved` (Unknown): The state of every voter is unknown.

                  `PodsBlocked`: Kubernetes cannot create, schedule or start a pod.
                  - any other reason (True): Kubernetes' own reason, such as `FailedCreate` (a
                    quota or admission rejects a pod or PVC), `Unschedulable`,
                    `ImagePullBackOff`, `FailedMount` or `ProvisioningFailed`. The message
                    names the object and quotes Kubernetes.
                  - `NotBlocked` (False): Kubernetes reports no such error.

                  `MembersUpToDate`: All pods have the current pod template.
                  - `AllUpdated` (True): No pod is outdated.
                  - `UpdatePending` (False): Outdated pods have yet to be restarted.
                  - `WaitingForQuorumMargin` (False): The next restart waits until the other
                    voters are healthy.
                  - `UpdateStalled` (False): A pod does not become Ready. Fix or revert the
                    spec.

                  `ClusterIdConsistent`: All reachable members belong to the same cluster.
                  - `Consistent` (True): They all report the same cluster ID.
                  - `Mismatch` (False): A member reports a different cluster ID.
                  - `DuplicateNodeId` (False): Two pods report the same node ID: one volume is
                    a copy of the other.
                  - `NotObserved` (Unknown): No member reports a cluster ID.

                  `StorageReady`: Every data PVC has a volume of the requested size.
                  - `Bound` (True): All PVCs are bound.
                  - `Pending` (False): A PVC is waiting for a volume.
                  - `Lost` (False): The volume of a PVC no longer exists.
                  - `MachineGone` (False): A volume is on a Kubernetes node that was deleted.
                  - `ClaimTerminating` (False): A PVC is being deleted. Its pod or a finalizer
                    may delay that.
                  - `Expanding` (False): The volumes are being expanded to
                    `spec.storage.size`.
                  - any other reason (False): A volume is smaller than its PVC requests. The
                    reason is that of the PVC's condition or event, such as `Resizing`,
                    `FileSystemResizePending` or `ControllerResizeError`.
                  - `ExpansionUnsupported` (False): The storage class does not allow volume
                    expansion.
                  - `NotObserved` (Unknown): No PVC exists yet.

                  `RepairAllowed`: The operator would replace a member that lost its data.
                  - `Allowed` (True): Nothing prevents a replacement.
                  - `Paused` (False): `spec.paused` is set.
                  - `ManualMode` (False): `spec.repair.mode` is `Manual`.
                  - `RateLimited` (False): `spec.repair.replacementsPerHourMax` is reached.
                  - `NoLeader` (False): No leader has reported the membership yet, or the
                    cluster is stopped.
                  - `QuorumLost` (False): There is no quorum.
                  - `MultipleMembersDown` (False): More than one voter is unhealthy, so the
                    operator deletes no data.

                  `Secured`: All members require TLS and enforce the policy.
                  - `Enforced` (True): They do.
                  - `ClientsOpen` (False): Members authenticate each other and admin requests
                    need a token, but clients are not authenticated and only gossip is
                    encrypted. Set `spec.security.mode`.
                  - `Permissive` (False): A member does not enforce the policy.
                  - `ZookeeperPlaintext` (False): `spec.zookeeper.allowPlaintext` is set, or a
                    member still runs with it.
                  - `ReplacingAdminToken` (False): The admin token from the time when the
                    cluster was open is still valid.
                  - `IssuerUnreadable` (False): The members lack the keys that sign
                    ServiceAccount tokens.
                  - `CertificateExpiring` (False): The members' certificate expires within 14
                    days.
                  - `NotObserved` (Unknown): No member reports its mode.
                  - `KeysMissing` (False): The Secret `NAME-keys` is missing or lacks a key.

                  `Following`: The standbys keep up with their primary. Only with `spec.standby`.
                  - `Following` (True): All that respond have a recent and complete copy.
                  - `NotFollowing` (False): One does not. The message gives the cause.
                  - `NotObserved` (False): No standby responds.
                  - `Promoted` (False): This is a cluster of its own now.

                  `PrimaryRetired`: The primary can no longer grant locks. Only with `spec.standby`.
                  - `Retired` (True): It is retired.
                  - `Retiring` (False): The members retire it as soon as it responds.
                  - `NotRetired` (False): It is not known to be retired.

                  `SwitchReady`: A planned switch to this standby would work now. Only on standbys.
                  - `ChecksPass` (True): A dry run has passed within the last minute.
                  - `CheckFails` (False): It has failed. The message gives the cause.
                  - `NotFollowing` (False): No standby follows the primary.
                  - `Requested` (False): `spec.standby.promote` asks for a switch already.

                  `Encrypted`: All data is encrypted with the first key. Present only with
                  `spec.encryption`.
                  - `Encrypted` (True): It is, and the other keys may be removed.
                  - `Pending` (False): The members do not all have the first key yet, or one is
                    down or lacks disk space.
                  - `Converting` (False): The members are converting their files.
                  - `KeyMissing` (False): The Secret or a member's file lacks a key that is in
                    use, or is invalid.
                  - `NotObserved` (Unknown): No member reports its keys.

                  `LevelAvailable`: Present only while it is True.
                  - `UpgradeNotFinalized` (True): Every member supports a higher cluster level.
                    Set `spec.level` once you need no way back to the older image.

                  `VariablesIgnored`: Present only while it is True.
                  - `Restored` (True): `HOLDFAST_FOUND_` variables have no effect on a cluster
                    from a backup. Use `spec.retention`.

                  `Paused`: The operator makes no changes to the cluster.
                  - `BySpec` (True): `spec.paused` is set.
                  - `NotPaused` (False): The operator reconciles the cluster.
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
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              encryption:
                description: State of encryption at rest. Absent without `spec.encryption`.
                nullable: true
                properties:
                  keysInUse:
                    default: []
                    description: |-
                      Fingerprints of the keys that the members need in order to start. A key leaves
                      this list only while all members respond.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                type: object
              grant:
                description: |-
                  Authorization for one member to bootstrap the cluster. Recorded before the
                  bootstrap request is sent, so that the cluster is bootstrapped only once.
                nullable: true
                properties:
                  claimUid:
                    description: UID of the member's PVC, once it exists.
                    nullable: true
                    type: string
                  clusterId:
                    description: ID that the cluster will have.
                    type: string
                  nodeId:
                    description: Node ID of the member, once the operator has read it.
                    nullable: true
                    type: string
                  slot:
                    description: Slot of the authorized member.
                    format: int32
                    type: integer
                required:
                - clusterId
                - slot
                type: object
              image:
                description: |-
                  Defaults for the fields omitted from `spec.image`, recorded from the
                  operator's image when the cluster was created.
                nullable: true
                properties:
                  digest:
                    description: Image digest. Takes precedence over the tag.
                    nullable: true
                    pattern: ^sha256:[a-f0-9]{64}$
                    type: string
                  pullPolicy:
                    description: Image pull policy.
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    nullable: true
                    type: string
                  pullSecrets:
                    default: []
                    description: Image pull Secrets in the cluster's namespace.
                    items:
                      description: Reference to an image pull Secret.
                      properties:
                        name:
                          description: Name of the Secret.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                  repository:
                    description: Image repository, without a tag or digest.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: repository must not include a tag or digest; use the tag and digest fields
                      rule: '!self.contains(''@'') && !self.matches('':[^/]*$'')'
                  tag:
                    description: Image tag.
                    nullable: true
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$
                    type: string
                type: object
              intent:
                description: |-
                  The step in progress. Recorded before it is executed, so that after a
                  restart or failover the operator finishes this step instead of starting
                  another.
                nullable: true
                properties:
                  claimUid:
                    description: UID of the PVC that the step applies to.
                    nullable: true
                    type: string
                  membershipLogId:
                    description: Log ID of the membership that a membership change starts from.
                    nullable: true
                    type: string
                  nodeId:
                    description: Node ID of the member that the step applies to.
                    nullable: true
                    type: string
                  podUid:
                    description: UID of the pod that the step applies to.
                    nullable: true
                    type: string
                  reason:
                    description: Activity that the step is part of (see `status.phase`), or `Idle` if there is none.
                    type: string
                  since:
                    description: Time at which the step started.
                    format: date-time
                    type: string
                  slot:
                    description: Slot that the step applies to.
                    format: int32
                    nullable: true
                    type: integer
                  statefulSetUid:
                    description: UID of the StatefulSet that the step applies to.
                    nullable: true
                    type: string
                  step:
                    description: |-
                      Name of the step.

                      Steps:
                      - `Grant`: Choose the cluster ID and authorize slot 0 to bootstrap.
                      - `Restore`: Create the first PVC and the Job that restores the backup into
                        it.
                      - `DeleteRestoreJob`: Delete the completed restore Job.
                      - `CreateStatefulSet`: Create the StatefulSet.
                      - `BindGrant`: Record the PVC and node ID of the authorized member in
                        `status.grant`.
                      - `Bootstrap`: Bootstrap the cluster on the authorized member.
                      - `Latch`: Record the cluster ID in the status, on the StatefulSet and on
                        the PVCs.
                      - `SetReplicas`: Scale the StatefulSet.
                      - `UpdateTemplate`: Update the StatefulSet's pod template. This alone
                        restarts no pod.
                      - `OrphanStatefulSet`: Delete the StatefulSet but not its pods, to recreate
                        it with a new PVC template.
                      - `GrowClaim`: Expand a PVC.
                      - `AddMember`: Add a new member as a learner.
                      - `AddObserver`: Add a new member as an observer.
                      - `Promote`: Promote a learner that has caught up to voter.
                      - `RemoveMember`: Remove a member permanently.
                      - `TransferLeader`: Transfer leadership to another voter.
                      - `DeletePod`: Evict or delete a pod. `target` gives the cause: `Outdated`
                        (old pod template), `Stuck` (does not come up), `Replaced` (its member is
                        being replaced) or `ClaimMissing` (its PVC is gone).
                      - `DeleteClaim`: Delete the PVC of a removed or lost member.
                      - `BeginRecovery`: Record that the proposed recovery is confirmed.
                      - `CancelRecovery`: Give up a recovery that has not changed any data.
                      - `PrepareClaim`: Create the member's pod with the command that rebuilds the cluster in
                        its PVC, or moves its old data aside.
                      - `RecordClaim`: Record that this command has succeeded.
                      - `FinishRecovery`: Remove the old cluster ID, so that the new cluster starts.
                      - `AbandonPod`: In a recovery, remove a pod whose Kubernetes node is unreachable.
                      - `Switch`: Make a standby the successor of its primary.
                      - `Demote`: Make the members of a cluster standbys of its planned successor.
                      - `Release`: Remove the finalizer from the resource.
                    type: string
                  target:
                    description: Argument of the step, such as a replica count, a volume size or the new leader's node ID.
                    nullable: true
                    type: string
                required:
                - since
                - step
                type: object
              leader:
                description: The current Raft leader. Absent while there is none.
                nullable: true
                properties:
                  member:
                    description: Name of the leader, which is also its pod name.
                    type: string
                  nodeId:
                    description: Node ID of the leader.
                    type: string
                  term:
                    description: Raft term of the leader.
                    format: int64
                    type: integer
                required:
                - member
                - nodeId
                - term
                type: object
              level:
                description: |-
                  Cluster level, which selects the commands and formats in use. It never decreases, and a version that
                  does not support it cannot run as a member.
                format: int64
                nullable: true
                type: integer
              members:
                default: []
                description: One entry for each slot (StatefulSet ordinal) that has a pod, a PVC or a member.
                items:
                  description: 'One slot: a pod, its PVC and the member that runs in it.'
                  properties:
                    name:
                      description: Name of the pod and the member.
                      type: string
                    node:
                      description: Kubernetes node that the pod runs on.
                      nullable: true
                      type: string
                    nodeId:
                      description: Node ID of the member, if known.
                      nullable: true
                      type: string
                    reason:
                      description: Short explanation of the state.
                      type: string
                    role:
                      description: 'Raft role: `voter`, `learner`, `observer`, or `none` if it is not in the membership.'
                      type: string
                    since:
                      description: Time at which the member entered this state.
                      format: date-time
                      type: string
                    slot:
                      description: StatefulSet ordinal of the pod.
                      format: int32
                      type: integer
                    state:
                      description: |-
                        Health of the member. `Alive`: it responds to the leader. `Suspect`: the
                        health signals disagree. `Down`: Raft, gossip and Kubernetes agree that it
                        is not running; its data may be intact. `DataLost`: its data is lost or
                        corrupt, so it can only return as a new member. `Unknown`: there is no
                        leader, or the operator reaches too few members.
                      enum:
                      - Alive
                      - Suspect
                      - Down
                      - DataLost
                      - Unknown
                      type: string
                    supportedLevel:
                      description: Highest cluster level that the member's version supports. Absent while the member does not respond.
                      format: int64
                      nullable: true
                      type: integer
                    version:
                      description: Holdfast version that the member runs. Absent while the member does not respond.
                      nullable: true
                      type: string
                  required:
                  - name
                  - role
                  - since
                  - slot
                  - state
                  type: object
                maxItems: 16
                type: array
              membership:
                description: Raft membership, as last reported by a leader.
                nullable: true
                properties:
                  joint:
                    default: false
                    description: True while a membership change is in progress (joint consensus).
                    type: boolean
                  learners:
                    default: []
                    description: 'Node IDs of the non-voting members: learners and observers.'
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  logId:
                    description: ID of the log entry that set this membership, as `<term>-<node id>-<index>`.
                    type: string
                  removed:
                    default: []
                    description: Node IDs of the most recently removed members, at most 20.
                    items:
                      type: string
                    maxItems: 20
                    type: array
                  voters:
                    default: []
                    description: Node IDs of the voters.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                type: object
              observedGeneration:
                description: |-
                  The `metadata.generation` that this status describes. 0 until the first
                  reconcile, so that Helm and Flux wait for it.
                format: int64
                nullable: true
                type: integer
              pastSteps:
                default: []
                description: The most recent steps, newest first.
                items:
                  description: A finished step.
                  properties:
                    about:
                      description: Subject of the step, such as a pod name.
                      type: string
                    ended:
                      description: Time at which the step ended.
                      format: date-time
                      type: string
                    outcome:
                      description: |-
                        `Done` if the step took effect. `Void` if it was abandoned because the
                        objects that it applied to changed or another step superseded it.
                      enum:
                      - Done
                      - Void
                      type: string
                    reason:
                      description: Activity that the step was part of (see `status.phase`), or `Idle` if there was none.
                      type: string
                    step:
                      description: Name of the step (see `status.intent.step`).
                      type: string
                  required:
                  - ended
                  - outcome
                  - step
                  type: object
                maxItems: 10
                type: array
              phase:
                description: |-
                  One-word summary for display: `Running`, `Standby`, `Retired`, `Hibernated`, `Unavailable` (no
                  leader), `PodsBlocked` (see that condition), the current activity,
                  or one of the guards `Paused`, `InvalidSpec`,
                  `AllDataLost`, `ForeignData`, `QuorumLost` and `Unreachable`. Use
                  `conditions` in automation.

                  Activities:
                  - `Founding`: The cluster is being bootstrapped.
                  - `Restoring`: The cluster is being bootstrapped from a backup.
                  - `Recovering`: The cluster is being rebuilt, or promoted; see `status.recovery`.
                  - `ScalingOut`: Members are being added.
                  - `ScalingIn`: Members are being removed.
                  - `RollingUpdate`: Pods are being restarted with a new pod template.
                  - `Replacing`: A member that lost its data is being replaced.
                  - `Restarting`: A member is starting or being restarted.
                  - `GrowingVolumes`: Volumes are being expanded.
                  - `Hibernating`: All members are being stopped.
                  - `Waking`: Members are starting after hibernation.
                  - `Deleting`: The resource is being deleted.
                nullable: true
                type: string
              plan:
                default:
                  blockedBy: []
                description: The next step and the guards that block it.
                properties:
                  blockedBy:
                    default: []
                    description: Guards that block the next step.
                    items:
                      description: A guard that blocks the next step.
                      properties:
                        guard:
                          description: |-
                            Name of the guard, the safety check that blocks the step.

                            Guards that need user action:
                            - `InvalidSpec`: The spec is invalid, or the API server rejects its pod
                              template. The message lists the fields to fix. The last valid spec stays
                              in effect.
                            - `OwnedByOtherOperator`: Another operator installation owns the cluster.
                              Reported only as an event and in `holdfast_operator_holds`.
                            - `KeysMissing`: The Secret `NAME-keys` is missing or incomplete while pods
                              exist. Restore it, or hibernate the cluster to get new keys.
                            - `ForeignData`: A PVC holds data of another cluster or an earlier resource,
                              or an unrelated StatefulSet has the cluster's name. Delete it, or set
                              `spec.storage.adoptExisting` to adopt an earlier resource's PVCs.
                            - `AllDataLost`: The cluster was bootstrapped, but all of its data is gone.
                              Recover it from a backup; see `status.recovery`.
                            - `QuorumLost`: There is no quorum. Bring the missing members back, or
                              confirm the recovery in `status.recovery`.
                            - `UpdateStalled`: A pod does not become Ready with its pod template. Fix or
                              revert the spec.
                            - `ManualRepair`: A member must be replaced and `spec.repair.mode` is
                              `Manual`. Delete its PVC and pod, or set the mode to `Auto`.
                            - `ClaimTerminating`: A PVC deletion is blocked by a finalizer or would
                              destroy the only copy of the data, or a leftover PVC is in the way.
                            - `VolumeExpansion`: The storage class or a quota does not allow the
                              expansion, or it has failed or not finished within 10 minutes. Fix the
                              cause, or revert `spec.storage.size`. Other changes continue.
                            - `PodBlocked`: `PodsBlocked` has been True for 10 seconds, or for 10
                              minutes if the cause may clear by itself (scheduling, provisioning,
                              mounting).
                            - `ApplyFailed`: The API server rejects a request of the operator, or an
                              unrelated object has the name of one of the cluster's. The message gives
                              the cause.
                            - `RestoreFailed`: A restore or a recovery has failed. Check the log of the
                              restore Job, then delete the Job to retry.
                            - `ImageTooOld`: A member is older than the previous release, or does not support `spec.level`.
                              The message gives the steps to a newer `spec.image`.
                            - `CertificateUnavailable`: The source in `spec.security.tls` has no usable
                              certificate. Running members keep the one that they have.
                            - `Retired`: Another cluster has replaced this one. Make this one its standby,
                              or delete it.
                            - `ApiUnavailable`: The etcd or ZooKeeper API is enabled, but has refused all
                              clients for 30 seconds. The message gives the cause.
                            - `EncryptionKeyMissing`: A member could not start with the present encryption
                              keys, so the operator stops none. Put the key back.
                            - `NoProgress`: The operator has waited for 30 minutes under one of the guards
                              below, besides `spec.repair.graceSeconds`. It continues if that clears.

                            Guards under which the operator waits:
                            - `Paused`: `spec.paused` is set.
                            - `Unreachable`: The operator reaches too few members to decide.
                            - `InFlight`: An election, a membership change or an earlier step has not
                              finished.
                            - `SwitchRefused`: A check before the switch of `spec.standby.promote` fails.
                            - `QuorumMargin`: The step would leave too few healthy voters for a quorum.
                            - `VoterNotHealthy`: A voter is unhealthy or has no pod.
                            - `CatchingUp`: A member is starting or has not caught up with the Raft log.
                            - `Evidence`: The member may still return with its data: its loss is not
                              confirmed, or `spec.repair.graceSeconds` has not elapsed.
                            - `ReplacementRate`: `spec.repair.replacementsPerHourMax` is reached.
                            - `MachineUnreachable`: A pod's Kubernetes node is unreachable. If it is
                              permanently gone, delete its Node object.
                            - `EarlierResource`: A StatefulSet of this name is still being deleted, or
                              was left by an earlier resource.
                            - `Securing`: A certificate, the issuer keys, the bindings or the trust
                              ConfigMaps are not in place yet, or the admin token is being replaced.
                          type: string
                        reason:
                          description: Cause of the block and, where there is one, the remedy.
                          type: string
                        since:
                          description: Time since which this guard has blocked progress.
                          format: date-time
                          type: string
                      required:
                      - guard
                      - reason
                      - since
                      type: object
                    maxItems: 16
                    type: array
                  nextStep:
                    description: Description of the next step. Absent when there is nothing to do.
                    type: string
                type: object
              platform:
                description: |-
                  Properties of the Kubernetes cluster that affect the pods, recorded when the
                  cluster was created. Absent if none applies.
                nullable: true
                properties:
                  assignsUser:
                    default: false
                    description: True on OpenShift, which assigns the user and group IDs of pods.
                    type: boolean
                  ipv6:
                    default: false
                    description: True if IPv6 is the primary IP family. The members then listen on IPv6.
                    type: boolean
                type: object
              quorum:
                description: Quorum size and remaining fault tolerance.
                nullable: true
                properties:
                  healthyVoters:
                    default: 0
                    description: Number of voters that respond to the leader or, while there is no leader, to the operator.
                    format: int32
                    type: integer
                  margin:
                    default: 0
                    description: Number of further voter failures that the quorum survives. Negative when the quorum is lost.
                    format: int32
                    type: integer
                  size:
                    default: 0
                    description: Number of voters needed for a quorum.
                    format: int32
                    type: integer
                  voters:
                    default: 0
                    description: Number of voters.
                    format: int32
                    type: integer
                type: object
              readyReplicas:
                default: 0
                description: Number of Ready pods.
                format: int32
                type: integer
              recovery:
                description: |-
                  The recovery that the operator proposes while the quorum is lost, or the last
                  one that it began.
                nullable: true
                properties:
                  backup:
                    description: The backup that is used instead, in the form of `spec.recovery.fromBackup`.
                    x-kubernetes-preserve-unknown-fields: true
                  claimUid:
                    description: UID of that pod's PVC.
                    nullable: true
                    type: string
                  clusterId:
                    default: ''
                    description: ID of the old cluster.
                    type: string
                  id:
                    default: ''
                    description: The value for `spec.recovery.confirm`. It changes with the source, and with each outage.
                    type: string
                  member:
                    description: The pod whose data becomes that of the new cluster.
                    nullable: true
                    type: string
                  message:
                    default: ''
                    description: The source, and what the recovery may lose.
                    type: string
                  phase:
                    default: Proposed
                    description: |-
                      `Proposed`: it waits for `spec.recovery.confirm`. `Stopping`: the old members
                      are being stopped. `Rebuilding`: their volumes are being prepared. `Starting`: the new
                      cluster starts. `Completed`: it has started.
                    enum:
                    - Proposed
                    - Stopping
                    - Rebuilding
                    - Starting
                    - Completed
                    type: string
                  prepared:
                    description: UIDs of the PVCs that are ready for the new cluster.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  started:
                    description: Time at which it was confirmed.
                    format: date-time
                    nullable: true
                    type: string
                  switchover:
                    description: Whether it is a planned promotion, which keeps sessions and locks.
                    type: boolean
                type: object
              replicas:
                default: 0
                description: Current replica count of the StatefulSet.
                format: int32
                type: integer
              security:
                description: State of TLS and of the access mode. Absent for an open cluster.
                nullable: true
                properties:
                  adminTokenReplacement:
                    description: A step in replacing the admin token.
                    enum:
                    - Pending
                    - Adding
                    - Removing
                    nullable: true
                    type: string
                  beganOpen:
                    default: false
                    description: |-
                      True if the cluster was bootstrapped open. Its trust ConfigMaps then name no
                      Holdfast namespace, so that clients keep the one that they use.
                    type: boolean
                  caFingerprints:
                    default: []
                    description: SHA-256 fingerprints of the CAs that members and clients must trust.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  caRotation:
                    description: The CA rotation in progress.
                    nullable: true
                    properties:
                      overlapEnds:
                        description: End of the overlap. Set during `TrustBoth`, once all members have confirmed it.
                        format: date-time
                        nullable: true
                        type: string
                      step:
                        description: |-
                          `TrustBoth`: members and clients learn the new CA. `ServeNew`: the members
                          switch to a certificate from it. `DropOld`: they stop trusting the old CA.
                          Every member confirms a step before the next one starts.
                        enum:
                        - TrustBoth
                        - ServeNew
                        - DropOld
                        type: string
                    required:
                    - step
                    type: object
                  certificateExpiry:
                    description: Time at which the members' certificate expires.
                    format: date-time
                    nullable: true
                    type: string
                  mode:
                    description: Access mode of a secured cluster. An open cluster has none.
                    enum:
                    - Permissive
                    - Enforced
                    nullable: true
                    type: string
                  provisioned:
                    default: false
                    description: |-
                      True once the issuer keys, bindings and trust ConfigMaps have first been in
                      place.
                    type: boolean
                  servesTls:
                    default: false
                    description: True if every member serves TLS.
                    type: boolean
                type: object
              selector:
                description: Label selector of the pods, for the scale subresource.
                nullable: true
                type: string
              standby:
                description: The progress of the standbys. Absent without `spec.standby`, and until one has data.
                nullable: true
                properties:
                  completeAsOf:
                    description: It has every write that the primary acknowledged before this time.
                    format: date-time
                    nullable: true
                    type: string
                  formerClusterId:
                    description: ID of the cluster that this resource ran before it became a standby.
                    nullable: true
                    type: string
                  primaryClusterId:
                    default: ''
                    description: ID of the primary.
                    type: string
                  refusedPromotion:
                    description: The forced `spec.standby.promote` that was refused, as JSON. It is not tried again.
                    nullable: true
                    type: string
                  refusedReason:
                    description: The checks that it has failed.
                    nullable: true
                    type: string
                  revision:
                    default: 0
                    description: The revision that it has.
                    format: int64
                    type: integer
                  successorClusterId:
                    description: ID of a cluster in the other region that has replaced this one.
                    nullable: true
                    type: string
                type: object
              version:
                description: Range of Holdfast versions that the members run.
                nullable: true
                properties:
                  highest:
                    description: Newest version.
                    type: string
                  lowest:
                    description: Oldest version.
                    type: string
                required:
                - highest
                - lowest
                type: object
            type: object
        required:
        - spec
        title: HoldfastCluster
        type: object
        x-kubernetes-validations:
        - message: encryption cannot be removed once a key is in use; restore a backup into a new cluster instead
          rule: has(self.spec) && has(self.spec.encryption) || !has(oldSelf.status) || !has(oldSelf.status.encryption) || !has(oldSelf.status.encryption.keysInUse) || size(oldSelf.status.encryption.keysInUse) == 0
        - message: name must be at most 40 characters, so that derived pod names and labels fit
          rule: size(self.metadata.name) <= 40
        - message: 'name must be a valid Service name: it must start with a letter and contain no dots'
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
