# Rules for Prometheus. They expect one `job` for each cluster, and that its name begins with "quoit".
groups:
  - name: quoit
    rules:
      # The other alerts that wake somebody need a node that reports its metrics.
      - alert: QuoitClusterDown
        expr: max by (job) (up{job=~"quoit.*"}) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "No node of {{ $labels.job }} answers Prometheus."
      - alert: QuoitShardHasNoLeader
        expr: max by (job, shard) (quoit_shard_has_leader) == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "Shard {{ $labels.shard }} accepts no writes, because too many of its nodes are away."
      - alert: QuoitDataDamaged
        expr: quoit_shard_is_damaged == 1
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "A replica on {{ $labels.instance }} is damaged, and its peers have not repaired it."
      - alert: QuoitNodeDead
        expr: max by (job) (quoit_cluster_nodes{state="dead"}) > 0
        labels: {severity: page}
        annotations:
          summary: "The cluster has declared a node dead. Start it again, or replace it."
      # QuoitNodeDead misses a node that is being decommissioned, or was removed, as by auto_join.
      - alert: QuoitReplicasMissing
        expr: max by (job) (quoit_shard_missing_replicas) > 0
        for: 15m
        labels: {severity: page}
        annotations:
          summary: "Replicas of a dead or removed node have not been replaced. Check `quoit status`."
      # QuoitReplicasMissing misses a replica that was removed without a replacement, or was never added.
      - alert: QuoitTooFewReplicas
        expr: max by (job) (quoit_shard_voter_shortfall) > 0
        for: 15m
        labels: {severity: page}
        annotations:
          summary: "A shard has fewer replicas than it should and could have. Check `quoit status`."
      - alert: QuoitUnknownOutcomes
        expr: rate(quoit_unknown_outcomes_total[5m]) > 0
        labels: {severity: page}
        annotations:
          summary: "Clients of {{ $labels.instance }} did not learn whether their writes were applied."
      - alert: QuoitDiskAlmostFull
        expr: quoit_disk_free_bytes / quoit_disk_size_bytes < 0.05 or quoit_disk_is_full == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "The disk of {{ $labels.instance }} is almost full, so writes may be refused."
      - alert: QuoitNodeIsolated
        expr: quoit_isolated == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a majority of the nodes."
      # QuoitNodeIsolated misses a node that hears the others, but cannot connect to them.
      - alert: QuoitNodeCannotReachLeader
        expr: >-
          count by (job, instance) (
          quoit_shard_has_leader == 0 and on (job, shard) quoit_shard_has_leader == 1
          ) unless on (job, instance) quoit_isolated == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a leader that runs. Check its connections and name lookups."
      - alert: QuoitNodeDown
        expr: up{job=~"quoit.*"} == 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus."
      - alert: QuoitDiskFilling
        expr: quoit_disk_free_bytes / quoit_disk_size_bytes < 0.15
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "Less than 15 % of the disk of {{ $labels.instance }} are free."
      - alert: QuoitDiskSlow
        expr: histogram_quantile(0.99, rate(quoit_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.instance }} syncs slowly, and writes wait for it."
      - alert: QuoitNodeSlow
        expr: quoit_event_loop_lag_seconds > 0.1 or quoit_local_health > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} gets too little processor time."
      - alert: QuoitBusy
        expr: rate(quoit_admission_rejected_total[5m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Clients send more than {{ $labels.instance }} can take."
      - alert: QuoitLeadersChange
        expr: >-
          sum by (job) (increase(quoit_shard_leader_changes_total[10m]))
          > count by (job) (max by (job, shard) (quoit_shard_has_leader))
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "Shards keep electing leaders. The network or the disks are unreliable."
      - alert: QuoitCertificateExpires
        expr: quoit_certificate_expires_seconds < 30 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 30 days."
      - alert: QuoitJobStuck
        expr: max by (job) (quoit_cluster_jobs_running) > 0
        for: 6h
        labels: {severity: ticket}
        annotations:
          summary: "Replicas have been moving for hours. `quoit job show` says why."
