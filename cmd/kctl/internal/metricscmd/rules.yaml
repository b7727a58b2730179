# Prometheus rules for Karst. They expect one scrape job per cluster, with every broker as a target.
groups:
  - name: karst-recording
    rules:
      - record: job_topic:karst_topic_bytes_in:rate5m
        expr: sum by (job, topic) (rate(karst_topic_bytes_in_total[5m]))
      - record: job_topic:karst_topic_bytes_out:rate5m
        expr: sum by (job, topic) (rate(karst_topic_bytes_out_total[5m]))
      - record: job_topic:karst_topic_records_in:rate5m
        expr: sum by (job, topic) (rate(karst_topic_records_in_total[5m]))
      - record: job_group:karst_group_lag:sum
        expr: sum by (job, group) (karst_group_lag)
      - record: job_api:karst_request_seconds:p99
        expr: histogram_quantile(0.99, sum by (job, api, le) (rate(karst_request_seconds_bucket[5m])))
  - name: karst-alerts
    rules:
      # Whatever kctl doctor finds, with the finding's own severity. The controller reports it.
      - alert: KarstFinding
        expr: max by (job, id, severity) (karst_findings{severity!="info"}) > 0
        for: 5m
        annotations: {summary: "Health check {{ $labels.id }} has found a problem; run kctl doctor"}
      - alert: KarstFindingsUnknown
        expr: max by (job) (karst_findings_known) == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The controller has no current health check results; run kctl doctor, and check the controller's log"}
      - alert: KarstBrokerDown
        expr: up == 0 and on (job, instance) max_over_time(karst_ready[1d])
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} is not responding to scrapes"}
      - alert: KarstBrokerNotReady
        expr: karst_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is recovering or cannot serve clients; see /readyz for the reason"}
      # The controller reports both. Disks that reject writes have alerts of their own.
      - alert: KarstBrokerImpaired
        expr: max by (job, broker, cause) (karst_cluster_broker_impaired{cause!~"unwritable|metadata-log"}) > 0
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "Broker {{ $labels.broker }} is impaired ({{ $labels.cause }}); run kctl doctor"}
      - alert: KarstLinkImpaired
        expr: max by (job, cause) (karst_cluster_links_impaired) > 0
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "Network links between brokers are impaired ({{ $labels.cause }}); run kctl doctor"}
      - alert: KarstNoController
        expr: sum by (job) (karst_quorum_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "The cluster has no controller; make sure that a majority of the metadata quorum voters are running"}
      - alert: KarstPartitionsLeaderless
        expr: max by (job) (karst_cluster_partitions_leaderless) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $value }} partitions have no leader; run kctl doctor"}
      - alert: KarstPartitionsUnderMinISR
        expr: sum by (job) (karst_partitions_under_min_isr) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $value }} partitions are below min.insync.replicas and reject writes with acks=all"}
      - alert: KarstPartitionsUnderReplicated
        expr: sum by (job) (karst_partitions_under_replicated) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} partitions are under-replicated"}
      - alert: KarstISRFlapping
        expr: changes(karst_replica_isr_changes_total{direction="shrink"}[10m]) > 5
        labels: {severity: warning}
        annotations: {summary: "Followers keep dropping out of the ISR of partitions led by {{ $labels.instance }}"}
      - alert: KarstMetadataLag
        expr: karst_cluster_metadata_lag_entries > 1000
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A broker's copy of the metadata log is {{ $value }} entries behind the controller"}
      - alert: KarstLogDirOffline
        expr: karst_storage_dir_offline == 1
        labels: {severity: critical}
        annotations: {summary: "A log directory on {{ $labels.instance }} is offline"}
      - alert: KarstDiskFull
        expr: karst_storage_disk_full == 1
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} rejects writes because a disk is full"}
      - alert: KarstDiskFillingUp
        expr: predict_linear(karst_storage_disk_free_bytes[6h], 12 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "A disk on {{ $labels.instance }} will be full within 12 hours at the current rate"}
      - alert: KarstWritesFailing
        expr: increase(karst_storage_sync_errors_total[10m]) > 0 or increase(karst_quorum_store_failures_total[10m]) > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} failed to sync a partition or the metadata log to disk"}
      # A burst ends sooner.
      - alert: KarstSyncOverdue
        expr: karst_storage_sync_overdue_seconds > 30
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Disk syncs on {{ $labels.instance }} are overdue by {{ $value | humanizeDuration }}; run kctl doctor"}
      - alert: KarstReplicaDamaged
        expr: karst_storage_damaged_logs > 0 or karst_partitions_differing > 0 or karst_partitions_ahead_of_leader > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has a corrupt or diverged replica; run kctl doctor"}
      - alert: KarstRecordsMayBeLost
        expr: increase(karst_cluster_unclean_elections_total[1h]) > 0 or increase(karst_replica_committed_truncations_total[1h]) > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} reported an unclean leader election, or lost or truncated committed records; check the broker's log"}
      - alert: KarstClientsBlocked
        expr: >-
          karst_background_failing_seconds{part=~"(group|share|transaction)-coordinator|transaction-markers|schema-registry|reads|lost-records|syncs"}
          > 30
        labels: {severity: critical}
        annotations: {summary: "Clients are blocked because the {{ $labels.part }} component is failing on {{ $labels.instance }}; run kctl doctor"}
      - alert: KarstAuditLogFailing
        expr: karst_background_failures{part="audit-log"} > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} cannot write its audit log, so audit events are being lost; run kctl doctor"}
      - alert: KarstMemoryOverLimit
        expr: karst_background_failing_seconds{part="memory"} > 60
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} needs more memory than its limit allows; run kctl doctor"}
      - alert: KarstRegistryFillingUp
        expr: karst_background_failures{part="registry-space"} > 0
        labels: {severity: warning}
        annotations: {summary: "The schema registry has used at least 75% of its memory budget; run kctl doctor"}
      - alert: KarstDroppedEarly
        expr: karst_background_failures{part=~"transactional-ids|producers"} > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is evicting idle {{ $labels.part }} before they expire, because they exceed their memory budget; run kctl doctor"}
      - alert: KarstBackgroundWorkFailing
        expr: karst_background_failing_seconds{part!~"memory|registry-space|transactional-ids|producers"} > 600
        labels: {severity: warning}
        annotations: {summary: "The background task {{ $labels.part }} on {{ $labels.instance }} has been failing for {{ $value | humanizeDuration }}; run kctl doctor"}
      - alert: KarstGroupBehind
        expr: karst_group_time_lag_seconds > 600
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind on topic {{ $labels.topic }}"}
      - alert: KarstTransactionStuck
        expr: karst_partition_stable_offset_lag > 0 and changes((karst_partition_end_offset - karst_partition_stable_offset_lag)[5m:1m]) == 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "An open transaction is blocking read_committed consumers of {{ $labels.topic }}; run kctl doctor"}
      - alert: KarstCertificateExpiring
        expr: karst_tls_renewal_due == 1 or (karst_tls_certificate_expiry_days < 14 unless karst_tls_renewal_due)
        labels: {severity: warning}
        annotations: {summary: "A certificate of {{ $labels.instance }} or its CA expires soon; run kctl doctor"}
      - alert: KarstLoginsFailing
        expr: sum by (job) (rate(karst_logins_total{result="failed"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "More than one authentication attempt per second is failing; see the audit log"}
      # The controller reports mirrors. "without (instance)" keeps an alert alive when it moves.
      - alert: KarstMirrorFailed
        expr: max without (instance) (karst_mirror_failed_partitions) > 0
        labels: {severity: critical}
        annotations: {summary: "Mirror {{ $labels.mirror }} has stopped replicating {{ $labels.topic }}; run kctl doctor"}
      - alert: KarstMirrorTopicUncopied
        expr: max without (instance) (karst_mirror_uncopied_topics) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Mirror {{ $labels.mirror }} cannot copy some topics that match its filters; run kctl doctor"}
      - alert: KarstMirrorSourceDown
        expr: max without (instance) (karst_mirror_source_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Mirror {{ $labels.mirror }} cannot read from its source cluster"}
      - alert: KarstMirrorBehind
        expr: max without (instance) (karst_mirror_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind its source cluster on topic {{ $labels.topic }}"}
      - alert: KarstMirrorLagUnknown
        expr: max without (instance) (karst_mirror_lag_unknown_topics) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The lag of mirror {{ $labels.mirror }} is unknown for some topics, because the mirror is paused or its requests get no response; run kctl doctor"}
      - alert: KarstMirrorMissedRecords
        expr: delta((max without (instance) (karst_mirror_missed_records))[1h:1m]) > 0
        labels: {severity: warning}
        annotations: {summary: "The source cluster of mirror {{ $labels.mirror }} deleted records from {{ $labels.topic }} before they were mirrored"}
      - alert: KarstMirrorDeletionPending
        expr: max without (instance) (karst_mirror_pending_settings) > 0
        labels: {severity: warning}
        annotations: {summary: "A topic setting was changed on the source cluster, and mirror {{ $labels.mirror }} will delete records from {{ $labels.topic }} when it applies the change"}
      - alert: KarstMirrorTrimPending
        expr: max without (instance) (karst_mirror_pending_trim_records) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Records were deleted from {{ $labels.topic }} on the source cluster, and mirror {{ $labels.mirror }} will delete them too; run kctl doctor"}
      - alert: KarstMirrorRightsMissing
        expr: max without (instance) (karst_mirror_missing_rights) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Mirror {{ $labels.mirror }} is missing permissions on its source cluster; run kctl doctor"}
      - alert: KarstMirrorLateWrites
        expr: max without (instance) (karst_mirror_late_records) > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.topic }} has records on the source cluster that were not copied before the cutover or failover of mirror {{ $labels.mirror }}"}
      - alert: KarstStoreHalted
        expr: karst_archive_halted > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has stopped writing to the object store, so its disks will fill up; run kctl doctor"}
      - alert: KarstUploadsFailing
        expr: max without (topic) (karst_archive_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Uploads from {{ $labels.instance }} to the object store are failing; run kctl store check"}
      - alert: KarstUploadsBehind
        expr: max without (topic) (karst_archive_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "An upload from {{ $labels.instance }} to the object store is overdue by {{ $value | humanizeDuration }}"}
      - alert: KarstArchiveUnreadable
        expr: rate(karst_archive_read_failures_total[5m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} cannot read records from the object store; see the broker's log for the affected object"}
      - alert: KarstArchiveLost
        expr: max without (instance) (karst_archive_lost_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Records are missing from the object store, and no broker has a copy; run kctl doctor to see the offsets"}
      - alert: KarstArchiveUnchecked
        expr: max without (instance) (karst_archive_check_failing) > 0
        for: 3h
        labels: {severity: warning}
        annotations: {summary: "The controller cannot check the object store for missing objects; run kctl doctor"}
      - alert: KarstBackupDamaged
        expr: max without (instance) (karst_backup_damaged) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A backup has missing objects, and cannot be fully restored; run kctl doctor"}
      # The controller reports backups. The last good one is 0 if there is none.
      - alert: KarstBackupOverdue
        expr: >-
          time() - max without (instance) (karst_backup_last_good_timestamp_seconds)
          > 3 * (max without (instance) (karst_backup_interval_seconds) > 0)
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "No backup has completed in three backup intervals; run kctl backup status"}
      - alert: KarstBackupAgeUnknown
        expr: >-
          max without (instance) (karst_backup_interval_seconds)
          unless max without (instance) (karst_backup_last_good_timestamp_seconds)
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "The controller cannot read the backups in the object store; run kctl store check"}
      - alert: KarstBackupFailing
        expr: max without (instance) (karst_backup_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The last backup failed or is incomplete; run kctl backup status"}
      - alert: KarstSweepFailing
        expr: max without (instance) (karst_backup_sweep_failing) > 0
        for: 3h
        labels: {severity: warning}
        annotations: {summary: "Garbage collection is failing, so unused objects remain in the object store; run kctl doctor"}
      - alert: KarstRestoreFailed
        expr: max without (instance) (karst_restore_failed) > 0
        labels: {severity: critical}
        annotations: {summary: "A restore has failed, and its topics are read-only; run kctl backup status"}
