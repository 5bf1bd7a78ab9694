apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: holdfastconfigs.holdfast.dev
spec:
  group: holdfast.dev
  names:
    categories:
    - holdfast
    kind: HoldfastConfig
    plural: holdfastconfigs
    shortNames:
    - hfcfg
    singular: holdfastconfig
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef
      name: Cluster
      type: string
    - jsonPath: .spec.key
      name: Key
      type: string
    - jsonPath: .status.conditions[?(@.type=="Synced")].status
      name: Synced
      type: string
    - jsonPath: .status.conditions[?(@.type=="Synced")].reason
      name: Reason
      type: string
    - jsonPath: .status.revision
      name: Revision
      priority: 1
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A configuration key in a Holdfast cluster whose value the operator keeps in sync with this resource.
        properties:
          spec:
            description: A configuration key in a Holdfast cluster whose value the operator keeps in sync with this resource.
            properties:
              clusterRef:
                description: Name of the HoldfastCluster, in the same Kubernetes namespace. Immutable.
                maxLength: 40
                minLength: 1
                type: string
              conflictPolicy:
                default: Fail
                description: |-
                  Policy for a key that already has a different value that was not written for
                  this resource. `Fail` leaves it unchanged and reports `Conflict`;
                  `Overwrite` replaces the value.
                enum:
                - Fail
                - Overwrite
                type: string
              contentType:
                default: text/plain; charset=utf-8
                description: Media type of the value.
                maxLength: 256
                minLength: 1
                type: string
              deletionPolicy:
                default: Delete
                description: |-
                  Policy for the key when this resource is deleted. `Delete` deletes it,
                  unless another client has changed it or the cluster was restored since;
                  `Retain` keeps it.
                enum:
                - Retain
                - Delete
                type: string
              driftPolicy:
                default: Correct
                description: |-
                  Policy for a key that another client changes or deletes. `Correct` writes
                  the value again; `Report` leaves it unchanged and reports `Drifted`.
                enum:
                - Correct
                - Report
                type: string
              key:
                description: Key to write, such as `app/color`. Immutable.
                maxLength: 1024
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: key must not start or end with '/' or contain '//'
                  rule: '!self.startsWith(''/'') && !self.endsWith(''/'') && !self.contains(''//'')'
              namespace:
                default: default
                description: Holdfast namespace of the key. It must already exist. Immutable.
                pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                type: string
              value:
                description: The value, as text. Set exactly one of `value` and `valueFrom`.
                maxLength: 1048576
                nullable: true
                type: string
              valueFrom:
                description: ConfigMap or Secret key to read the value from. Set exactly one of `value` and `valueFrom`.
                nullable: true
                properties:
                  configMapKeyRef:
                    description: Key of a ConfigMap in the same namespace.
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
                  secretKeyRef:
                    description: |-
                      Key of a Secret in the same namespace. The operator marks the Holdfast key as
                      secret before it writes the value. In an open cluster, any client can read it.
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
                - message: exactly one of configMapKeyRef and secretKeyRef must be set
                  rule: has(self.configMapKeyRef) != has(self.secretKeyRef)
            required:
            - clusterRef
            - key
            type: object
            x-kubernetes-validations:
            - message: exactly one of value and valueFrom must be set
              rule: has(self.value) != has(self.valueFrom)
            - message: clusterRef, namespace and key are immutable; create a new HoldfastConfig
              rule: self.clusterRef == oldSelf.clusterRef && self.__namespace__ == oldSelf.__namespace__ && self.key == oldSelf.key
          status:
            default:
              observedGeneration: 0
            description: Observed state of the key.
            nullable: true
            properties:
              conditions:
                description: |-
                  Conditions of the key. `Synced` is True when the key has the desired value.
                  `Ready` is identical, for tools that wait for it.
                  `Stalled` is added with the status True for `Conflict`, `Duplicate`,
                  `InvalidSpec` and `Refused`.

                  Reasons, with the status that goes with each:
                  - `Synced` (True): The key has the desired value.
                  - `Conflict` (False): The key already existed with another value, and
                    `conflictPolicy` is `Fail`.
                  - `Drifted` (False): The key was changed or deleted outside this resource.
                    Either `driftPolicy` is `Report`, or the key changes so often that
                    corrections are delayed.
                  - `Duplicate` (False): An older HoldfastConfig manages the same key. Delete
                    one of the two.
                  - `InvalidSpec` (False): The spec is invalid.
                  - `SourceMissing` (False): The ConfigMap or Secret in `valueFrom`, or the
                    key in it, does not exist or cannot be read.
                  - `ClusterNotFound` (False): The HoldfastCluster does not exist or is being
                    deleted.
                  - `NamespaceNotFound` (False): The Holdfast namespace does not exist. Create
                    it with `holdfast namespace create`.
                  - `Refused` (False): The cluster rejected the request. The message gives the
                    cause.
                  - `ClusterUnavailable` (Unknown): The cluster does not respond.

                  Each write emits an event with the reason `Created` (the key did not exist),
                  `Updated` (the desired value changed), `Corrected` (drift was reverted) or
                  `TakenOver` (another writer's value was overwritten).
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
              historyId:
                description: ID of the revision history that `revision` belongs to. A restored cluster has a new history ID.
                nullable: true
                type: string
              lastSyncedTime:
                description: |-
                  Time at which the value was last written or confirmed to be in sync.
                  Refreshed at most hourly while nothing changes.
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
              revision:
                description: Revision at which the value was last written.
                format: int64
                nullable: true
                type: integer
              target:
                description: Location where the value was written. Later updates and the deletion apply to this location.
                nullable: true
                properties:
                  clusterRef:
                    description: Name of the HoldfastCluster.
                    type: string
                  key:
                    description: Key that was written.
                    type: string
                  namespace:
                    description: Holdfast namespace of the key.
                    type: string
                required:
                - clusterRef
                - key
                - namespace
                type: object
              valueSha256:
                description: SHA-256 of the value, in hex. Omitted for values from a Secret.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: HoldfastConfig
        type: object
    served: true
    storage: true
    subresources:
      status: {}
