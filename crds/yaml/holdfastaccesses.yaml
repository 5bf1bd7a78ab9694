apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: holdfastaccesses.holdfast.dev
spec:
  group: holdfast.dev
  names:
    categories:
    - holdfast
    kind: HoldfastAccess
    plural: holdfastaccesses
    shortNames:
    - hfa
    singular: holdfastaccess
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef
      name: Cluster
      type: string
    - jsonPath: .spec.role
      name: Role
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Grants a role, or a list of rules, to subjects in a secured Holdfast cluster.
        properties:
          spec:
            description: Grants a role, or a list of rules, to subjects in a secured Holdfast cluster.
            properties:
              certificate:
                description: |-
                  Asks for a client certificate, whose subject gets the rights too. That is
                  always `cert:holdfast://NAMESPACE/NAME`, after this resource. The cluster
                  needs `spec.security.clientCertificates`.
                nullable: true
                properties:
                  lifetimeMinutes:
                    default: 259200
                    description: |-
                      Lifetime of each certificate, by default 180 days. It is renewed after a
                      third of that.
                    format: int32
                    maximum: 525600.0
                    minimum: 5.0
                    type: integer
                  secretName:
                    description: |-
                      Secret to write, in the namespace of this resource. It gets `tls.crt`,
                      `tls.key` and `ca.crt`, and for Java `keystore.p12` and `truststore.p12`,
                      whose `password` is `changeit`.
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                    type: string
                required:
                - secretName
                type: object
              clusterNamespace:
                description: |-
                  Kubernetes namespace of the HoldfastCluster. Defaults to the namespace of
                  this resource. If they differ, this resource must be in one of the
                  cluster's `spec.security.tenants`. Immutable.
                maxLength: 63
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                type: string
              clusterRef:
                description: Name of the HoldfastCluster. Immutable.
                maxLength: 40
                minLength: 1
                pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                type: string
              namespace:
                description: |-
                  Holdfast namespace in which the rights apply, or `*` for all. A tenant can
                  grant rights only in its own, which is its default. In the cluster's
                  Kubernetes namespace the default is `default`, or `*` for the roles
                  `monitor`, `backup` and `admin`.
                nullable: true
                pattern: ^([*]|[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)$
                type: string
              role:
                description: |-
                  Role to grant: `viewer`, `user` or `owner`. In the cluster's Kubernetes
                  namespace also `monitor`, `backup`, `admin` or a custom role. Set exactly
                  one of `role` and `rules`.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
              rules:
                description: Rights to grant. Set exactly one of `role` and `rules`.
                items:
                  description: One right.
                  properties:
                    name:
                      description: An exact name, or a prefix followed by `*`.
                      maxLength: 1024
                      minLength: 1
                      type: string
                    resource:
                      description: '`keys`, `locks` or `elections`.'
                      enum:
                      - keys
                      - locks
                      - elections
                      type: string
                    verb:
                      description: |-
                        `read`, `write` or `report` for keys; `read`, `acquire` or `break` for locks and
                        elections. Each verb includes those before it.
                      enum:
                      - read
                      - write
                      - acquire
                      - break
                      - report
                      type: string
                  required:
                  - name
                  - resource
                  - verb
                  type: object
                  x-kubernetes-validations:
                  - message: write and report apply to keys; acquire and break apply to locks and elections
                    rule: self.verb == 'read' || (self.verb in ['write', 'report']) == (self.resource == 'keys')
                maxItems: 32
                minItems: 1
                type: array
              subjects:
                description: |-
                  Subjects that get the rights, such as `sa:shop/reports` for one
                  ServiceAccount or `sa:shop/*` for all of a Kubernetes namespace.
                items:
                  maxLength: 256
                  minLength: 1
                  type: string
                maxItems: 32
                minItems: 1
                type: array
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: exactly one of role and rules must be set
              rule: has(self.role) != has(self.rules)
            - message: subjects or certificate must be set
              rule: has(self.subjects) || has(self.certificate)
            - message: clusterRef and clusterNamespace are immutable; create a new HoldfastAccess
              rule: self.clusterRef == oldSelf.clusterRef && has(self.clusterNamespace) == has(oldSelf.clusterNamespace) && (!has(self.clusterNamespace) || self.clusterNamespace == oldSelf.clusterNamespace)
          status:
            default:
              observedGeneration: 0
            description: Observed state of the grant.
            nullable: true
            properties:
              certificateBinding:
                description: |-
                  The binding that the certificate names. Certificates are valid while it
                  exists. After a withdrawal, it gets a new name.
                nullable: true
                type: string
              conditions:
                description: |-
                  Conditions of the grant. `Ready` is True once the cluster has it. `Stalled`
                  is added, with the status True and the same reason, if a user must act.

                  Reasons:
                  - `Granted`: The cluster has the binding. The message names it, and
                    the subject and the expiry of the certificate.
                  - `ClusterNotFound`: The HoldfastCluster does not exist, or this operator
                    does not watch its namespace.
                  - `ClusterOpen`: The cluster is open.
                  - `ClusterUnavailable`: The policy cannot be read or written now. An earlier
                    version of the grant stays in effect. The operator retries. On a standby,
                    the active region does not grant these rights.
                  - `CertificatePending`: The Secret cannot be written now. The operator
                    retries.
                  - `CertificateUnavailable` (Stalled): The cluster issues no certificates, or
                    the Secret belongs to something else. `subjects` have their rights.
                  - `NotATenant` (Stalled): The namespace of this resource is not a tenant of
                    the cluster. Nothing is granted.
                  - `NotAllowed` (Stalled): A tenant cannot grant this role or namespace, or
                    has more than 64 of these resources for the cluster, more than 8 with a
                    certificate, or more than 32 KiB of subjects and rule names in them.
                    Nothing is granted.
                  - `Rejected` (Stalled): The cluster rejects the grant, for example for a
                    malformed subject. Nothing is granted.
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
        title: HoldfastAccess
        type: object
    served: true
    storage: true
    subresources:
      status: {}
