---
# Source: holdfast/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: holdfast-operator
      app.kubernetes.io/instance: holdfast
  policyTypes: [Ingress]
  ingress:
    # Probes and metrics.
    - ports:
        - port: 8080

---
# Source: holdfast/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast-operator-nodes
  namespace: "holdfast-system"
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
    # Policies add up, so this one leaves out the clusters that have their own.
    matchExpressions:
      - {key: holdfast.dev/cluster, operator: NotIn, values: ["apart"]}
  policyTypes: [Ingress]
  ingress:
    # Members reach each other on all ports.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-node
    # Backup Jobs, the operator and `helm test`.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-backup
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: holdfast-system
          podSelector:
            matchLabels:
              app.kubernetes.io/instance: holdfast
            matchExpressions:
              - key: app.kubernetes.io/name
                operator: In
                values: [holdfast-operator, holdfast-test]
      ports:
        - port: 7700
    # Clients.
    - ports:
        - port: 7700
        - port: 2379
        - port: 2181
      from:
        - podSelector:
            matchLabels:
              uses-locks: "yes"
    # Probes and metrics.
    - ports:
        - port: 7703

---
# Source: holdfast/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast-operator-nodes-prod
  namespace: "data"
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: "prod"
  policyTypes: [Ingress]
  ingress:
    # Members reach each other on all ports.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-node
    # Backup Jobs, the operator and `helm test`.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-backup
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: holdfast-system
          podSelector:
            matchLabels:
              app.kubernetes.io/instance: holdfast
            matchExpressions:
              - key: app.kubernetes.io/name
                operator: In
                values: [holdfast-operator, holdfast-test]
      ports:
        - port: 7700
    # Clients.
    - ports:
        - port: 7700
        - port: 2379
        - port: 2181
      from:
        - podSelector:
            matchLabels:
              app: report
    # Probes and metrics.
    - ports:
        - port: 7703

---
# Source: holdfast/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast-operator-nodes-apart
  namespace: "holdfast-system"
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: holdfast-node
      holdfast.dev/cluster: "apart"
  policyTypes: [Ingress]
  ingress:
    # Members reach each other on all ports.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-node
    # Backup Jobs, the operator and `helm test`.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-backup
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: holdfast-system
          podSelector:
            matchLabels:
              app.kubernetes.io/instance: holdfast
            matchExpressions:
              - key: app.kubernetes.io/name
                operator: In
                values: [holdfast-operator, holdfast-test]
      ports:
        - port: 7700
    # Clients.
    - ports:
        - port: 7700
        - port: 2379
        - port: 2181
      from:
        - podSelector:
            matchLabels:
              uses-locks: "yes"
    # Probes and metrics.
    - ports:
        - port: 7703

---
# Source: holdfast/templates/poddisruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
spec:
  minAvailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-operator
      app.kubernetes.io/instance: holdfast

---
# Source: holdfast/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
# The operator's pods mount the token explicitly. Other pods that use this account by mistake get no token.
automountServiceAccountToken: false

---
# Source: holdfast/templates/dashboard.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-operator-dashboard
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    grafana_dashboard: "1"
    team: platform
