# The rules of the PrometheusRule, kept out of the template because Helm and Prometheus both use double braces. Member
# metrics need `spec.monitoring.serviceMonitor` in the cluster; operator metrics need the chart's `serviceMonitor`.
groups:
  - name: holdfast-nodes
    rules:
      - alert: HoldfastNoLeader
        expr: holdfast_raft_has_leader == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has had no leader for two minutes."
          description: "The member serves only stale reads. `kubectl holdfast status` shows which members are missing."
      - alert: HoldfastStateDiffers
        expr: holdfast_state_differs == 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has a state that differs from the quorum's."
          description: "The member failed the consistency check and is out of service. Run `holdfast cluster rebuild {{ $labels.pod }}` to replace its state with the leader's."
      - alert: HoldfastDiskFull
        expr: holdfast_disk_is_full == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of the leader {{ $labels.namespace }}/{{ $labels.pod }} is full."
          description: "Writes that add data are rejected. Delete keys or increase `spec.storage.size`."
      - alert: HoldfastCertificateExpiring
        expr: holdfast_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.namespace }}/{{ $labels.pod }} expires within 14 days."
          description: "Clients and members cannot connect after that. Check that the operator runs, and renew the certificate if it is your own."
      - alert: HoldfastCertificateUnusable
        expr: holdfast_tls_reload_failed == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot load its new TLS files."
          description: "The member keeps using the previous ones, but would not start again. Its log names the file and the cause."
      - alert: HoldfastAuditLinesDropped
        expr: increase(holdfast_audit_lines_dropped_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has dropped audit lines."
          description: "The audit log is written faster than it is collected, and is incomplete. Check the log pipeline of the Kubernetes node."
  - name: holdfast-clusters
    rules:
      - alert: HoldfastClusterOpen
        expr: holdfast_cluster_secured == 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.namespace }}/{{ $labels.cluster }} is not secured."
          description: "Its `Secured` condition has the cause. Unless `spec.security.mode` is `Enforced`, any client can read and write every key and acquire every lock."
      - alert: HoldfastQuorumLost
        expr: holdfast_cluster_quorum_margin < 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.namespace }}/{{ $labels.cluster }} has lost its quorum."
          description: "The cluster grants no locks and accepts no writes. Its `Available` condition names the missing members and the recovery steps."
      - alert: HoldfastNoSpareVoter
        # Single-member clusters are excluded: they never have a spare voter.
        expr: >-
          holdfast_cluster_quorum_margin == 0
          and on (namespace, cluster) sum by (namespace, cluster) (holdfast_cluster_members) > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.namespace }}/{{ $labels.cluster }} will lose its quorum if another voter fails."
          description: "`kubectl holdfast status` shows which member is unhealthy and why."
      - alert: HoldfastNeedsSomebody
        expr: >-
          holdfast_operator_holds{guard=~"InvalidSpec|OwnedByOtherOperator|KeysMissing|ForeignData|AllDataLost|QuorumLost|UpdateStalled|ManualRepair|ClaimTerminating|VolumeExpansion|RestoreFailed|PodBlocked|ApplyFailed|ImageTooOld|CertificateUnavailable|SecurityRequired"}
          > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The guard {{ $labels.guard }} blocks at least one cluster and needs user action (occurrences: {{ $value }})."
          description: "`kubectl get holdfastclusters -A -o wide` lists the clusters. `kubectl holdfast why` shows the cause and the remedy."
      - alert: HoldfastStepTakesLong
        expr: holdfast_cluster_step_age_seconds > 1800
        labels:
          severity: warning
        annotations:
          summary: "An operator step for cluster {{ $labels.namespace }}/{{ $labels.cluster }} has been in progress for over 30 minutes."
          description: "`kubectl holdfast why` shows the step and what it is waiting for."
  - name: holdfast-operator
    rules:
      - alert: HoldfastOperatorAway
        expr: absent(holdfast_operator_leading == 1)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "No Holdfast operator replica has been active for ten minutes."
          description: "Clusters keep serving requests, but repairs, spec changes and backups wait until the operator is back."
