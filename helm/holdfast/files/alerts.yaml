# The rules of the PrometheusRule, kept out of the template because Helm and Prometheus both use double braces. Member
# metrics need `spec.monitoring.serviceMonitor` in the cluster; operator metrics need the chart's `serviceMonitor`.
# Each alert has a section in docs/guides/runbooks.md. The label `job` identifies the cluster of a member.
groups:
  - name: holdfast-nodes
    rules:
      - alert: HoldfastNoLeader
        expr: holdfast_raft_has_leader == 0 unless holdfast_is_standby == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has had no leader for two minutes."
          description: "The member serves only stale reads. `kubectl holdfast status` shows which members are missing."
      - alert: HoldfastStandbyLagging
        expr: holdfast_standby_lag_seconds > 30
        labels:
          severity: warning
        annotations:
          summary: "The standby {{ $labels.namespace }}/{{ $labels.pod }} is more than 30 seconds behind its primary."
          description: "A forced promotion could lose the writes of that time. `holdfast cluster status` on the standby names the cause."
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
      - alert: HoldfastEncryptionKeyMissing
        expr: holdfast_encryption_key_missing == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The key file of {{ $labels.namespace }}/{{ $labels.pod }} lacks an encryption key that its data needs."
          description: "The member cannot restart. Put the key back, and stop no member until then. `holdfast cluster encryption` names the key."
      - alert: HoldfastEncryptionBlocked
        expr: holdfast_encryption_key_unused == 1 or holdfast_encryption_pending == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} does not use the encryption key that its file asks for."
          description: "It still has plaintext, or data under an older key. `holdfast cluster encryption` names the cause."
      - alert: HoldfastCertificateExpiring
        expr: holdfast_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.namespace }}/{{ $labels.pod }} expires within 14 days."
          description: "Clients and members cannot connect after that. Check that the operator runs, and renew the certificate if it is your own."
      - alert: HoldfastTokenExpiring
        expr: (holdfast_token_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A client of {{ $labels.namespace }}/{{ $labels.pod }} uses a static token that expires within 14 days."
          description: "It is refused after that. `holdfast cluster health` names the token."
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
      - alert: HoldfastReleaseWithdrawn
        expr: sum by (namespace, job, cause) (increase(holdfast_rollouts_withdrawn_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.job }} has withdrawn a config release because of a {{ $labels.cause }}."
          description: "Its consumers return to the current release. The leader's log names the prefix, and `holdfast config release history` has the reason."
      - alert: HoldfastMemberDown
        # Applies to the jobs that have scraped a Holdfast node.
        expr: up == 0 and on (namespace, job) last_over_time(holdfast_build_info[1d])
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has not responded to scrapes for ten minutes."
          description: "The member is down or unreachable. `kubectl holdfast status` shows its health as the cluster sees it."
      - alert: HoldfastMemberLagging
        expr: >-
          holdfast_raft_applied_index
          < on (namespace, job) group_left () max by (namespace, job) (holdfast_raft_applied_index offset 5m)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} is more than five minutes behind the other members."
          description: "Its stale reads and watches are out of date. Check its disk and its network."
      - alert: HoldfastFrequentLeaderChanges
        # A rolling restart changes the leader at most once for each voter.
        expr: max by (namespace, job) (increase(holdfast_raft_leader_changes[15m])) > 8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The leader of {{ $labels.namespace }}/{{ $labels.job }} has changed more than eight times in 15 minutes."
          description: "Every change pauses writes. The usual causes are a slow disk, CPU throttling and packet loss."
      - alert: HoldfastStalled
        expr: holdfast_raft_is_stalled == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} makes no progress with its Raft log."
          description: "If it leads, or a quorum is stalled, writes time out. `holdfast cluster health` names the cause."
      - alert: HoldfastSlowDisk
        expr: histogram_quantile(0.99, rate(holdfast_raft_log_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The Raft log of {{ $labels.namespace }}/{{ $labels.pod }} takes more than 500 ms to sync (99th percentile)."
          description: "Writes and grants wait for a quorum of disks. Use a faster storage class."
      - alert: HoldfastDiskFilling
        expr: predict_linear(holdfast_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.namespace }}/{{ $labels.pod }} will be full within a day at the current rate."
          description: "Delete keys or increase `spec.storage.size`."
      - alert: HoldfastStateDisputed
        expr: holdfast_state_disputed == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has a damaged or differing state, and no quorum agrees on the correct one."
          description: "All members keep serving, and may return different data. Find a correct member and rebuild the others."
      - alert: HoldfastRequestsFailing
        expr: >-
          sum by (namespace, job) (rate(holdfast_http_request_duration_seconds_count{code=~"5.."}[5m]))
          / sum by (namespace, job) (rate(holdfast_http_request_duration_seconds_count[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "More than 5% of the requests to {{ $labels.namespace }}/{{ $labels.job }} fail with a server error."
          description: "Look for a member without a leader, and for a full disk."
      - alert: HoldfastOverloaded
        expr: rate(holdfast_http_requests_refused[5m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has been rejecting requests at the admission limit {{ $labels.scarce }} for 15 minutes."
          description: "Spread the clients over more members, or find the client that sends too many requests."
  # Only the leader counts lock events, so the counters are summed over the members.
  - name: holdfast-locks
    rules:
      - alert: HoldfastLocksExpiring
        expr: sum by (namespace, job) (increase(holdfast_lock_releases_total{reason="expired"}[10m])) > 10
        labels:
          severity: warning
        annotations:
          summary: "More than ten locks of {{ $labels.namespace }}/{{ $labels.job }} expired in ten minutes."
          description: "Their holders crashed or could not renew their sessions, and may have left work unfinished."
      - alert: HoldfastLockWaitsFailing
        # The margin of one wait per minute keeps an idle cluster quiet.
        expr: >-
          sum by (namespace, job) (rate(holdfast_lock_waits_abandoned_total[10m]))
          > sum by (namespace, job) (rate(holdfast_lock_grants_total[10m])) + 1 / 60
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "More waits for locks of {{ $labels.namespace }}/{{ $labels.job }} are abandoned than locks are granted."
          description: "A holder is stuck, or the clients wait too briefly. `kubectl holdfast locks` shows holders and waiters."
      - alert: HoldfastLockQueuesGrowing
        # A long wait alone is normal for the standby of an election, and so is one step in the number of waiters.
        expr: >-
          max by (namespace, job) (holdfast_lock_longest_wait_seconds and holdfast_raft_is_leader == 1) > 900
          and max by (namespace, job) (holdfast_lock_waiters and holdfast_raft_is_leader == 1)
          >= max by (namespace, job) (holdfast_lock_waiters offset 15m) + 10
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "The lock queues of {{ $labels.namespace }}/{{ $labels.job }} keep growing, and a claim has waited for more than 15 minutes."
          description: "A holder is stuck, or work arrives faster than it is done. `kubectl holdfast locks` shows holders and waiters."
  - name: holdfast-clusters
    rules:
      - alert: HoldfastClusterOpen
        expr: holdfast_cluster_secured == 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.namespace }}/{{ $labels.cluster }} is not secured."
          description: "Its `Secured` condition has the cause. Unless its mode is `Enforced`, any client can read and write every key and acquire every lock."
      - alert: HoldfastQuorumLost
        expr: holdfast_cluster_quorum_margin < 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.namespace }}/{{ $labels.cluster }} has lost its quorum."
          description: "The cluster grants no locks and accepts no writes. Its `Available` condition names the missing members and the recovery steps."
      - alert: HoldfastNoSpareVoter
        # Clusters with one voter are excluded: they never have a spare one.
        expr: holdfast_cluster_quorum_margin == 0 and holdfast_cluster_voters > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.namespace }}/{{ $labels.cluster }} will lose its quorum if another voter fails."
          description: "`kubectl holdfast status` shows which member is unhealthy and why."
      - alert: HoldfastNeedsSomebody
        expr: >-
          holdfast_operator_holds{guard=~"InvalidSpec|OwnedByOtherOperator|KeysMissing|ForeignData|AllDataLost|QuorumLost|UpdateStalled|ManualRepair|ClaimTerminating|VolumeExpansion|RestoreFailed|PodBlocked|ApplyFailed|ImageTooOld|CertificateUnavailable|ApiUnavailable|EncryptionKeyMissing|NoProgress"}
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
  - name: holdfast-backups
    rules:
      - alert: HoldfastBackupFailing
        expr: holdfast_backup_schedule_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The backup schedule {{ $labels.namespace }}/{{ $labels.schedule }} is failing: {{ $labels.reason }}."
          description: "`kubectl describe holdfastbackupschedule {{ $labels.schedule }} -n {{ $labels.namespace }}` shows the error."
      - alert: HoldfastBackupOverdue
        expr: holdfast_backup_schedule_overdue_seconds > 7200
        labels:
          severity: warning
        annotations:
          summary: "The backup schedule {{ $labels.namespace }}/{{ $labels.schedule }} is more than two hours overdue."
          description: "A restore would lose every change since the last successful backup. `kubectl get holdfastbackups -n {{ $labels.namespace }}` lists the recent runs."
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
