# Unit tests of alerts.yaml. To run them: promtool test rules packaging/alerts_test.yaml
rule_files: [alerts.yaml]
tests:
  - name: a healthy member, and an etcd in trouble, raise no alert
    interval: 1m
    input_series:
      - {series: 'quorra_build_info{job="q", instance="a", version="1", format_level="2"}', values: 1x70}
      - {series: 'quorra_format_level{job="q", instance="a"}', values: 2x70}
      - {series: 'quorra_memory_limit_bytes{job="q", instance="a"}', values: 100x70}
      - {series: 'process_resident_memory_bytes{job="q", instance="a"}', values: 70x70}
      - {series: 'quorra_steps_slow_total{job="q", instance="a", step="flush"}', values: 0+60x70}
      - {series: 'quorra_step_longest_seconds{job="q", instance="a", step="flush"}', values: 0.1x5 0.9x65}
      - {series: 'process_start_time_seconds{job="e", instance="e"}', values: 0+60x70}
      - {series: 'etcd_debugging_server_alarms{job="e", instance="e", alarm_type="NOSPACE"}', values: 1x70}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 70m, exp_samples: []}

  - name: every alert fires
    interval: 1m
    input_series:
      - {series: 'quorra_build_info{job="q", instance="a", version="2", format_level="3"}', values: 1x70}
      - {series: 'quorra_build_info{job="q", instance="b", version="1", format_level="2"}', values: 1x70}
      - {series: 'quorra_format_level{job="q", instance="a"}', values: 2x70}
      - {series: 'quorra_format_level{job="q", instance="b"}', values: 2x70}
      - {series: 'quorra_memory_limit_bytes{job="q", instance="a"}', values: 100x70}
      - {series: 'process_resident_memory_bytes{job="q", instance="a"}', values: 99x70}
      - {series: 'etcd_debugging_server_alarms{job="q", instance="a", alarm_type="NOSPACE"}', values: 1x70}
      - {series: 'etcd_debugging_server_alarms{job="q", instance="b", alarm_type="NOSPACE"}', values: 1x70}
      - {series: 'quorra_steps_slow_total{job="q", instance="a", step="flush"}', values: 0+900x70}
      - {series: 'quorra_steps_slow_total{job="q", instance="a", step="client"}', values: 0+900x70}
      - {series: 'quorra_step_longest_seconds{job="q", instance="a", step="flush"}', values: 0.1x65 0.9x5}
      - {series: 'process_start_time_seconds{job="q", instance="b"}', values: 0+60x70}
      - {series: 'process_open_fds{job="q", instance="b"}', values: 900x70}
      - {series: 'process_max_fds{job="q", instance="b"}', values: 1024x70}
      - {series: 'quorra_repairing{job="q", instance="b"}', values: 0x70}
      - {series: 'quorra_damaged_files{job="q", instance="b"}', values: 3x70}
      - {series: 'quorra_backup_expected{job="q", instance="b"}', values: 1x70}
      - {series: 'quorra_backup_can_take_over{job="q", instance="b"}', values: 0x70}
      - {series: 'quorra_import_switching{job="q", instance="b"}', values: 1x70}
      - {series: 'quorra_import_fence_unverified{job="q", instance="b"}', values: 1x70}
      - {series: 'quorra_import_slipped_revisions{job="q", instance="b"}', values: 1x70}
      - {series: 'quorra_backup_damaged{job="q", instance="b"}', values: 1x70}
      - {series: 'quorra_audit_dropped_total{job="q", instance="b"}', values: 0+1x70}
      - {series: 'quorra_certificate_expiry_timestamp_seconds{job="q", instance="a"}', values: 0x70}
      - {series: 'quorra_certificate_expiry_timestamp_seconds{job="q", instance="b"}', values: 1200000x70}
      - {series: 'quorra_certificate_expiry_timestamp_seconds{job="q", instance="c"}', values: 1300000x70}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="QuorraMemoryNearLimit", instance="a"}', value: 1}
          - {labels: '{alertname="QuorraMemoryAtLimit", instance="a"}', value: 1}
          - {labels: '{alertname="QuorraAlarmActive"}', value: 1}
          - {labels: '{alertname="QuorraEventLoopStalls", instance="a"}', value: 1}
          - {labels: '{alertname="QuorraLongEventLoopStall", instance="a"}', value: 1}
          - {labels: '{alertname="QuorraFormatLevelLagging", instance="a"}', value: 1}
          - {labels: '{alertname="QuorraMixedVersions"}', value: 1}
          - {labels: '{alertname="QuorraSelfRepair", instance="b"}', value: 1}
          - {labels: '{alertname="QuorraBackupMemberUnable", instance="b"}', value: 1}
          - {labels: '{alertname="QuorraImportSwitchStuck"}', value: 1}
          - {labels: '{alertname="QuorraImportFenceUnverified"}', value: 1}
          - {labels: '{alertname="QuorraImportWritesSlipped"}', value: 1}
          - {labels: '{alertname="QuorraBackupDamaged"}', value: 1}
          - {labels: '{alertname="QuorraCertificateExpiring", instance="b"}', value: 1}
          - {labels: '{alertname="QuorraMemberRestarting", instance="b"}', value: 1}
          - {labels: '{alertname="QuorraFileDescriptorsNearLimit", instance="b"}', value: 1}
          - {labels: '{alertname="QuorraAuditRecordsDropped", instance="b"}', value: 1}
