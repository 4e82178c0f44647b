# Unit tests of alerts.yml, for `promtool test rules`. In each, `good` is healthy and `bad` is not.
rule_files: [alerts.yml]
tests:
  - name: alarms alert until they are acknowledged
    interval: 1m
    input_series:
      - {series: 'dsi_ssd_detection_running{instance="good"}', values: 1x20}
      - {series: 'dsi_ssd_alarms_open{kind="module-lost",severity="critical"}', values: 0 1 1 0x17}
      - {series: 'dsi_ssd_alarms_open{kind="port-scan",severity="high"}', values: 0 1 1 0x17}
      - {series: 'dsi_ssd_alarms_open{kind="port-scan",severity="medium"}', values: 0 7 7 0x17}
      - {series: 'dsi_ssd_alarms_open{kind="address-refused",severity="low"}', values: 1x20}
    alert_rule_test:
      - eval_time: 2m
        alertname: DsiAlarmCritical
        exp_alerts:
          - exp_labels: {kind: module-lost, severity: critical}
            exp_annotations: {summary: "Critical module-lost alarms are open. See `dsictl alarms`."}
      - eval_time: 2m
        alertname: DsiAlarm
        exp_alerts:
          - exp_labels: {kind: port-scan, severity: warning}
            exp_annotations: {summary: "port-scan alarms are open. See `dsictl alarms`."}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 4m, exp_samples: []}

  - name: a change of leader does not alert, and having none does
    interval: 1m
    input_series:
      - {series: 'dsi_ssd_detection_running{instance="a"}', values: 1 0x10}
      - {series: 'dsi_ssd_detection_running{instance="b"}', values: 0 0 1 1 0x7}
    alert_rule_test:
      - {eval_time: 3m, alertname: DsiNoLeader, exp_alerts: []}
      - eval_time: 7m
        alertname: DsiNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "No scraped server is the leader. Nodes keep their policy, but no alarm is raised."}

  - name: the quorum, the store and certificates alert only when they are at risk
    interval: 1m
    input_series:
      - {series: 'dsi_ssd_leader{instance="good"}', values: 1x20}
      - {series: 'dsi_ssd_has_leader{instance="good"}', values: 1x18 0 0}
      - {series: 'dsi_ssd_has_leader{instance="bad"}', values: 0x20}
      - {series: 'dsi_ssd_voters{instance="good"}', values: 1x20}
      - {series: 'dsi_ssd_voters_reachable{instance="good"}', values: 1x20}
      - {series: 'dsi_ssd_quorum{instance="good"}', values: 1x20}
      - {series: 'dsi_ssd_voters{instance="bad"}', values: 3x20}
      - {series: 'dsi_ssd_voters_reachable{instance="bad"}', values: 2x20}
      - {series: 'dsi_ssd_quorum{instance="bad"}', values: 2x20}
      - {series: 'dsi_ssd_voters{instance="five"}', values: 5x20}
      - {series: 'dsi_ssd_voters_reachable{instance="five"}', values: 4x20}
      - {series: 'dsi_ssd_quorum{instance="five"}', values: 3x20}
      - {series: 'dsi_ssd_store_bytes{instance="good"}', values: 2000000000x20}
      - {series: 'dsi_ssd_store_bytes{instance="bad"}', values: 2200000000x20}
      - {series: 'dsi_ssd_certificate_expiry_timestamp_seconds{instance="good"}', values: 2592000x20}
      - {series: 'dsi_ssd_certificate_expiry_timestamp_seconds{instance="bad"}', values: 86400x20}
      # The clock starts at 0. The root expires after 365 days, then 100, then 10.
      - {series: 'dsi_ssd_root_expiry_timestamp_seconds{instance="good"}', values: 31536000 8640000 864000x18}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 0m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="DsiRootExpiresSoon"}', value: 1}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="DsiServerWithoutLeader",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiQuorumAtRisk",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiVoterOffline",instance="five"}', value: 1}
          - {labels: '{alertname="DsiStoreLarge",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiServerCertificateExpires",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiRootExpiresSoon"}', value: 1}
          - {labels: '{alertname="DsiRootExpires"}', value: 1}

  - name: servers and nodes alert only when they are unhealthy
    interval: 1m
    input_series:
      - {series: 'dsi_ssd_detection_running{instance="good"}', values: 1x20}
      - {series: 'dsi_ssd_policy_version{instance="good"}', values: 7x20}
      - {series: 'dsi_ssd_detection_skipped_total{instance="good"}', values: 5x20}
      - {series: 'dsi_ssd_detection_skipped_total{instance="bad"}', values: 0+1x20}
      - {series: 'dsi_ssd_audit_write_failures_total{instance="good"}', values: 5x20}
      - {series: 'dsi_ssd_audit_write_failures_total{instance="bad"}', values: 0+1x20}
      - {series: 'dsi_ssd_audit_events_dropped_by_managers_total{instance="good"}', values: 5x20}
      - {series: 'dsi_ssd_audit_events_dropped_by_managers_total{instance="bad"}', values: 0+1x20}
      - {series: 'dsi_ssd_flows_lost_total{instance="good"}', values: 5x20}
      - {series: 'dsi_ssd_flows_lost_total{instance="bad"}', values: 0+1x20}
      - {series: 'dsi_ssd_history_failures_total{instance="good"}', values: 5x20}
      - {series: 'dsi_ssd_history_failures_total{instance="bad"}', values: 0+1x20}
      - {series: 'dsi_ssd_export_failures_total{instance="good",exporter="file"}', values: 5x20}
      - {series: 'dsi_ssd_export_failures_total{instance="bad",exporter="siem"}', values: 0+1x20}
      - {series: 'dsi_ssd_export_lost_total{instance="good",exporter="file"}', values: 5x20}
      - {series: 'dsi_ssd_export_lost_total{instance="bad",exporter="siem"}', values: 0+1x20}
      - {series: 'dsi_ssd_certificates_overdue{instance="bad"}', values: 0x20}
      - {series: 'dsi_ssd_certificates_ended{instance="bad"}', values: 1x20}
      - {series: 'dsi_ssd_paths{instance="bad",state="failed"}', values: 1x20}
      - {series: 'dsi_smd_module_present{instance="good"}', values: 1x20}
      - {series: 'dsi_smd_module_present{instance="bad"}', values: 0x20}
      - {series: 'dsi_smd_server_connected{instance="good"}', values: 1x18 0 0}
      - {series: 'dsi_smd_server_connected{instance="bad"}', values: 0x20}
      - {series: 'dsi_smd_policy_version{instance="good"}', values: 7x20}
      - {series: 'dsi_smd_policy_version{instance="bad"}', values: 6x20}
      - {series: 'dsi_smd_unconfined_processes{instance="good"}', values: 0x20}
      - {series: 'dsi_smd_unconfined_processes{instance="bad"}', values: 3x20}
      - {series: 'dsi_smd_process_scan_failed{instance="good"}', values: 0x20}
      - {series: 'dsi_smd_process_scan_failed{instance="bad"}', values: 0x20}
      - {series: 'dsi_smd_not_stored{instance="good"}', values: 0x20}
      - {series: 'dsi_smd_not_stored{instance="bad"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, instance, exporter) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="DsiDetectionSkipsRecords",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiAuditWriteFails",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiAuditEventsLost",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiFlowsLost",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiHistoryFails",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiExportFails",exporter="siem"}', value: 1}
          - {labels: '{alertname="DsiExportLosesRecords",exporter="siem"}', value: 1}
          - {labels: '{alertname="DsiCertificatesOverdue"}', value: 1}
          - {labels: '{alertname="DsiPathsFailed"}', value: 1}
          - {labels: '{alertname="DsiModuleMissing",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiManagerDisconnected",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiPolicyLags",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiUnconfinedProcesses",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiStateNotStored",instance="bad"}', value: 1}

  - name: what runs out alerts two weeks before
    interval: 1m
    input_series:
      - {series: 'dsi_ssd_leader{instance="good"}', values: 1x20}
      - {series: 'dsi_ssd_pool_token_expiry_timestamp_seconds{pool="good"}', values: 1300000x20}
      - {series: 'dsi_ssd_pool_token_expiry_timestamp_seconds{pool="bad"}', values: 1200000x20}
      - {series: 'dsi_ssd_administrator_expiry_timestamp_seconds{administrator="good"}', values: 2700000x20}
      - {series: 'dsi_ssd_administrator_expiry_timestamp_seconds{administrator="bad"}', values: 2500000x20}
      - {series: 'dsi_ssd_disk_free_bytes{instance="good"}', values: 300000000x20}
      - {series: 'dsi_ssd_disk_free_bytes{instance="bad"}', values: 0x20}
      - {series: 'dsi_smd_key_lease_expiry_timestamp_seconds{instance="good"}', values: 0x20}
      - {series: 'dsi_smd_key_lease_expiry_timestamp_seconds{instance="bad"}', values: 1200000x20}
      - {series: 'dsi_smd_certificate_ends{instance="good"}', values: 1200000x20}
      - {series: 'dsi_smd_certificate_ends{instance="bad"}', values: 1200000x20}
      - {series: 'dsi_smd_server_connected{instance="good"}', values: 1x20}
      - {series: 'dsi_smd_server_connected{instance="bad"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, administrator, instance, pool) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="DsiPoolTokenExpires",pool="bad"}', value: 1}
          - {labels: '{alertname="DsiAdministratorCertificateExpires",administrator="bad"}', value: 1}
          - {labels: '{alertname="DsiServerDiskLow",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiKeyLeaseExpires",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiNodeCertificateExpires",instance="bad"}', value: 1}
          - {labels: '{alertname="DsiManagerDisconnected",instance="bad"}', value: 1}