data:
  holdfast.json: |
    {
      "uid": "holdfast", "title": "Holdfast", "tags": ["holdfast"], "schemaVersion": 39, "graphTooltip": 1,
      "time": {"from": "now-1h", "to": "now"}, "refresh": "30s",
      "templating": {"list": [
        {"name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus"},
        {"name": "namespace", "label": "Namespace", "type": "query", "datasource": {"type": "prometheus", "uid": "${datasource}"}, "query": "label_values(holdfast_build_info, namespace)", "refresh": 2, "sort": 1},
        {"name": "cluster", "label": "Cluster", "type": "query", "datasource": {"type": "prometheus", "uid": "${datasource}"}, "query": "label_values(holdfast_build_info{namespace=\"$namespace\"}, job)", "regex": "/^(.+)-nodes$/", "refresh": 2, "sort": 1}
      ]},
      "panels": [
        {"id": 1, "title": "Leader", "type": "stat", "gridPos": {"x": 0, "y": 0, "w": 4, "h": 3}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "noValue": "none", "color": {"mode": "thresholds"}, "thresholds": {"mode": "absolute", "steps": [{"color": "text", "value": null}]}}}, "options": {"graphMode": "none", "reduceOptions": {"calcs": ["lastNotNull"]}, "textMode": "name"},
         "targets": [{"refId": "A", "expr": "holdfast_raft_is_leader{namespace=\"$namespace\",job=\"${cluster}-nodes\"} == 1", "legendFormat": "{{pod}}", "instant": true}]},
        {"id": 2, "title": "Members down", "type": "stat", "gridPos": {"x": 4, "y": 0, "w": 4, "h": 3}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "noValue": "none", "color": {"mode": "thresholds"}, "thresholds": {"mode": "absolute", "steps": [{"color": "green", "value": null}, {"color": "red", "value": 1}]}}}, "options": {"graphMode": "none", "reduceOptions": {"calcs": ["lastNotNull"]}},
         "targets": [{"refId": "A", "expr": "sum(1 - up{namespace=\"$namespace\",job=\"${cluster}-nodes\"})", "legendFormat": "Members down", "instant": true}]},
        {"id": 3, "title": "Locks held", "type": "stat", "gridPos": {"x": 8, "y": 0, "w": 4, "h": 3}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "noValue": "none", "color": {"mode": "thresholds"}, "thresholds": {"mode": "absolute", "steps": [{"color": "text", "value": null}]}}}, "options": {"graphMode": "none", "reduceOptions": {"calcs": ["lastNotNull"]}},
         "targets": [{"refId": "A", "expr": "max(holdfast_locks_held{namespace=\"$namespace\",job=\"${cluster}-nodes\"} and holdfast_raft_is_leader == 1)", "legendFormat": "Locks held", "instant": true}]},
        {"id": 4, "title": "Waiters", "type": "stat", "gridPos": {"x": 12, "y": 0, "w": 4, "h": 3}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "noValue": "none", "color": {"mode": "thresholds"}, "thresholds": {"mode": "absolute", "steps": [{"color": "text", "value": null}]}}}, "options": {"graphMode": "none", "reduceOptions": {"calcs": ["lastNotNull"]}},
         "targets": [{"refId": "A", "expr": "max(holdfast_lock_waiters{namespace=\"$namespace\",job=\"${cluster}-nodes\"} and holdfast_raft_is_leader == 1)", "legendFormat": "Waiters", "instant": true}]},
        {"id": 5, "title": "Sessions", "type": "stat", "gridPos": {"x": 16, "y": 0, "w": 4, "h": 3}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "noValue": "none", "color": {"mode": "thresholds"}, "thresholds": {"mode": "absolute", "steps": [{"color": "text", "value": null}]}}}, "options": {"graphMode": "none", "reduceOptions": {"calcs": ["lastNotNull"]}},
         "targets": [{"refId": "A", "expr": "max(holdfast_sessions{namespace=\"$namespace\",job=\"${cluster}-nodes\"} and holdfast_raft_is_leader == 1)", "legendFormat": "Sessions", "instant": true}]},
        {"id": 6, "title": "Config keys", "type": "stat", "gridPos": {"x": 20, "y": 0, "w": 4, "h": 3}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "noValue": "none", "color": {"mode": "thresholds"}, "thresholds": {"mode": "absolute", "steps": [{"color": "text", "value": null}]}}}, "options": {"graphMode": "none", "reduceOptions": {"calcs": ["lastNotNull"]}},
         "targets": [{"refId": "A", "expr": "max(holdfast_config_keys{namespace=\"$namespace\",job=\"${cluster}-nodes\"} and holdfast_raft_is_leader == 1)", "legendFormat": "Config keys", "instant": true}]},
        {"id": 7, "title": "Locks", "type": "row", "gridPos": {"x": 0, "y": 3, "w": 24, "h": 1}},
        {"id": 8, "title": "Grants and releases", "type": "timeseries", "gridPos": {"x": 0, "y": 4, "w": 8, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "ops", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "sum(rate(holdfast_lock_grants_total{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval]))", "legendFormat": "granted"},
                     {"refId": "B", "expr": "sum by (reason) (rate(holdfast_lock_releases_total{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval]))", "legendFormat": "{{reason}}"}]},
        {"id": 9, "title": "Wait time", "type": "timeseries", "gridPos": {"x": 8, "y": 4, "w": 8, "h": 7}, "description": "From queueing to the grant, for claims that had to wait.", "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "s", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "histogram_quantile(0.5, sum by (le) (rate(holdfast_lock_wait_duration_seconds_bucket{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval])))", "legendFormat": "median"},
                     {"refId": "B", "expr": "histogram_quantile(0.99, sum by (le) (rate(holdfast_lock_wait_duration_seconds_bucket{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval])))", "legendFormat": "99th percentile"}]},
        {"id": 10, "title": "Hold time", "type": "timeseries", "gridPos": {"x": 16, "y": 4, "w": 8, "h": 7}, "description": "From a grant to its end.", "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "s", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "histogram_quantile(0.5, sum by (le) (rate(holdfast_lock_hold_duration_seconds_bucket{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval])))", "legendFormat": "median"},
                     {"refId": "B", "expr": "histogram_quantile(0.99, sum by (le) (rate(holdfast_lock_hold_duration_seconds_bucket{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval])))", "legendFormat": "99th percentile"}]},
        {"id": 11, "title": "Locks, waiters and sessions", "type": "timeseries", "gridPos": {"x": 0, "y": 11, "w": 8, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "max(holdfast_locks_held{namespace=\"$namespace\",job=\"${cluster}-nodes\"} and holdfast_raft_is_leader == 1)", "legendFormat": "locks held"},
                     {"refId": "B", "expr": "max(holdfast_lock_waiters{namespace=\"$namespace\",job=\"${cluster}-nodes\"} and holdfast_raft_is_leader == 1)", "legendFormat": "waiters"},
                     {"refId": "C", "expr": "max(holdfast_sessions{namespace=\"$namespace\",job=\"${cluster}-nodes\"} and holdfast_raft_is_leader == 1)", "legendFormat": "sessions"}]},
        {"id": 12, "title": "Longest wait and hold", "type": "timeseries", "gridPos": {"x": 8, "y": 11, "w": 8, "h": 7}, "description": "The oldest claims right now. The leader and the standbys of an election are included.", "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "s", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "max(holdfast_lock_longest_wait_seconds{namespace=\"$namespace\",job=\"${cluster}-nodes\"} and holdfast_raft_is_leader == 1)", "legendFormat": "wait"},
                     {"refId": "B", "expr": "max(holdfast_lock_longest_hold_seconds{namespace=\"$namespace\",job=\"${cluster}-nodes\"} and holdfast_raft_is_leader == 1)", "legendFormat": "hold"}]},
        {"id": 13, "title": "Abandoned waits and session expiries", "type": "timeseries", "gridPos": {"x": 16, "y": 11, "w": 8, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "ops", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "sum by (reason) (rate(holdfast_lock_waits_abandoned_total{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval]))", "legendFormat": "wait: {{reason}}"},
                     {"refId": "B", "expr": "sum(rate(holdfast_session_expiries_total{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval]))", "legendFormat": "session expired"}]},
        {"id": 14, "title": "Config and API", "type": "row", "gridPos": {"x": 0, "y": 18, "w": 24, "h": 1}},
        {"id": 15, "title": "Config changes", "type": "timeseries", "gridPos": {"x": 0, "y": 19, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "ops", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "sum by (kind) (rate(holdfast_config_changes_total{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval]))", "legendFormat": "{{kind}}"}]},
        {"id": 16, "title": "Watch streams", "type": "timeseries", "gridPos": {"x": 6, "y": 19, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "holdfast_watch_streams{namespace=\"$namespace\",job=\"${cluster}-nodes\"}", "legendFormat": "{{pod}}"}]},
        {"id": 17, "title": "Requests by status", "type": "timeseries", "gridPos": {"x": 12, "y": 19, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "reqps", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "sum by (code) (rate(holdfast_http_request_duration_seconds_count{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval]))", "legendFormat": "{{code}}"}]},
        {"id": 18, "title": "Request duration", "type": "timeseries", "gridPos": {"x": 18, "y": 19, "w": 6, "h": 7}, "description": "Without the requests for claims, which may wait for a lock.", "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "s", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "histogram_quantile(0.5, sum by (le) (rate(holdfast_http_request_duration_seconds_bucket{namespace=\"$namespace\",job=\"${cluster}-nodes\",route!~\".*/(claims|candidates|lock-sets).*\"}[$__rate_interval])))", "legendFormat": "median"},
                     {"refId": "B", "expr": "histogram_quantile(0.99, sum by (le) (rate(holdfast_http_request_duration_seconds_bucket{namespace=\"$namespace\",job=\"${cluster}-nodes\",route!~\".*/(claims|candidates|lock-sets).*\"}[$__rate_interval])))", "legendFormat": "99th percentile"}]},
        {"id": 19, "title": "Raft", "type": "row", "gridPos": {"x": 0, "y": 26, "w": 24, "h": 1}},
        {"id": 20, "title": "Applied entries", "type": "timeseries", "gridPos": {"x": 0, "y": 27, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "ops", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "clamp_min(deriv(holdfast_raft_applied_index{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval]), 0)", "legendFormat": "{{pod}}"}]},
        {"id": 21, "title": "Log fsync, 99th percentile", "type": "timeseries", "gridPos": {"x": 6, "y": 27, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "s", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "histogram_quantile(0.99, sum by (le, pod) (rate(holdfast_raft_log_fsync_duration_seconds_bucket{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval])))", "legendFormat": "{{pod}}"}]},
        {"id": 22, "title": "Peer round trip", "type": "timeseries", "gridPos": {"x": 12, "y": 27, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "s", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "rate(holdfast_raft_peer_round_trip_seconds{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval]) / (rate(holdfast_raft_peer_round_trips{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval]) > 0)", "legendFormat": "{{pod}}"}]},
        {"id": 23, "title": "Leader changes in 15 minutes", "type": "timeseries", "gridPos": {"x": 18, "y": 27, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "round(max(increase(holdfast_raft_leader_changes{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[15m])))", "legendFormat": "changes"}]},
        {"id": 24, "title": "Resources", "type": "row", "gridPos": {"x": 0, "y": 34, "w": 24, "h": 1}},
        {"id": 25, "title": "Database size", "type": "timeseries", "gridPos": {"x": 0, "y": 35, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "bytes", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "holdfast_disk_state_bytes{namespace=\"$namespace\",job=\"${cluster}-nodes\"}", "legendFormat": "{{pod}} state"},
                     {"refId": "B", "expr": "holdfast_disk_log_bytes{namespace=\"$namespace\",job=\"${cluster}-nodes\"}", "legendFormat": "{{pod}} log"}]},
        {"id": 26, "title": "Free disk space", "type": "timeseries", "gridPos": {"x": 6, "y": 35, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "bytes", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "holdfast_disk_free_bytes{namespace=\"$namespace\",job=\"${cluster}-nodes\"}", "legendFormat": "{{pod}}"}]},
        {"id": 27, "title": "CPU cores", "type": "timeseries", "gridPos": {"x": 12, "y": 35, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "short", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "rate(process_cpu_seconds_total{namespace=\"$namespace\",job=\"${cluster}-nodes\"}[$__rate_interval])", "legendFormat": "{{pod}}"}]},
        {"id": 28, "title": "Resident memory", "type": "timeseries", "gridPos": {"x": 18, "y": 35, "w": 6, "h": 7}, "datasource": {"type": "prometheus", "uid": "${datasource}"},
         "fieldConfig": {"defaults": {"unit": "bytes", "min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}}, "options": {"tooltip": {"mode": "multi"}, "legend": {"showLegend": true, "displayMode": "list", "placement": "bottom"}},
         "targets": [{"refId": "A", "expr": "process_resident_memory_bytes{namespace=\"$namespace\",job=\"${cluster}-nodes\"}", "legendFormat": "{{pod}}"}]}
      ]
    }

