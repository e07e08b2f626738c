# Alerts of Prometheus for Ferrolite. They expect that the job's name begins with "ferrolite".
# Give each cluster its own job, or its own value of the label "cluster" or "namespace".
groups:
  - name: ferrolite
    rules:
      - alert: FerroliteNodeDown
        expr: up{job=~"ferrolite.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer. The cluster goes on while a quorum runs."

      - alert: FerroliteNoLeader
        # The lines find, in turn: a cluster in which no member leads (edge replicas never do), one in which no node answers,
        # a member without a leader even if no label tells the clusters apart, and a missing job.
        expr: |
          max by (job, cluster, namespace) (ferrolite_raft_is_leader unless ferrolite_edge_behind_entries) == 0
          or max by (job, cluster, namespace) (up{job=~"ferrolite.*"}) == 0
          or min by (job, cluster, namespace) (ferrolite_raft_has_leader unless ferrolite_edge_behind_entries) == 0
          or absent(ferrolite_raft_is_leader or up{job=~"ferrolite.*"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Nodes of {{ $labels.job }} {{ $labels.cluster }} have no leader, so they cannot write. A quorum of the nodes must run and reach each other."

      - alert: FerroliteNotReady
        expr: ferrolite_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs but cannot serve. Its /readyz says why."

      - alert: FerroliteNodeBehind
        expr: ferrolite_peer_lag_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} lacks entries that are older than a minute."

      - alert: FerroliteAlarm
        expr: ferrolite_alarms > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs a look. Its /readyz?alarms says why."

      - alert: FerroliteDiskShort
        expr: ferrolite_disk_is_short == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full. The cluster takes only reads and deletes if a quorum is."

      - alert: FerroliteDiskFillsUp
        expr: predict_linear(ferrolite_disk_free_bytes[6h], 3 * 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full in three days if it goes on like this."

      - alert: FerroliteSlowDisk
        expr: histogram_quantile(0.99, rate(ferrolite_log_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs more than half a second to sync its log. Every write waits for that."

      - alert: FerroliteServerErrors
        expr: sum by (instance) (rate(ferrolite_http_requests_total{code="5xx"}[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers requests with errors."

      - alert: FerroliteBackupFails
        expr: increase(ferrolite_backups_total{result="failed"}[1h]) > 2 or increase(ferrolite_archive_failures_total[1h]) > 20
        labels: {severity: warning}
        annotations:
          summary: "The backups of {{ $labels.instance }} fail. Its /readyz?alarms says why."

      - alert: FerroliteEdgeWritesRejected
        # The counter covers devices that went offline before they reported their rejected writes.
        expr: ferrolite_edge_rejected_writes > 0 or increase(ferrolite_edge_rejections_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The cluster has rejected writes from devices of {{ $labels.instance }}. GET /edges names them. Fix the cause, then POST /edges/retry."

      - alert: FerroliteKeysAtLimit
        expr: ferrolite_idempotency_keys >= (ferrolite_idempotency_keys_max > 0)
        labels: {severity: warning}
        annotations:
          summary: "The limit of idempotency keys is reached, so writes with a new key are refused. Raise -idempotency-keys-max."

      - alert: FerroliteCertificateEnds
        expr: ferrolite_certificate_remaining_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.port }} certificate of {{ $labels.instance }} ends in less than two weeks."
