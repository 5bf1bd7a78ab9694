# Unit tests of the alerts, for `promtool test rules`. Samples are one minute apart, and `AxN` is N + 1 samples of A.
# In each test the input is first close to the alert's condition, or meets it too briefly; then the alert must fire.
rule_files: [../holdfast/files/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'holdfast_standby_lag_seconds{namespace="a",job="x-nodes",pod="x-0"}', values: '30x9 31x9'}
      - {series: 'holdfast_is_standby{namespace="a",job="x-nodes",pod="x-0"}', values: '1x19'}
      - {series: 'holdfast_raft_has_leader{namespace="a",job="x-nodes",pod="x-0"}', values: '0x19'}
    alert_rule_test: [{alertname: HoldfastStandbyLagging, eval_time: 9m}, {alertname: HoldfastNoLeader, eval_time: 9m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastStandbyLagging"}
        eval_time: 10m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastStandbyLagging",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_raft_has_leader{namespace="a",job="x-nodes",pod="x-0"}', values: '1x9 0x9'}
    alert_rule_test: [{alertname: HoldfastNoLeader, eval_time: 9m}, {alertname: HoldfastNoLeader, eval_time: 11m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastNoLeader"}
        eval_time: 12m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastNoLeader",alertstate="firing",severity="critical",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_state_differs{namespace="a",job="x-nodes",pod="x-0"}', values: '0x9 1x9'}
    alert_rule_test: [{alertname: HoldfastStateDiffers, eval_time: 9m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastStateDiffers"}
        eval_time: 10m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastStateDiffers",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_encryption_key_missing{namespace="a",job="x-nodes",pod="x-0"}', values: '0x9 1x9'}
    alert_rule_test: [{alertname: HoldfastEncryptionKeyMissing, eval_time: 9m}, {alertname: HoldfastEncryptionKeyMissing, eval_time: 10m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastEncryptionKeyMissing"}
        eval_time: 11m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastEncryptionKeyMissing",alertstate="firing",severity="critical",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_encryption_key_unused{namespace="a",job="x-nodes",pod="x-0"}', values: '0x9 1x39'}
    alert_rule_test: [{alertname: HoldfastEncryptionBlocked, eval_time: 9m}, {alertname: HoldfastEncryptionBlocked, eval_time: 39m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastEncryptionBlocked"}
        eval_time: 40m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastEncryptionBlocked",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_disk_is_full{namespace="a",job="x-nodes",pod="x-0"}', values: '0x9 1x9'}
    alert_rule_test: [{alertname: HoldfastDiskFull, eval_time: 9m}, {alertname: HoldfastDiskFull, eval_time: 10m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastDiskFull"}
        eval_time: 11m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastDiskFull",alertstate="firing",severity="critical",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_tls_certificate_expiry_timestamp_seconds{namespace="a",job="x-nodes",pod="x-0",certificate="node"}', values: '1211400x59'}
    alert_rule_test: [{alertname: HoldfastCertificateExpiring, eval_time: 29m}, {alertname: HoldfastCertificateExpiring, eval_time: 45m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastCertificateExpiring"}
        eval_time: 46m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastCertificateExpiring",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0",certificate="node"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_token_expiry_timestamp_seconds{namespace="a",job="x-nodes",pod="x-0"}', values: '1211400x59'}
      - {series: 'holdfast_token_expiry_timestamp_seconds{namespace="a",job="x-nodes",pod="x-1"}', values: '0x59'}
    alert_rule_test: [{alertname: HoldfastTokenExpiring, eval_time: 29m}, {alertname: HoldfastTokenExpiring, eval_time: 45m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastTokenExpiring"}
        eval_time: 46m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastTokenExpiring",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_tls_reload_failed{namespace="a",job="x-nodes",pod="x-0"}', values: '0x19 1x19'}
    alert_rule_test: [{alertname: HoldfastCertificateUnusable, eval_time: 19m}, {alertname: HoldfastCertificateUnusable, eval_time: 34m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastCertificateUnusable"}
        eval_time: 35m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastCertificateUnusable",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_audit_lines_dropped_total{namespace="a",job="x-nodes",pod="x-0"}', values: '7x19 8x19'}
    alert_rule_test: [{alertname: HoldfastAuditLinesDropped, eval_time: 19m}, {alertname: HoldfastAuditLinesDropped, eval_time: 31m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastAuditLinesDropped"}
        eval_time: 20m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastAuditLinesDropped",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'up{namespace="a",job="x-nodes",pod="x-0"}', values: '1x19 0x19'}
      - {series: 'holdfast_build_info{namespace="a",job="x-nodes",pod="x-0"}', values: '1x19'}
      - {series: 'up{namespace="a",job="other"}', values: '0x39'}
    alert_rule_test: [{alertname: HoldfastMemberDown, eval_time: 19m}, {alertname: HoldfastMemberDown, eval_time: 29m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastMemberDown"}
        eval_time: 30m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastMemberDown",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_raft_applied_index{namespace="a",job="x-nodes",pod="x-1"}', values: '300000+100000x59'}
      - {series: 'holdfast_raft_applied_index{namespace="a",job="x-nodes",pod="x-0"}', values: '0+100000x29 2900000x29'}
    alert_rule_test: [{alertname: HoldfastMemberLagging, eval_time: 29m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastMemberLagging"}
        eval_time: 50m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastMemberLagging",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_raft_leader_changes{namespace="a",job="x-nodes",pod="x-0"}', values: '0x9 1+1x6 7x22 8+1x19'}
    alert_rule_test: [{alertname: HoldfastFrequentLeaderChanges, eval_time: 22m}, {alertname: HoldfastFrequentLeaderChanges, eval_time: 39m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastFrequentLeaderChanges"}
        eval_time: 59m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastFrequentLeaderChanges",alertstate="firing",severity="warning",namespace="a",job="x-nodes"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_raft_log_fsync_duration_seconds_bucket{namespace="a",job="x-nodes",pod="x-0",le="0.5"}', values: '0+995x19 19800+900x19'}
      - {series: 'holdfast_raft_log_fsync_duration_seconds_bucket{namespace="a",job="x-nodes",pod="x-0",le="1"}', values: '0+1000x39'}
      - {series: 'holdfast_raft_log_fsync_duration_seconds_bucket{namespace="a",job="x-nodes",pod="x-0",le="+Inf"}', values: '0+1000x39'}
    alert_rule_test: [{alertname: HoldfastSlowDisk, eval_time: 19m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastSlowDisk"}
        eval_time: 39m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastSlowDisk",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_disk_free_bytes{namespace="a",job="x-nodes",pod="x-0"}', values: '2000000-1000x79 1920000-10000x119'}
    alert_rule_test: [{alertname: HoldfastDiskFilling, eval_time: 79m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastDiskFilling"}
        eval_time: 199m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastDiskFilling",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_raft_is_stalled{namespace="a",job="x-nodes",pod="x-0"}', values: '0x9 1x9'}
    alert_rule_test: [{alertname: HoldfastStalled, eval_time: 9m}, {alertname: HoldfastStalled, eval_time: 11m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastStalled"}
        eval_time: 12m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastStalled",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_state_disputed{namespace="a",job="x-nodes",pod="x-0"}', values: '0x9 1x9'}
    alert_rule_test: [{alertname: HoldfastStateDisputed, eval_time: 9m}, {alertname: HoldfastStateDisputed, eval_time: 10m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastStateDisputed"}
        eval_time: 11m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastStateDisputed",alertstate="firing",severity="critical",namespace="a",job="x-nodes",pod="x-0"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_http_request_duration_seconds_count{namespace="a",job="x-nodes",pod="x-0",code="200"}', values: '0+50x39'}
      - {series: 'holdfast_http_request_duration_seconds_count{namespace="a",job="x-nodes",pod="x-0",code="409"}', values: '0+50x39'}
      - {series: 'holdfast_http_request_duration_seconds_count{namespace="a",job="x-nodes",pod="x-0",code="503"}', values: '0+5x19 105+10x19'}
    alert_rule_test: [{alertname: HoldfastRequestsFailing, eval_time: 19m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastRequestsFailing"}
        eval_time: 39m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastRequestsFailing",alertstate="firing",severity="warning",namespace="a",job="x-nodes"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_http_requests_refused{namespace="a",job="x-nodes",pod="x-0",scarce="waits"}', values: '0 500x18 501+1x19'}
    alert_rule_test: [{alertname: HoldfastOverloaded, eval_time: 19m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastOverloaded"}
        eval_time: 39m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastOverloaded",alertstate="firing",severity="warning",namespace="a",job="x-nodes",pod="x-0",scarce="waits"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_lock_releases_total{namespace="a",job="x-nodes",pod="x-0",reason="released"}', values: '0+100x29'}
      - {series: 'holdfast_lock_releases_total{namespace="a",job="x-nodes",pod="x-0",reason="expired"}', values: '0x4 8x14 14x9'}
      - {series: 'holdfast_lock_releases_total{namespace="a",job="x-nodes",pod="x-1",reason="expired"}', values: '0x21 6x7'}
    alert_rule_test: [{alertname: HoldfastLocksExpiring, eval_time: 6m}, {alertname: HoldfastLocksExpiring, eval_time: 21m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastLocksExpiring"}
        eval_time: 22m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastLocksExpiring",alertstate="firing",severity="warning",namespace="a",job="x-nodes"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_lock_waits_abandoned_total{namespace="a",job="x-nodes",pod="x-0",reason="timeout"}', values: '0+20x59'}
      - {series: 'holdfast_lock_grants_total{namespace="a",job="x-nodes",pod="x-0"}', values: '0+20x29 585+5x29'}
    alert_rule_test: [{alertname: HoldfastLockWaitsFailing, eval_time: 29m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastLockWaitsFailing"}
        eval_time: 59m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastLockWaitsFailing",alertstate="firing",severity="warning",namespace="a",job="x-nodes"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_raft_is_leader{namespace="a",job="x-nodes",pod="x-0"}', values: '1x99'}
      - {series: 'holdfast_lock_longest_wait_seconds{namespace="a",job="x-nodes",pod="x-0"}', values: '3600+60x99'}
      - {series: 'holdfast_lock_waiters{namespace="a",job="x-nodes",pod="x-0"}', values: '2x19 50x39 51+1x39'}
    alert_rule_test: [{alertname: HoldfastLockQueuesGrowing, eval_time: 34m}, {alertname: HoldfastLockQueuesGrowing, eval_time: 45m}, {alertname: HoldfastLockQueuesGrowing, eval_time: 59m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastLockQueuesGrowing"}
        eval_time: 99m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastLockQueuesGrowing",alertstate="firing",severity="warning",namespace="a",job="x-nodes"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_cluster_secured{namespace="a",cluster="x"}', values: '1x69 0x69'}
    alert_rule_test: [{alertname: HoldfastClusterOpen, eval_time: 69m}, {alertname: HoldfastClusterOpen, eval_time: 129m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastClusterOpen"}
        eval_time: 130m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastClusterOpen",alertstate="firing",severity="warning",namespace="a",cluster="x"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_cluster_quorum_margin{namespace="a",cluster="x"}', values: '0x9 -1x9'}
    alert_rule_test: [{alertname: HoldfastQuorumLost, eval_time: 9m}, {alertname: HoldfastQuorumLost, eval_time: 10m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastQuorumLost"}
        eval_time: 11m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastQuorumLost",alertstate="firing",severity="critical",namespace="a",cluster="x"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_cluster_quorum_margin{namespace="a",cluster="x"}', values: '0x39'}
      - {series: 'holdfast_cluster_voters{namespace="a",cluster="x"}', values: '1x19 3x19'}
    alert_rule_test: [{alertname: HoldfastNoSpareVoter, eval_time: 19m}, {alertname: HoldfastNoSpareVoter, eval_time: 34m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastNoSpareVoter"}
        eval_time: 35m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastNoSpareVoter",alertstate="firing",severity="warning",namespace="a",cluster="x"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_operator_holds{guard="Paused"}', values: '1x39'}
      - {series: 'holdfast_operator_holds{guard="InvalidSpec"}', values: '0x19 1x19'}
    alert_rule_test: [{alertname: HoldfastNeedsSomebody, eval_time: 19m}, {alertname: HoldfastNeedsSomebody, eval_time: 34m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastNeedsSomebody"}
        eval_time: 35m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastNeedsSomebody",alertstate="firing",severity="warning",guard="InvalidSpec"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_cluster_step_age_seconds{namespace="a",cluster="x"}', values: '0+60x39'}
    alert_rule_test: [{alertname: HoldfastStepTakesLong, eval_time: 30m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastStepTakesLong"}
        eval_time: 31m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastStepTakesLong",alertstate="firing",severity="warning",namespace="a",cluster="x"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_backup_schedule_failing{namespace="a",cluster="x",schedule="daily",reason="Scheduled"}', values: '0x9 stale'}
      - {series: 'holdfast_backup_schedule_failing{namespace="a",cluster="x",schedule="daily",reason="StoreUnreachable"}', values: '_x10 1x9'}
    alert_rule_test: [{alertname: HoldfastBackupFailing, eval_time: 9m}, {alertname: HoldfastBackupFailing, eval_time: 14m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastBackupFailing"}
        eval_time: 15m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastBackupFailing",alertstate="firing",severity="warning",namespace="a",cluster="x",schedule="daily",reason="StoreUnreachable"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_backup_schedule_overdue_seconds{namespace="a",cluster="x",schedule="daily"}', values: '6600+60x19'}
    alert_rule_test: [{alertname: HoldfastBackupOverdue, eval_time: 10m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastBackupOverdue"}
        eval_time: 11m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastBackupOverdue",alertstate="firing",severity="warning",namespace="a",cluster="x",schedule="daily"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_operator_leading{pod="a"}', values: '1x19 0x19'}
      - {series: 'holdfast_operator_leading{pod="b"}', values: '0x39'}
    alert_rule_test: [{alertname: HoldfastOperatorAway, eval_time: 19m}, {alertname: HoldfastOperatorAway, eval_time: 29m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastOperatorAway"}
        eval_time: 30m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastOperatorAway",alertstate="firing",severity="warning"}'}]
  - interval: 1m
    input_series:
      - {series: 'holdfast_rollouts_withdrawn_total{namespace="a",job="x",pod="x-0",cause="death"}', values: '0x9 1x29'}
      - {series: 'holdfast_rollouts_withdrawn_total{namespace="a",job="x",pod="x-0",cause="failure"}', values: '3x39'}
    alert_rule_test: [{alertname: HoldfastReleaseWithdrawn, eval_time: 9m}, {alertname: HoldfastReleaseWithdrawn, eval_time: 26m}]
    promql_expr_test:
      - expr: ALERTS{alertname="HoldfastReleaseWithdrawn"}
        eval_time: 10m
        exp_samples: [{value: 1, labels: 'ALERTS{alertname="HoldfastReleaseWithdrawn",alertstate="firing",severity="warning",namespace="a",job="x",cause="death"}'}]