---
# Source: holdfast/templates/first-cluster.yaml
# The operator creates the initial HoldfastCluster from this ConfigMap, because a Helm release cannot install both a
# CRD and a resource of that kind.
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-operator-first-cluster
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
data:
  cluster.yaml: |
    apiVersion: holdfast.dev/v1alpha1
    kind: HoldfastCluster
    metadata:
      name: prod
      namespace: holdfast-system
    spec:
      observers: 2
      podTemplate:
        spec:
          serviceAccountName: holdfast
      replicas: 5
      storage:
        size: 20Gi

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-system:holdfast-operator
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
rules:
  # `patch` is needed to add and remove finalizers.
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastconfigs]
    verbs: [get, list, watch, patch]
  - apiGroups: [holdfast.dev]
    resources: [holdfastbackupschedules, holdfastaccesses]
    verbs: [get, list, watch]
  # A schedule creates backups and deletes the old ones.
  - apiGroups: [holdfast.dev]
    resources: [holdfastbackups]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters/status, holdfastconfigs/status, holdfastbackups/status, holdfastbackupschedules/status, holdfastaccesses/status]
    verbs: [patch, update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  # A recovery creates a member's pod with another command.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch]
  # Secrets are updated only for secured clusters: certificates and the admin token. `patch` sets
  # `spec.labels`. The operator watches the metadata of its own Secrets. Those that other resources refer to are read by
  # name and polled, so a change is picked up within a minute.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, update, patch]
  # The operator writes only the ConfigMaps that give pods the CA and the endpoint of a secured cluster.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, watch, create, update, delete]
  # A tenant is identified by the UID of its namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, create, patch, delete]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  # An operator that is to write no policy still deletes those that it has written.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, create, patch, delete]
  - apiGroups: [monitoring.coreos.com]
    resources: [servicemonitors]
    verbs: [get, create, patch, delete]
  # Kubernetes reports only in events why it cannot create a pod, or provision or mount a volume.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-system:holdfast-operator-machines
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  # `patch` is used only to retain a removed member's volume: with `spec.storage.onScaleIn: RetainVolume`, and in a recovery.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, patch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get]

---
# Source: holdfast/templates/roles-for-people.yaml
# Kubernetes aggregates these rules into the built-in `view`, `edit` and `admin` ClusterRoles.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-system:holdfast-operator-view
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastclusters/scale, holdfastconfigs, holdfastbackups, holdfastbackupschedules, holdfastaccesses]
    verbs: [get, list, watch]

