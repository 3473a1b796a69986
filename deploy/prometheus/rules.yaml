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
          summary: "{{ $value }} brokers have stopped or cannot reach the controller: start them"
      - alert: SprawlQuorumAtRisk
        expr: >-
          sprawl_quorum_margin <= 0 and sprawl_quorum_voters > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the metadata quorum cannot survive the failure of another voter: start the voters that are down"
      - alert: SprawlNoController
        expr: >-
          sum(kafka_controller_kafkacontroller_activecontrollercount) < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no node is the active controller, so metadata cannot change: start voters until a majority runs"
      - alert: SprawlControllerStalled
        expr: >-
          sprawl_quorum_commit_delay_seconds > 10
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "controller {{ $labels.instance }} has stopped committing metadata changes: check the voters' disks, then restart it"
      - alert: SprawlNotStarted
        expr: >-
          sprawl_starting > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not finish its start: its page /readyz says what it waits for"
      - alert: SprawlNetworkCut
        expr: >-
          sprawl_broker_cut_off > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "Broker {{ $labels.broker }} cannot exchange data with other brokers: check firewalls, routes and the MTU"
      - alert: SprawlClockWrong
        expr: >-
          sprawl_clock_in_doubt > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "the clock of {{ $labels.instance }} differs from those of the other nodes: set it, and let NTP keep it"
      - alert: SprawlSecretChangeUnfinished
        expr: >-
          sprawl_alerts_firing{alertname="SprawlSecretChangeUnfinished"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "see sprawl-admin alert list"
      - alert: SprawlCertificateExpiring
        expr: >-
          sprawl_certificate_expiry_seconds < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the certificate of listener {{ $labels.listener }} on {{ $labels.instance }}, or its CA, expires in less than two weeks"
      - alert: SprawlCertificateRefused
        expr: >-
          sprawl_certificate_refused > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "listener {{ $labels.listener }} on {{ $labels.instance }} keeps its certificate, because it cannot use the new one: see `sprawl status`"
      - alert: SprawlConnectionsFull
        expr: >-
          sprawl_connections_waiting > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} clients wait for a connection to {{ $labels.instance }}: raise max.connections or the limit of open files, or close connections"
      - alert: SprawlClientThrottled
        expr: >-
          rate(sprawl_quota_throttle_seconds_total[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "client {{ $labels.client_id }} of user {{ $labels.user }} is over its quota {{ $labels.quota }} on {{ $labels.instance }}: raise the quota, or let the client use less"
      - alert: SprawlProducerRefused
        expr: >-
          sprawl_harmful_clients{harm="refused"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing a producer or its records: sprawl-admin alert list names the client"
      - alert: SprawlProducerChurn
        expr: >-
          sprawl_harmful_clients{harm="producers"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "a client of {{ $labels.instance }} makes new producers all the time: sprawl-admin alert list names the client"
      - alert: SprawlConnectionChurn
        expr: >-
          sprawl_harmful_clients{harm="connections"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "a client of {{ $labels.instance }} connects anew all the time: sprawl-admin alert list names the client"
      - alert: SprawlClientCertificateExpiring
        expr: >-
          sprawl_harmful_clients{harm="certificate"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "the certificate of a client of {{ $labels.instance }} expires soon: sprawl-admin alert list names the client"
      - alert: SprawlDiskFull
        expr: >-
          sprawl_disk_full > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "the disk of {{ $labels.instance }} is full, and writes are refused: trim topics, shorten their retention, or enlarge the disk"
      - alert: SprawlDiskNearlyFull
        expr: >-
          sprawl_disk_free_bytes < 0.05 * sprawl_disk_total_bytes
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B are free on the disk of {{ $labels.instance }}: free or add disk space before writes are refused"
      - alert: SprawlDiskFilling
        expr: >-
          sprawl_disk_full_in_seconds < 6 * 3600 or (sprawl_disk_full_in_seconds < 3 * 86400 and predict_linear(sprawl_disk_free_bytes[1h], 3 * 86400) < 0 and sprawl_disk_free_bytes offset 1h)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }} at its recent rate: shorten retention, or free or add disk space"
      - alert: SprawlDiskSlow
        expr: >-
          sprawl_disk_slow > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "the disk of broker {{ $labels.broker }} is far slower than the others: check it, and replace it if it stays slow"
      - alert: SprawlSyncsSlow
        expr: >-
          sprawl_disk_sync_seconds >= 0.25
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "syncs on the disk of {{ $labels.instance }} are slow, and producers wait for them: check the disk and its load"
      - alert: SprawlLagGrowing
        expr: >-
          sprawl_consumergroup_warning{verdict=~"hot-key|hot-partition|slow-member|too-few-consumers|too-slow|throttled|broker-overloaded|catching-up|unknown"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "group {{ $labels.consumergroup }} falls behind in {{ $labels.topic }} ({{ $labels.verdict }}): sprawl-admin group describe shows the next step"
      - alert: SprawlConsumerStuck
        expr: >-
          sprawl_consumergroup_warning{verdict=~"open-transaction|slow-poll|crash-loop|stalled-partition|stopped|paused|retrying|denied|fenced|session-expired|commits-refused"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "group {{ $labels.consumergroup }} is stuck in {{ $labels.topic }} ({{ $labels.verdict }}): sprawl-admin group describe shows the next step"
      - alert: SprawlUnreadRecordsExpiring
        expr: >-
          sprawl_consumergroup_warning{verdict=~"about-to-lose"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "group {{ $labels.consumergroup }} will soon lose records of {{ $labels.topic }} ({{ $labels.verdict }}): sprawl-admin group describe shows the next step"
      - alert: SprawlUnreadRecordsLost
        expr: >-
          sprawl_consumergroup_warning{verdict=~"lost|skipped|records-dropped"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "group {{ $labels.consumergroup }} has lost records of {{ $labels.topic }} ({{ $labels.verdict }}): sprawl-admin group describe shows the next step"
      - alert: SprawlNodeOverloaded
        expr: >-
          (sprawl_node_full_ratio >= 1 or (sprawl_loop_busy_ratio >= 0.9 unless sprawl_node_full_ratio)) and on (instance) changes(sprawl_starting[1m]) == 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded, so clients wait: raise linger.ms of the producers with small batches (`sprawl-admin broker load --clients`), or add nodes"
      - alert: SprawlLoopLate
        expr: >-
          histogram_quantile(0.99, rate(sprawl_loop_lag_seconds_bucket[1m])) > 0.25
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the event loop of {{ $labels.instance }} runs late, so clients wait: add nodes, or elect the preferred leaders"
      - alert: SprawlPartitionsLeaderless
        expr: >-
          sum(kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader: clients cannot write or read them; start the brokers that are down"
      - alert: SprawlPartitionsUnderMinIsr
        expr: >-
          kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} have too few in-sync replicas, so acks=all fails: start the missing brokers"
      - alert: SprawlPartitionsUnderReplicated
        expr: >-
          kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} have replicas out of sync: check the brokers of these replicas"
      - alert: SprawlReplicasOffline
        expr: >-
          kafka_server_replicamanager_offlinereplicacount > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas of {{ $labels.instance }} do not open or are damaged: see its log"
      - alert: SprawlTooFewReplicas
        expr: >-
          sum(sprawl_topics_with_too_few_replicas) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} topics have fewer replicas than their min.insync.replicas: lower it, or add replicas"
      - alert: SprawlTransactionLate
        expr: >-
          kafka_server_replicamanager_partitionswithlatetransactionscount > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} have a hanging transaction, and read_committed consumers wait: run sprawl-admin txn hanging"
      - alert: SprawlDeadLettersLost
        expr: >-
          increase(sprawl_share_dead_letters_lost_total[15m]) > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records of share groups on {{ $labels.instance }} were lost without a dead letter"
      - alert: SprawlShareGroupStuck
        expr: >-
          sprawl_sharegroup_waiting_records{reason="key"} >= 9000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "share group {{ $labels.consumergroup }} has {{ $value }} records of {{ $labels.topic }}-{{ $labels.partition }} that wait for their keys: run sprawl-admin share deliveries {{ $labels.consumergroup }} --waiting"
      - alert: SprawlTierLagging
        expr: >-
          sum by (instance) (kafka_server_brokertopicmetrics_remotecopylagbytes) > 0 and sum by (instance) (delta(kafka_server_brokertopicmetrics_remotecopylagbytes[15m])) >= 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} bytes of {{ $labels.instance }} wait for their upload to the cloud tier: see its log"
      - alert: SprawlSecondRegionLagging
        expr: >-
          sprawl_tier_replica_lag_bytes > 0 and delta(sprawl_tier_replica_lag_bytes[15m]) >= 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} bytes of {{ $labels.instance }} wait for their copy to the second region: see its log"
      - alert: SprawlBackupOld
        expr: >-
          sprawl_backup_age_seconds > 1800 or sprawl_backup_age_seconds < 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a restore from the bucket would lose {{ $value }} s of the records of {{ $labels.instance }} (-1: unknown): see its log"
      - alert: SprawlBackupAtRisk
        expr: >-
          sprawl_alerts_firing{alertname="SprawlBackupAtRisk"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "see sprawl-admin alert list"
      - alert: SprawlDefaultsUnconfirmed
        expr: >-
          sprawl_alerts_firing{alertname="SprawlDefaultsUnconfirmed"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "see sprawl-admin alert list"
      - alert: SprawlBrokersDiffer
        expr: >-
          sprawl_alerts_firing{alertname="SprawlBrokersDiffer"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "see sprawl-admin alert list"
      - alert: SprawlTierMissing
        expr: >-
          sprawl_alerts_firing{alertname="SprawlTierMissing"} > 0
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "see sprawl-admin alert list"
      - alert: SprawlStoreNotTakingRecords
        expr: >-
          sprawl_journal_waiting_seconds > 10
        for: 0s
        labels: {severity: critical}
        annotations:
          summary: "producers of diskless topics on {{ $labels.instance }} have waited for the object store for {{ $value }} s: see its log"
      - alert: SprawlFormerObjectsKept
        expr: >-
          sprawl_alerts_firing{alertname="SprawlFormerObjectsKept"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "see sprawl-admin alert list"
      - alert: SprawlPartitionHot
        expr: >-
          max by (topic, partition) (sprawl_partition_foreseen_core_ratio) > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "partition {{ $labels.partition }} of {{ $labels.topic }} needs most of its leader's core: give the topic more partitions"
      - alert: SprawlSizeAdvised
        expr: >-
          max(sprawl_recommended_nodes) > max(kafka_controller_kafkacontroller_activebrokercount)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the cluster needs {{ $value }} nodes: the event scale-advice has the reason"
      - alert: SprawlTrafficDropped
        expr: >-
          sprawl_topic_traffic_dropped{level="warning"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "topic {{ $labels.topic }} gets far fewer records than usual: check its producers"
      - alert: SprawlTableLate
        expr: >-
          sprawl_table_lag_seconds > 10 * sprawl_table_target_seconds
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "records of {{ $labels.topic }} have been waiting for {{ $value }} s to be in its table: see the log of {{ $labels.instance }}"
      - alert: SprawlFormerTableKept
        expr: >-
          sprawl_alerts_firing{alertname="SprawlFormerTableKept"} > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "see sprawl-admin alert list"
      - alert: SprawlDeliveryLate
        expr: >-
          sprawl_delayed_late_seconds >= 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "records of the delay topic {{ $labels.topic }} are {{ $value }} s late: run sprawl-admin topic due {{ $labels.topic }}"
      - alert: SprawlLinkLagging
        expr: >-
          sprawl_link_lag_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "records of the link {{ $labels.link }} have been missing for {{ $value }} s, on {{ $labels.instance }} or on its way back: see sprawl-admin link describe"
      - alert: SprawlLinkStopped
        expr: >-
          sprawl_link_stopped > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} no longer follows its source, or is stale: see sprawl-admin link describe"
      - alert: SprawlLinkLeftBehind
        expr: >-
          sprawl_link_left_behind > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "new records of {{ $labels.topic }}-{{ $labels.partition }} no longer reach the former source: see sprawl-admin link describe"
      - alert: SprawlLinkDiffers
        expr: >-
          sprawl_link_findings > 0
        for: 0s
        labels: {severity: warning}
        annotations:
          summary: "the link {{ $labels.link }} leaves out something of its source: see sprawl-admin link verify"
