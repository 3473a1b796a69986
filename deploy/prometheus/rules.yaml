# The broker's built-in alerts as rules for Prometheus: same names, same conditions.
# `make docs` generates this file from the declarations in sprawl/node/alerts.
groups:
  - name: sprawl
    rules:
      - alert: SprawlTargetDown
        expr: >-
          up{job=~".*sprawl.*"} == 0 or absent(up{job=~".*sprawl.*"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot read node {{ $labels.instance }}, so sums and other alerts lack its part"
      - alert: SprawlBrokerLost
        expr: >-
          sum(kafka_controller_kafkacontroller_fencedbrokercount) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} brokers have stopped or cannot reach the controller. Start them."
      - alert: SprawlQuorumAtRisk
        expr: >-
          sprawl_quorum_margin <= 0 and sprawl_quorum_voters > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The metadata quorum cannot survive another voter failure. Start the voters that are offline."
      - alert: SprawlNoController
        expr: >-
          sum(kafka_controller_kafkacontroller_activecontrollercount) < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "There is no active controller, so metadata cannot change. Start voters until a majority is online."
      - alert: SprawlControllerStalled
        expr: >-
          sprawl_quorum_commit_delay_seconds > 10
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "Controller {{ $labels.instance }} no longer commits metadata. Check the voters' disks, then restart the controller."
      - alert: SprawlNotStarted
        expr: >-
          sprawl_starting > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has not finished starting. Its /readyz page shows what it is waiting for."
      - alert: SprawlClockWrong
        expr: >-
          sprawl_clock_in_doubt > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from those of the other brokers. Set it, and enable NTP."
      - alert: SprawlSecretChangeUnfinished
        expr: >-
          sprawl_alerts_firing{alertname="SprawlSecretChangeUnfinished"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlCertificateExpiring
        expr: >-
          sprawl_certificate_expiry_seconds < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }}, or its CA, expires in less than two weeks."
      - alert: SprawlCertificateRefused
        expr: >-
          sprawl_certificate_refused > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Listener {{ $labels.listener }} on {{ $labels.instance }} cannot use its new certificate, and keeps the old one. See `sprawl status`."
      - alert: SprawlConnectionsFull
        expr: >-
          sprawl_connections_waiting > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} clients are waiting for a connection to {{ $labels.instance }}. Raise max.connections or the open file limit, or close connections."
      - alert: SprawlClientThrottled
        expr: >-
          rate(sprawl_quota_throttle_seconds_total[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Client {{ $labels.client_id }} of user {{ $labels.user }} exceeds its {{ $labels.quota }} quota on {{ $labels.instance }}. Raise the quota, or reduce the client's traffic."
      - alert: SprawlProducerRefused
        expr: >-
          sprawl_harmful_clients{harm="refused"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps rejecting a producer or its records. sprawl-admin alert list shows the client."
      - alert: SprawlProducerChurn
        expr: >-
          sprawl_harmful_clients{harm="producers"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.instance }} keeps creating producers. sprawl-admin alert list shows the client."
      - alert: SprawlConnectionChurn
        expr: >-
          sprawl_harmful_clients{harm="connections"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.instance }} keeps reconnecting. sprawl-admin alert list shows the client."
      - alert: SprawlClientCertificateExpiring
        expr: >-
          sprawl_harmful_clients{harm="certificate"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "The certificate of a client of {{ $labels.instance }} expires soon. sprawl-admin alert list shows the client."
      - alert: SprawlDiskFull
        expr: >-
          sprawl_disk_full > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, and writes are rejected. Trim topics, shorten their retention, or enlarge the disk."
      - alert: SprawlDiskNearlyFull
        expr: >-
          sprawl_disk_free_bytes < 0.05 * sprawl_disk_total_bytes
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B are free on the disk of {{ $labels.instance }}. Free up or add disk space before writes are rejected."
      - alert: SprawlDiskFilling
        expr: >-
          sprawl_disk_full_in_seconds < 6 * 3600 or (sprawl_disk_full_in_seconds < 3 * 86400 and predict_linear(sprawl_disk_free_bytes[1h], 3 * 86400) < 0 and sprawl_disk_free_bytes offset 1h)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "At its recent rate, the disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}. Shorten retention, or add disk space."
      - alert: SprawlDiskSlow
        expr: >-
          sprawl_disk_slow > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "The disk of broker {{ $labels.broker }} is far slower than the others. Check it, and replace it if it stays slow."
      - alert: SprawlSyncsSlow
        expr: >-
          sprawl_disk_sync_seconds >= 0.25
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "fsync on the disk of {{ $labels.instance }} is slow, and delays producers. Check the disk and its load."
      - alert: SprawlLagGrowing
        expr: >-
          sprawl_consumergroup_warning{verdict=~"hot-key|hot-partition|slow-member|too-few-consumers|too-slow|throttled|broker-overloaded|catching-up|unknown"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is lagging on {{ $labels.topic }} ({{ $labels.verdict }}). sprawl-admin group describe shows the next step."
      - alert: SprawlConsumerStuck
        expr: >-
          sprawl_consumergroup_warning{verdict=~"open-transaction|slow-poll|crash-loop|stalled-partition|stopped|paused|retrying|denied|fenced|session-expired|commits-refused"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is stuck on {{ $labels.topic }} ({{ $labels.verdict }}). sprawl-admin group describe shows the next step."
      - alert: SprawlUnreadRecordsExpiring
        expr: >-
          sprawl_consumergroup_warning{verdict=~"about-to-lose"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} will soon lose records of {{ $labels.topic }} ({{ $labels.verdict }}). sprawl-admin group describe shows the next step."
      - alert: SprawlUnreadRecordsLost
        expr: >-
          sprawl_consumergroup_warning{verdict=~"lost|skipped|records-dropped"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} has lost records of {{ $labels.topic }} ({{ $labels.verdict }}). sprawl-admin group describe shows the next step."
      - alert: SprawlNodeOverloaded
        expr: >-
          (sprawl_node_full_ratio >= 1 or (sprawl_loop_busy_ratio >= 0.9 unless sprawl_node_full_ratio)) and on (instance) changes(sprawl_starting[1m]) == 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded, so latency is high. `sprawl-admin hotspots` lists the causes and fixes."
      - alert: SprawlLoopLate
        expr: >-
          histogram_quantile(0.99, rate(sprawl_loop_lag_seconds_bucket[1m])) > 0.25
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of {{ $labels.instance }} is running late, which delays clients. Add brokers, or elect the preferred leaders."
      - alert: SprawlRequestStalled
        expr: >-
          sprawl_alerts_firing{alertname="SprawlRequestStalled"} > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlNetworkCut
        expr: >-
          sprawl_broker_cut_off > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "Broker {{ $labels.broker }} cannot exchange data with other brokers. Check firewalls, routes and the MTU."
      - alert: SprawlNetworkImpaired
        expr: >-
          sprawl_network_link_impaired > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "The network link from broker {{ $labels.source }} to broker {{ $labels.target }} is {{ $labels.state }}. See sprawl-admin broker network."
      - alert: SprawlDnsSlow
        expr: >-
          sprawl_dns_slow_lookup_seconds >= 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "DNS lookups on {{ $labels.instance }} are slow or fail. Check the name servers in its /etc/resolv.conf."
      - alert: SprawlPartitionsLeaderless
        expr: >-
          sum(kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions are offline, so clients cannot produce to or consume from them. Start the brokers that are offline, and run sprawl-admin cluster doctor."
      - alert: SprawlPartitionsUnderMinIsr
        expr: >-
          kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} have too few in-sync replicas, so acks=all fails. Start the missing brokers."
      - alert: SprawlPartitionsUnderReplicated
        expr: >-
          kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} are under-replicated. Check the brokers of the missing replicas."
      - alert: SprawlReplicasOffline
        expr: >-
          kafka_server_replicamanager_offlinereplicacount > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} cannot be opened or are damaged. See the broker's log."
      - alert: SprawlLogMaintenanceFailing
        expr: >-
          sprawl_alerts_firing{alertname="SprawlLogMaintenanceFailing"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlRecordsMissing
        expr: >-
          sprawl_alerts_firing{alertname="SprawlRecordsMissing"} > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlTooFewReplicas
        expr: >-
          sum(sprawl_topics_with_too_few_replicas) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} topics have fewer replicas than their min.insync.replicas. Lower that setting, or add replicas."
      - alert: SprawlTransactionLate
        expr: >-
          kafka_server_replicamanager_partitionswithlatetransactionscount > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} have a hanging transaction, which blocks read_committed consumers. Run sprawl-admin txn hanging."
      - alert: SprawlNewDeadLetters
        expr: >-
          sprawl_alerts_firing{alertname="SprawlNewDeadLetters"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlLocksExpiring
        expr: >-
          sprawl_alerts_firing{alertname="SprawlLocksExpiring"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlDeadLettersBlocked
        expr: >-
          sprawl_share_dead_letters_blocked > 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records of share group {{ $labels.consumergroup }} wait for its dead-letter queue to accept them."
      - alert: SprawlShareGroupStuck
        expr: >-
          sprawl_sharegroup_waiting_records{reason="key"} >= 9000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.consumergroup }} has {{ $value }} records of {{ $labels.topic }}-{{ $labels.partition }} that are blocked by earlier records with the same key. Run sprawl-admin share deliveries {{ $labels.consumergroup }} --waiting."
      - alert: SprawlShareGroupStateLost
        expr: >-
          sprawl_alerts_firing{alertname="SprawlShareGroupStateLost"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlTierLagging
        expr: >-
          sum by (instance) (kafka_server_brokertopicmetrics_remotecopylagbytes) > 0 and sum by (instance) (delta(kafka_server_brokertopicmetrics_remotecopylagbytes[15m])) >= 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} bytes on {{ $labels.instance }} are waiting for upload to the cloud tier. Check the broker's log."
      - alert: SprawlSecondRegionLagging
        expr: >-
          sprawl_tier_replica_lag_bytes > 0 and delta(sprawl_tier_replica_lag_bytes[15m]) >= 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} bytes on {{ $labels.instance }} are waiting for replication to the second region. Check the broker's log."
      - alert: SprawlBackupOld
        expr: >-
          sprawl_backup_age_seconds > 1800 or sprawl_backup_age_seconds < 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A restore from the bucket would lose the last {{ $value }} s of records on {{ $labels.instance }} (-1 means unknown). Check the broker's log."
      - alert: SprawlBackupAtRisk
        expr: >-
          sprawl_alerts_firing{alertname="SprawlBackupAtRisk"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlBucketMissing
        expr: >-
          sprawl_alerts_firing{alertname="SprawlBucketMissing"} > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlDefaultsUnconfirmed
        expr: >-
          sprawl_alerts_firing{alertname="SprawlDefaultsUnconfirmed"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlBrokersDiffer
        expr: >-
          sprawl_alerts_firing{alertname="SprawlBrokersDiffer"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlTierMissing
        expr: >-
          sprawl_alerts_firing{alertname="SprawlTierMissing"} > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlStoreNotTakingRecords
        expr: >-
          sprawl_journal_waiting_seconds > 10
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "Producers of diskless topics on {{ $labels.instance }} have been waiting for the object store for {{ $value }} s. Check the broker's log."
      - alert: SprawlFormerObjectsKept
        expr: >-
          sprawl_alerts_firing{alertname="SprawlFormerObjectsKept"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlPartitionHot
        expr: >-
          max by (topic, partition) (sprawl_partition_foreseen_core_ratio) > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Partition {{ $labels.partition }} of {{ $labels.topic }} needs most of its leader's core. Spread its records."
      - alert: SprawlSizeAdvised
        expr: >-
          max(sprawl_recommended_nodes) > max(kafka_controller_kafkacontroller_activebrokercount) + max(kafka_controller_kafkacontroller_fencedbrokercount)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The cluster needs {{ $value }} brokers. The scale-advice event shows the reason."
      - alert: SprawlTrafficDropped
        expr: >-
          sprawl_topic_traffic_dropped{level="warning"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "Topic {{ $labels.topic }} receives far fewer records than usual. Check its producers."
      - alert: SprawlTableLate
        expr: >-
          sprawl_table_lag_seconds > 10 * sprawl_table_target_seconds
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Records of {{ $labels.topic }} have waited {{ $value }} s to be written to its table. See the log of {{ $labels.instance }}."
      - alert: SprawlTableStopped
        expr: >-
          sprawl_alerts_firing{alertname="SprawlTableStopped"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlTableRowsDoubtful
        expr: >-
          sprawl_table_doubtful_rows > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} rows in the table of {{ $labels.topic }} may be outdated. See `sprawl-admin topic describe {{ $labels.topic }}`."
      - alert: SprawlFormerTableKept
        expr: >-
          sprawl_alerts_firing{alertname="SprawlFormerTableKept"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlDeliveryLate
        expr: >-
          sprawl_delayed_late_seconds >= 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Records of delay topic {{ $labels.topic }} are {{ $value }} s late. Run sprawl-admin topic due {{ $labels.topic }}."
      - alert: SprawlLinkLagging
        expr: >-
          sprawl_link_lag_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Link {{ $labels.link }} is {{ $value }} s behind on {{ $labels.instance }}, in mirroring or write-back. See sprawl-admin link describe."
      - alert: SprawlLinkStopped
        expr: >-
          sprawl_link_stopped > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} has stopped mirroring its source, or is stale. See sprawl-admin link describe."
      - alert: SprawlLinkLeftBehind
        expr: >-
          sprawl_link_left_behind > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "New records of {{ $labels.topic }}-{{ $labels.partition }} no longer reach the former source. See sprawl-admin link describe."
      - alert: SprawlLinkDiffers
        expr: >-
          sprawl_link_findings > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "Link {{ $labels.link }} is not copying all of its source's data. See sprawl-admin link verify."
      - alert: SprawlConnectorFailed
        expr: >-
          sprawl_alerts_firing{alertname="SprawlConnectorFailed"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
      - alert: SprawlConnectUnreachable
        expr: >-
          sprawl_alerts_firing{alertname="SprawlConnectUnreachable"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "See sprawl-admin alert list."