---
# Source: holdfast/templates/roles-for-people.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: holdfast-system:holdfast-operator-edit
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters, holdfastclusters/scale, holdfastconfigs, holdfastbackups, holdfastbackupschedules, holdfastaccesses]
    verbs: [create, patch, update, delete, deletecollection]

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-system:holdfast-operator
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast-system:holdfast-operator
subjects:
  - kind: ServiceAccount
    name: holdfast-operator
    namespace: holdfast-system

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: holdfast-system:holdfast-operator-machines
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: holdfast-system:holdfast-operator-machines
subjects:
  - kind: ServiceAccount
    name: holdfast-operator
    namespace: holdfast-system

---
# Source: holdfast/templates/rbac.yaml
# Permissions in the operator's own namespace: leader election and the initial cluster.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-operator-own
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [holdfast-operator]
    verbs: [get, update]
  # The operator annotates this ConfigMap after applying the initial cluster.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [holdfast-operator-first-cluster]
    verbs: [get, patch]
  - apiGroups: [holdfast.dev]
    resources: [holdfastclusters]
    verbs: [create]

---
# Source: holdfast/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-operator-own
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-operator-own
subjects:
  - kind: ServiceAccount
    name: holdfast-operator
    namespace: holdfast-system

---
# Source: holdfast/templates/servicemonitor.yaml
apiVersion: v1
kind: Service
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
spec:
  # Headless: every operator replica has its own metrics and is scraped.
  clusterIP: None
  selector:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
  ports:
    - name: http
      port: 8080
      targetPort: http

