# Prometheus alert rules for Quorra. Load them in addition to etcd's rules, which cover quorum, leader
# changes, WAL fsync latency and the quota. Each rule matches only Quorra members, and assumes that one
# job scrapes one cluster.
groups:
  - name: quorra
    rules:
      - alert: QuorraMemoryNearLimit
        expr: process_resident_memory_bytes / quorra_memory_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."
          description: >-
            At the limit, the cluster rejects writes that add data. Delete keys and compact, or raise
            --memory-limit.

      - alert: QuorraMemoryAtLimit
        expr: process_resident_memory_bytes / quorra_memory_limit_bytes > 0.95
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."
          description: >-
            The cluster rejects writes that add data, or is about to. Run "quorractl doctor". Delete keys
            and compact, or raise --memory-limit.

      - alert: QuorraAlarmActive
        expr: >-
          max by (job, server_id, alarm_type) (etcd_debugging_server_alarms and on (job, instance) quorra_build_info)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.server_id }} has the alarm {{ $labels.alarm_type }}."
          description: The cluster rejects writes. Run "quorractl doctor" for the cause and the fix.

      # A stall takes more than 5 ms, so 20 per second block the event loop for over a tenth of the time.
      - alert: QuorraEventLoopStalls
        expr: sum without (step) (rate(quorra_steps_slow_total[5m])) > 20
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of {{ $labels.instance }} stalls {{ $value | humanize }} times per second."
          description: Every stall delays all requests. Check for CPU throttling, swapping and very large requests.

      # The metric is the maximum since the start, so this fires for ten minutes after each new maximum.
      - alert: QuorraLongEventLoopStall
        expr: quorra_step_longest_seconds > 0.5 and changes(quorra_step_longest_seconds[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The event loop of {{ $labels.instance }} stalled for {{ $value | humanizeDuration }}."
          description: >-
            A stall as long as --election-timeout causes a leader election. Check for CPU throttling, swapping
            and pauses of the virtual machine.

      # The label format_level is the highest level that the binary supports.
      - alert: QuorraFormatLevelLagging
        expr: >-
          quorra_build_info
          unless on (job, instance, format_level) count_values by (job, instance) ("format_level", quorra_format_level)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} supports format level {{ $labels.format_level }}, but the cluster uses a lower one."
          description: >-
            Requests that need the higher level are rejected. Finish the rolling upgrade, and start or remove
            members that are down.

      - alert: QuorraMixedVersions
        expr: count by (job) (count by (job, version, commit) (quorra_build_info)) > 1
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "The members of {{ $labels.job }} run {{ $value }} different versions."
          description: Finish the rolling upgrade.

      - alert: QuorraHistoryYielded
        expr: quorra_history_yielded > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has met another history of its cluster, and serves no clients."
          description: Do not delete its data. Run quorractl doctor, which prints how to rejoin or to overrule.

      - alert: QuorraSelfRepair
        expr: quorra_repairing + quorra_damaged_files > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is repairing itself, or has set a state aside."
          description: Run "quorractl doctor" for the cause. Export the state before you delete it.

      - alert: QuorraBackupFailing
        expr: max by (job) (quorra_backup_failing) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.job }} is failing."
          description: Newer writes cannot be restored. Run "quorractl doctor" for the error.

      - alert: QuorraBackupLagging
        expr: time() - max by (job) (quorra_backup_complete_timestamp_seconds and quorra_backup_active == 1) > 900
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.job }} lacks the writes of the last 15 minutes."
          description: Run "quorractl doctor". Check the speed of the backup target.

      - alert: QuorraBackupMemberUnable
        expr: quorra_backup_can_take_over == 0 and quorra_backup_expected == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot take backups while it is the leader."
          description: Run "quorractl doctor". Give every member the same backup flags, key and credentials.

      - alert: QuorraBackupDamaged
        expr: max by (job) (quorra_backup_damaged) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Parts of the backup of {{ $labels.job }} are damaged, missing or unreadable."
          description: Run "quorractl doctor" and "quorractl backup verify".

      - alert: QuorraImportSwitchStuck
        expr: max by (job) (quorra_import_switching) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The import of {{ $labels.job }} may have fenced etcd, and has not switched."
          description: Neither cluster may be accepting writes. Run "quorractl import status".

      - alert: QuorraImportFenceUnverified
        expr: max by (job) (quorra_import_fence_unverified) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} cannot check the fence of the etcd that it has imported."
          description: Run "quorractl import status". If etcd is stopped for good, end the watch.

      - alert: QuorraImportWritesSlipped
        expr: max by (job) (quorra_import_slipped_revisions) > 0
        labels: {severity: critical}
        annotations:
          summary: "etcd has accepted writes since {{ $labels.job }} imported it."
          description: Run "quorractl import status", which lists the keys.

      - alert: QuorraAuditRecordsDropped
        expr: increase(quorra_audit_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops audit records."
          description: Free space for its --audit-log, or check the program that reads it.

      - alert: QuorraCertificateExpiring
        expr: (quorra_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days, or has expired."
          description: Run "quorractl doctor", which names the file, and renew it.

      - alert: QuorraMemberRestarting
        expr: changes(process_start_time_seconds[30m]) > 3 and on (job, instance) quorra_build_info
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes."
          description: Read the last line of its log before each restart, and check for out-of-memory kills.

      - alert: QuorraFileDescriptorsNearLimit
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) quorra_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open file limit."
          description: Near the limit, new client connections are refused. Raise the limit, or close idle clients.
