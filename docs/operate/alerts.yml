# Alert rules for Prometheus: the alerts of the server (docs/reference/alerts.md) with their default thresholds, and one for
# a server that does not respond. The rate functions need a scrape interval below 1 minute.
groups:
  - name: blockdb
    rules:
      - alert: BlockDBDown
        expr: up{job="blockdb"} == 0 and on (job) avg by (job) (up{job="blockdb"}) <= 0.5
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} does not respond, and no majority of the servers does" }
      - alert: BlockDBNodeDown
        expr: up{job="blockdb"} == 0
        for: 10m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} has not responded for 10 minutes" }
      - alert: BlockDBNodeFailure
        expr: min by (instance) (blockdb_health_check{check=~"read|write"}) == 0
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} does not read or write; see /health/ready" }
      - alert: BlockDBIntegrityFailure
        expr: blockdb_health_check{check="verification"} == 0
        labels: { severity: critical }
        annotations: { summary: "stored data of {{ $labels.instance }} was damaged or changed; run blockdb verify" }
      - alert: BlockDBRepairedDamage
        expr: blockdb_alert{alert="repaired_damage"} == 1
        labels: { severity: warning }
        annotations: { summary: "damaged files of {{ $labels.instance }} were repaired; check its disk and memory" }
      - alert: BlockDBVerificationDelay
        expr: blockdb_verification_age_seconds > 30 * 86400
        labels: { severity: warning }
        annotations: { summary: "a collection of {{ $labels.instance }} was not verified for {{ $value | humanizeDuration }}" }
      - alert: BlockDBDiskSpace
        expr: blockdb_disk_free_bytes < 1073741824
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left" }
      - alert: BlockDBErrorRate
        expr: blockdb_alert{alert="error_rate"} == 1
        labels: { severity: critical }
        annotations: { summary: "many requests to {{ $labels.instance }} fail; /health/ready has their share" }
      - alert: BlockDBLatency
        expr: blockdb_alert{alert="latency"} == 1
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "many requests to {{ $labels.instance }} are slow; /health/ready has their share" }
      - alert: BlockDBMemoryPressure
        expr: >
          blockdb_memtable_bytes / (blockdb_memory_bytes_max / 4) > 0.9
          or blockdb_pending_bytes / (blockdb_memory_bytes_max / 8) > 0.9
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "writers to {{ $labels.instance }} will soon have to wait" }
      - alert: BlockDBCompactionDelay
        expr: blockdb_level0_tables_max > 16
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "{{ $value }} tables wait for compaction on {{ $labels.instance }}" }
      - alert: BlockDBNetwork
        expr: sum by (instance) (increase(blockdb_connections_lost_total[1m])) > 100
        labels: { severity: warning }
        annotations: { summary: "{{ $value }} connections to {{ $labels.instance }} were lost in a minute" }
      - alert: BlockDBClock
        expr: abs(blockdb_times_ahead_ms) > 60000 or blockdb_clock_doubt_ms > 2592000000
        labels: { severity: warning }
        annotations: { summary: "commit times or expiry of {{ $labels.instance }} are {{ $value }} ms away from its clock" }
      - alert: BlockDBInsecure
        expr: blockdb_alert{alert="insecure"} == 1
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} was started with --insecure and accepts everybody" }
      - alert: BlockDBCertificate
        expr: blockdb_alert{alert="certificate"} == 1
        labels: { severity: warning }
        annotations: { summary: "a certificate of {{ $labels.instance }} expires soon, or its new one cannot be used" }
      - alert: BlockDBWitness
        expr: blockdb_alert{alert="witness"} == 1
        labels: { severity: warning }
        annotations: { summary: "a witness refuses checkpoints of {{ $labels.instance }}, or does not respond; /health/ready names it" }
      - alert: BlockDBOtherHistory
        expr: blockdb_alert{alert="other_history"} == 1
        labels: { severity: critical }
        annotations: { summary: "a witness has signed another history than that of {{ $labels.instance }}; /health/ready says what to do" }
      - alert: BlockDBPublish
        expr: blockdb_alert{alert="publish"} == 1
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} cannot copy its checkpoints to publish.place; /health/ready names the cause" }
      - alert: BlockDBProtection
        expr: max by (job) (blockdb_alert{alert="protection"}) == 1
        labels: { severity: critical }
        annotations: { summary: "a protection that the database requires does not work; /health/ready names it" }
      - alert: BlockDBSettings
        expr: blockdb_alert{alert="settings"} == 1
        labels: { severity: warning }
        annotations: { summary: "the configuration file of {{ $labels.instance }} is invalid, so its next start would fail" }
      - alert: BlockDBBackup
        expr: max by (job) (blockdb_alert{alert="backup"}) == 1
        labels: { severity: warning }
        annotations: { summary: "the backup lags or is late; /health/ready says why" }
      - alert: BlockDBArchive
        expr: blockdb_alert{alert="archive"} == 1
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} cannot use its archive; /health/ready says why" }
      - alert: BlockDBSource
        expr: blockdb_alert{alert="source"} == 1
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} does not keep up with PostgreSQL; /health/sources says why" }
      - alert: BlockDBForward
        expr: blockdb_alert{alert="forward"} == 1
        labels: { severity: warning }
        annotations: { summary: "events are late or were not forwarded; /health/ready of {{ $labels.instance }} says why" }
      - alert: BlockDBNoLeader
        expr: blockdb_alert{alert="no_leader"} == 1
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} has no contact with a leader, so it cannot write" }
      - alert: BlockDBNodeLost
        expr: blockdb_alert{alert="node_lost"} == 1
        labels: { severity: critical }
        annotations: { summary: "a node does not respond to the leader {{ $labels.instance }}; see blockdb cluster status" }
      - alert: BlockDBTenant
        expr: max by (job) (blockdb_alert{alert="tenant"}) == 1
        labels: { severity: warning }
        annotations: { summary: "a tenant is nearly full, or has tokens of a removed tenant; run blockdb tenant list" }
      - alert: BlockDBTenantRefusedWrites
        expr: increase(blockdb_tenant_refused_writes_total[10m]) > 0
        labels: { severity: warning }
        annotations: { summary: "writes to the tenant {{ $labels.tenant }} are refused, because they exceed its limits" }
      - alert: BlockDBSkippedRecords
        expr: increase(blockdb_skipped_records_total[1h]) > 0
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} has refused some lines of a shipper or an import; its log names the collection" }
      - alert: BlockDBCluster
        expr: max by (job) (blockdb_cluster_problems) > 0
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "the cluster has {{ $value }} problems; run blockdb cluster status" }
      - alert: BlockDBElections
        expr: max by (job) (blockdb_alert{alert="elections"}) == 1
        labels: { severity: warning }
        annotations: { summary: "the cluster often elects a leader; the log of a node says how often" }
      - alert: BlockDBUnusual
        expr: max by (job) (blockdb_alert{alert="unusual"}) == 1
        labels: { severity: warning }
        annotations: { summary: "a collection or a token is far more or far less active than usual; /health/ready names it" }