---
# Source: holdfast/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    team: platform
spec:
  replicas: 2
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-operator
      app.kubernetes.io/instance: holdfast
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfast-operator
        app.kubernetes.io/instance: holdfast
        app.kubernetes.io/version: "0.5.0"
        app.kubernetes.io/part-of: holdfast
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: holdfast-0.5.0
        cost-center: "42"
        team: storage
      annotations:
        example.com/why: because
    spec:
      serviceAccountName: holdfast-operator
      automountServiceAccountToken: true
      enableServiceLinks: false
      imagePullSecrets:
        - name: registry
      securityContext:
        runAsGroup: 0
        runAsNonRoot: true
        runAsUser: 1000680000
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: "registry.example:5000/holdfast@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
          imagePullPolicy: Always
          command: ["holdfast-operator", "run"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Identifies this installation. Each cluster is annotated with the installation that owns it.
            - name: HOLDFAST_OPERATOR_ID
              value: "holdfast-system/holdfast"
            # Both IPv6 and IPv4.
            - name: HOLDFAST_OPERATOR_ADDR
              value: "[::]:8080"
            - name: HOLDFAST_OPERATOR_LEASE
              value: holdfast-operator
            - name: HOLDFAST_OPERATOR_FIRST_CLUSTER
              value: holdfast-operator-first-cluster
            # A chart cannot write policies into namespaces that it does not know.
            - name: HOLDFAST_OPERATOR_NETWORK_POLICY
              value: "{\"clusters\":{\"data/prod\":[{\"from\":[{\"podSelector\":{\"matchLabels\":{\"app.kubernetes.io/name\":\"holdfast-node\"}}}]},{\"from\":[{\"podSelector\":{\"matchLabels\":{\"app.kubernetes.io/name\":\"holdfast-backup\"}}},{\"namespaceSelector\":{\"matchLabels\":{\"kubernetes.io/metadata.name\":\"holdfast-system\"}},\"podSelector\":{\"matchExpressions\":[{\"key\":\"app.kubernetes.io/name\",\"operator\":\"In\",\"values\":[\"holdfast-operator\",\"holdfast-test\"]}],\"matchLabels\":{\"app.kubernetes.io/instance\":\"holdfast\"}}}],\"ports\":[{\"port\":7700}]},{\"from\":[{\"podSelector\":{\"matchLabels\":{\"app\":\"report\"}}}],\"ports\":[{\"port\":7700},{\"port\":2379},{\"port\":2181}]},{\"ports\":[{\"port\":7703}]}],\"holdfast-system/apart\":[{\"from\":[{\"podSelector\":{\"matchLabels\":{\"app.kubernetes.io/name\":\"holdfast-node\"}}}]},{\"from\":[{\"podSelector\":{\"matchLabels\":{\"app.kubernetes.io/name\":\"holdfast-backup\"}}},{\"namespaceSelector\":{\"matchLabels\":{\"kubernetes.io/metadata.name\":\"holdfast-system\"}},\"podSelector\":{\"matchExpressions\":[{\"key\":\"app.kubernetes.io/name\",\"operator\":\"In\",\"values\":[\"holdfast-operator\",\"holdfast-test\"]}],\"matchLabels\":{\"app.kubernetes.io/instance\":\"holdfast\"}}}],\"ports\":[{\"port\":7700}]},{\"from\":[{\"podSelector\":{\"matchLabels\":{\"uses-locks\":\"yes\"}}}],\"ports\":[{\"port\":7700},{\"port\":2379},{\"port\":2181}]},{\"ports\":[{\"port\":7703}]}]},\"ingress\":[{\"from\":[{\"podSelector\":{\"matchLabels\":{\"app.kubernetes.io/name\":\"holdfast-node\"}}}]},{\"from\":[{\"podSelector\":{\"matchLabels\":{\"app.kubernetes.io/name\":\"holdfast-backup\"}}},{\"namespaceSelector\":{\"matchLabels\":{\"kubernetes.io/metadata.name\":\"holdfast-system\"}},\"podSelector\":{\"matchExpressions\":[{\"key\":\"app.kubernetes.io/name\",\"operator\":\"In\",\"values\":[\"holdfast-operator\",\"holdfast-test\"]}],\"matchLabels\":{\"app.kubernetes.io/instance\":\"holdfast\"}}}],\"ports\":[{\"port\":7700}]},{\"from\":[{\"podSelector\":{\"matchLabels\":{\"uses-locks\":\"yes\"}}}],\"ports\":[{\"port\":7700},{\"port\":2379},{\"port\":2181}]},{\"ports\":[{\"port\":7703}]}]}"
            # Default image for clusters that do not set `spec.image`.
            - name: HOLDFAST_IMAGE_REPOSITORY
              value: "registry.example:5000/holdfast"
            - name: HOLDFAST_IMAGE_TAG
              value: "0.5.0"
            - name: HOLDFAST_IMAGE_DIGEST
              value: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
            - name: HOLDFAST_IMAGE_PULL_POLICY
              value: Always
            - name: HOLDFAST_LOG_LEVEL
              value: debug
            - name: HOLDFAST_LOG_FORMAT
              value: text
          ports:
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: pool
                operator: In
                values:
                - system
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast-operator
              app.kubernetes.io/instance: holdfast
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - key: dedicated
          operator: Exists
      priorityClassName: system-cluster-critical

---
# Source: holdfast/templates/prometheusrule.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    release: prometheus
    team: platform
spec:
  groups:
  - name: holdfast-nodes
    rules:
    - alert: HoldfastNoLeader
      annotations:
        description: The member serves only stale reads. `kubectl holdfast status` shows
          which members are missing.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastnoleader
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has had no leader for two
          minutes.'
      expr: holdfast_raft_has_leader == 0 unless holdfast_is_standby == 1
      for: 2m
      labels:
        severity: critical
    - alert: HoldfastStandbyLagging
      annotations:
        description: A forced promotion could lose the writes of that time. `holdfast
          cluster status` on the standby names the cause.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfaststandbylagging
        summary: The standby {{ $labels.namespace }}/{{ $labels.pod }} is more than
          30 seconds behind its primary.
      expr: holdfast_standby_lag_seconds > 30
      labels:
        severity: warning
    - alert: HoldfastStateDiffers
      annotations:
        description: The member failed the consistency check and is out of service.
          Run `holdfast cluster rebuild {{ $labels.pod }}` to replace its state with
          the leader's.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfaststatediffers
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has a state that differs
          from the quorum''s.'
      expr: holdfast_state_differs == 1
      labels:
        severity: warning
    - alert: HoldfastDiskFull
      annotations:
        description: Writes that add data are rejected. Delete keys or increase `spec.storage.size`.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastdiskfull
        summary: The disk of the leader {{ $labels.namespace }}/{{ $labels.pod }} is
          full.
      expr: holdfast_disk_is_full == 1
      for: 1m
      labels:
        severity: critical
    - alert: HoldfastEncryptionKeyMissing
      annotations:
        description: The member cannot restart. Put the key back, and stop no member
          until then. `holdfast cluster encryption` names the key.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastencryptionkeymissing
        summary: The key file of {{ $labels.namespace }}/{{ $labels.pod }} lacks an
          encryption key that its data needs.
      expr: holdfast_encryption_key_missing == 1
      for: 1m
      labels:
        severity: critical
    - alert: HoldfastEncryptionBlocked
      annotations:
        description: It still has plaintext, or data under an older key. `holdfast cluster
          encryption` names the cause.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastencryptionblocked
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} does not use the encryption
          key that its file asks for.'
      expr: holdfast_encryption_key_unused == 1 or holdfast_encryption_pending == 1
      for: 30m
      labels:
        severity: warning
    - alert: HoldfastCertificateExpiring
      annotations:
        description: Clients and members cannot connect after that. Check that the operator
          runs, and renew the certificate if it is your own.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastcertificateexpiring
        summary: The {{ $labels.certificate }} certificate of {{ $labels.namespace }}/{{
          $labels.pod }} expires within 14 days.
      expr: holdfast_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
      for: 15m
      labels:
        severity: warning
    - alert: HoldfastTokenExpiring
      annotations:
        description: It is refused after that. `holdfast cluster health` names the token.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfasttokenexpiring
        summary: A client of {{ $labels.namespace }}/{{ $labels.pod }} uses a static
          token that expires within 14 days.
      expr: (holdfast_token_expiry_timestamp_seconds > 0) - time() < 14 * 86400
      for: 15m
      labels:
        severity: warning
    - alert: HoldfastCertificateUnusable
      annotations:
        description: The member keeps using the previous ones, but would not start again.
          Its log names the file and the cause.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastcertificateunusable
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} cannot load its new TLS
          files.'
      expr: holdfast_tls_reload_failed == 1
      for: 15m
      labels:
        severity: warning
    - alert: HoldfastAuditLinesDropped
      annotations:
        description: The audit log is written faster than it is collected, and is incomplete.
          Check the log pipeline of the Kubernetes node.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastauditlinesdropped
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has dropped audit lines.'
      expr: increase(holdfast_audit_lines_dropped_total[10m]) > 0
      labels:
        severity: warning
    - alert: HoldfastReleaseWithdrawn
      annotations:
        description: Its consumers return to the current release. The leader's log names
          the prefix, and `holdfast config release history` has the reason.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastreleasewithdrawn
        summary: '{{ $labels.namespace }}/{{ $labels.job }} has withdrawn a config release
          because of a {{ $labels.cause }}.'
      expr: sum by (namespace, job, cause) (increase(holdfast_rollouts_withdrawn_total[15m]))
        > 0
      labels:
        severity: warning
    - alert: HoldfastMemberDown
      annotations:
        description: The member is down or unreachable. `kubectl holdfast status` shows
          its health as the cluster sees it.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastmemberdown
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has not responded to scrapes
          for ten minutes.'
      expr: up == 0 and on (namespace, job) last_over_time(holdfast_build_info[1d])
      for: 10m
      labels:
        severity: warning
    - alert: HoldfastMemberLagging
      annotations:
        description: Its stale reads and watches are out of date. Check its disk and
          its network.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastmemberlagging
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} is more than five minutes
          behind the other members.'
      expr: holdfast_raft_applied_index < on (namespace, job) group_left () max by (namespace,
        job) (holdfast_raft_applied_index offset 5m)
      for: 15m
      labels:
        severity: warning
    - alert: HoldfastFrequentLeaderChanges
      annotations:
        description: Every change pauses writes. The usual causes are a slow disk, CPU
          throttling and packet loss.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastfrequentleaderchanges
        summary: The leader of {{ $labels.namespace }}/{{ $labels.job }} has changed
          more than eight times in 15 minutes.
      expr: max by (namespace, job) (increase(holdfast_raft_leader_changes[15m])) >
        8
      for: 5m
      labels:
        severity: warning
    - alert: HoldfastStalled
      annotations:
        description: If it leads, or a quorum is stalled, writes time out. `holdfast
          cluster health` names the cause.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfaststalled
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} makes no progress with its
          Raft log.'
      expr: holdfast_raft_is_stalled == 1
      for: 2m
      labels:
        severity: warning
    - alert: HoldfastSlowDisk
      annotations:
        description: Writes and grants wait for a quorum of disks. Use a faster storage
          class.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastslowdisk
        summary: The Raft log of {{ $labels.namespace }}/{{ $labels.pod }} takes more
          than 500 ms to sync (99th percentile).
      expr: histogram_quantile(0.99, rate(holdfast_raft_log_fsync_duration_seconds_bucket[5m]))
        > 0.5
      for: 10m
      labels:
        severity: warning
    - alert: HoldfastDiskFilling
      annotations:
        description: Delete keys or increase `spec.storage.size`.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastdiskfilling
        summary: The disk of {{ $labels.namespace }}/{{ $labels.pod }} will be full
          within a day at the current rate.
      expr: predict_linear(holdfast_disk_free_bytes[6h], 86400) < 0
      for: 1h
      labels:
        severity: warning
    - alert: HoldfastStateDisputed
      annotations:
        description: All members keep serving, and may return different data. Find a
          correct member and rebuild the others.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfaststatedisputed
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has a damaged or differing
          state, and no quorum agrees on the correct one.'
      expr: holdfast_state_disputed == 1
      for: 1m
      labels:
        severity: critical
    - alert: HoldfastRequestsFailing
      annotations:
        description: Look for a member without a leader, and for a full disk.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastrequestsfailing
        summary: More than 5% of the requests to {{ $labels.namespace }}/{{ $labels.job
          }} fail with a server error.
      expr: sum by (namespace, job) (rate(holdfast_http_request_duration_seconds_count{code=~"5.."}[5m]))
        / sum by (namespace, job) (rate(holdfast_http_request_duration_seconds_count[5m]))
        > 0.05
      for: 10m
      labels:
        severity: warning
    - alert: HoldfastOverloaded
      annotations:
        description: Spread the clients over more members, or find the client that sends
          too many requests.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastoverloaded
        summary: '{{ $labels.namespace }}/{{ $labels.pod }} has been rejecting requests
          at the admission limit {{ $labels.scarce }} for 15 minutes.'
      expr: rate(holdfast_http_requests_refused[5m]) > 0
      for: 15m
      labels:
        severity: warning
  - name: holdfast-locks
    rules:
    - alert: HoldfastLocksExpiring
      annotations:
        description: Their holders crashed or could not renew their sessions, and may
          have left work unfinished.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastlocksexpiring
        summary: More than ten locks of {{ $labels.namespace }}/{{ $labels.job }} expired
          in ten minutes.
      expr: sum by (namespace, job) (increase(holdfast_lock_releases_total{reason="expired"}[10m]))
        > 10
      labels:
        severity: warning
    - alert: HoldfastLockWaitsFailing
      annotations:
        description: A holder is stuck, or the clients wait too briefly. `kubectl holdfast
          locks` shows holders and waiters.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastlockwaitsfailing
        summary: More waits for locks of {{ $labels.namespace }}/{{ $labels.job }} are
          abandoned than locks are granted.
      expr: sum by (namespace, job) (rate(holdfast_lock_waits_abandoned_total[10m]))
        > sum by (namespace, job) (rate(holdfast_lock_grants_total[10m])) + 1 / 60
      for: 15m
      labels:
        severity: warning
    - alert: HoldfastLockQueuesGrowing
      annotations:
        description: A holder is stuck, or work arrives faster than it is done. `kubectl
          holdfast locks` shows holders and waiters.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastlockqueuesgrowing
        summary: The lock queues of {{ $labels.namespace }}/{{ $labels.job }} keep growing,
          and a claim has waited for more than 15 minutes.
      expr: max by (namespace, job) (holdfast_lock_longest_wait_seconds and holdfast_raft_is_leader
        == 1) > 900 and max by (namespace, job) (holdfast_lock_waiters and holdfast_raft_is_leader
        == 1) >= max by (namespace, job) (holdfast_lock_waiters offset 15m) + 10
      for: 20m
      labels:
        severity: warning
  - name: holdfast-clusters
    rules:
    - alert: HoldfastClusterOpen
      annotations:
        description: Its `Secured` condition has the cause. Unless its mode is `Enforced`,
          any client can read and write every key and acquire every lock.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastclusteropen
        summary: Cluster {{ $labels.namespace }}/{{ $labels.cluster }} is not secured.
      expr: holdfast_cluster_secured == 0
      for: 1h
      labels:
        severity: warning
    - alert: HoldfastQuorumLost
      annotations:
        description: The cluster grants no locks and accepts no writes. Its `Available`
          condition names the missing members and the recovery steps.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastquorumlost
        summary: Cluster {{ $labels.namespace }}/{{ $labels.cluster }} has lost its
          quorum.
      expr: holdfast_cluster_quorum_margin < 0
      for: 1m
      labels:
        severity: critical
    - alert: HoldfastNoSpareVoter
      annotations:
        description: '`kubectl holdfast status` shows which member is unhealthy and
          why.'
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastnosparevoter
        summary: Cluster {{ $labels.namespace }}/{{ $labels.cluster }} will lose its
          quorum if another voter fails.
      expr: holdfast_cluster_quorum_margin == 0 and holdfast_cluster_voters > 1
      for: 15m
      labels:
        severity: warning
    - alert: HoldfastNeedsSomebody
      annotations:
        description: '`kubectl get holdfastclusters -A -o wide` lists the clusters.
          `kubectl holdfast why` shows the cause and the remedy.'
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastneedssomebody
        summary: 'The guard {{ $labels.guard }} blocks at least one cluster and needs
          user action (occurrences: {{ $value }}).'
      expr: holdfast_operator_holds{guard=~"InvalidSpec|OwnedByOtherOperator|KeysMissing|ForeignData|AllDataLost|QuorumLost|UpdateStalled|ManualRepair|ClaimTerminating|VolumeExpansion|RestoreFailed|PodBlocked|ApplyFailed|ImageTooOld|CertificateUnavailable|ApiUnavailable|EncryptionKeyMissing|NoProgress"}
        > 0
      for: 15m
      labels:
        severity: warning
    - alert: HoldfastStepTakesLong
      annotations:
        description: '`kubectl holdfast why` shows the step and what it is waiting for.'
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfaststeptakeslong
        summary: An operator step for cluster {{ $labels.namespace }}/{{ $labels.cluster
          }} has been in progress for over 30 minutes.
      expr: holdfast_cluster_step_age_seconds > 1800
      labels:
        severity: warning
  - name: holdfast-backups
    rules:
    - alert: HoldfastBackupFailing
      annotations:
        description: '`kubectl describe holdfastbackupschedule {{ $labels.schedule }}
          -n {{ $labels.namespace }}` shows the error.'
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastbackupfailing
        summary: 'The backup schedule {{ $labels.namespace }}/{{ $labels.schedule }}
          is failing: {{ $labels.reason }}.'
      expr: holdfast_backup_schedule_failing == 1
      for: 5m
      labels:
        severity: warning
    - alert: HoldfastBackupOverdue
      annotations:
        description: A restore would lose every change since the last successful backup.
          `kubectl get holdfastbackups -n {{ $labels.namespace }}` lists the recent
          runs.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastbackupoverdue
        summary: The backup schedule {{ $labels.namespace }}/{{ $labels.schedule }}
          is more than two hours overdue.
      expr: holdfast_backup_schedule_overdue_seconds > 7200
      labels:
        severity: warning
  - name: holdfast-operator
    rules:
    - alert: HoldfastOperatorAway
      annotations:
        description: Clusters keep serving requests, but repairs, spec changes and backups
          wait until the operator is back.
        runbook_url: https://docs.example.com/holdfast/runbooks.md#holdfastoperatoraway
        summary: No Holdfast operator replica has been active for ten minutes.
      expr: absent(holdfast_operator_leading == 1)
      for: 10m
      labels:
        severity: warning

---
# Source: holdfast/templates/servicemonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: holdfast-operator
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-operator
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: holdfast
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: holdfast-0.5.0
    cost-center: "42"
    release: prometheus
    team: platform
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-operator
      app.kubernetes.io/instance: holdfast
  endpoints:
    - port: http
      path: /metrics
      # Keep the `namespace` label of the metrics, which names the cluster's namespace and not the operator's.
      honorLabels: true
---
# Source: holdfast/templates/tests/lock.yaml
# Acquires a lock, prints its holder and releases it. `helm test --logs` shows the output.
apiVersion: v1
kind: Pod
metadata:
  name: holdfast-operator-test
  namespace: holdfast-system
  labels:
    app.kubernetes.io/name: holdfast-test
    app.kubernetes.io/instance: holdfast
    app.kubernetes.io/part-of: holdfast
    cost-center: "42"
    team: platform
  annotations:
    helm.sh/hook: test
    # Keep the pod after success, so that `--logs` can read its log.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  imagePullSecrets:
    - name: registry
  securityContext:
    runAsGroup: 0
    runAsNonRoot: true
    runAsUser: 1000680000
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: lock
      image: "registry.example:5000/holdfast@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
      imagePullPolicy: Always
      command: ["holdfast", "lock", "run", "helm-test", "--wait", "60s", "--", "holdfast", "lock", "get", "helm-test"]
      volumeMounts:
        - name: holdfast
          mountPath: /var/run/secrets/holdfast.dev
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop:
            - ALL
  volumes:
    - name: holdfast
      projected:
        sources:
          - configMap:
              name: prod.holdfast-system.holdfast
          - serviceAccountToken:
              path: token
              audience: prod.holdfast-system.holdfast

