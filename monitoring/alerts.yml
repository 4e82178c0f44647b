# Prometheus alerting rules for DSI (docs/observe/monitoring.md). They expect one cluster; add its label to each `by` for several.
groups:
  - name: dsi-alarms
    rules:
      - alert: DsiAlarmCritical
        expr: max by (kind) (dsi_ssd_alarms_open{severity="critical"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Critical {{ $labels.kind }} alarms are open. See `dsictl alarms`."
      - alert: DsiAlarm
        expr: sum by (kind) (dsi_ssd_alarms_open{severity=~"high|medium"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} alarms are open. See `dsictl alarms`."
      - alert: DsiDetectionSkipsRecords
        expr: increase(dsi_ssd_detection_skipped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The detectors on {{ $labels.instance }} cannot keep up, and may miss attacks."

  - name: dsi-servers
    rules:
      # Older servers have only the second metric.
      - alert: DsiNoLeader
        expr: absent(dsi_ssd_leader == 1 or dsi_ssd_detection_running == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No scraped server is the leader. Nodes keep their policy, but no alarm is raised."
      - alert: DsiServerWithoutLeader
        expr: dsi_ssd_has_leader == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows of no leader. Check its connections to the other servers."
      - alert: DsiQuorumAtRisk
        expr: dsi_ssd_voters_reachable < dsi_ssd_voters and dsi_ssd_voters_reachable <= dsi_ssd_quorum
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The loss of one more voter would leave the cluster without a leader. See `dsictl doctor`."
      - alert: DsiVoterOffline
        expr: dsi_ssd_voters_reachable < dsi_ssd_voters and dsi_ssd_voters_reachable > dsi_ssd_quorum
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A voting server or arbiter is offline. See `dsictl doctor`."
      - alert: DsiStoreLarge
        expr: dsi_ssd_store_bytes > 2 * 1024 ^ 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The store of {{ $labels.instance }} exceeds 2 GiB, which slows starts and backups. Check its disk."
      - alert: DsiRootExpiresSoon
        expr: min(dsi_ssd_root_expiry_timestamp_seconds) - time() < 180 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A root CA expires within 180 days. Change the root; see `dsictl ca ls`."
      - alert: DsiRootExpires
        expr: min(dsi_ssd_root_expiry_timestamp_seconds) - time() < 30 * 86400
        labels: {severity: critical}
        annotations:
          summary: "A root CA expires within 30 days, and every connection under it will fail. Change the root now."
      - alert: DsiServerCertificateExpires
        expr: dsi_ssd_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The certificate or issuing CA of {{ $labels.instance }} expires within 21 days. See its log."
      - alert: DsiPoolTokenExpires
        expr: min by (pool) (dsi_ssd_pool_token_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A token of the pool {{ $labels.pool }} expires within 14 days, or has expired. See `dsictl doctor`."
      - alert: DsiAdministratorCertificateExpires
        expr: max by (administrator) (dsi_ssd_administrator_expiry_timestamp_seconds) - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.administrator }} expires within 30 days, or has expired. See `dsictl doctor`."
      - alert: DsiServerDiskLow
        expr: dsi_ssd_disk_free_bytes < 256 * 1024 ^ 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has less than 256 MiB left on the disk of its store."
      - alert: DsiAuditWriteFails
        expr: increase(dsi_ssd_audit_write_failures_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log. Check its disk."
      - alert: DsiAuditEventsLost
        expr: increase(dsi_ssd_audit_events_dropped_by_managers_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Managers have dropped audit events. The nodes' kernel logs may still have them."
      - alert: DsiFlowsLost
        expr: increase(dsi_ssd_flows_lost_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Nodes could not record some flows. `dsictl flows` names the nodes."
      - alert: DsiHistoryFails
        expr: increase(dsi_ssd_history_failures_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot store flows and alarms. Check its log and disk."
      - alert: DsiExportFails
        expr: sum by (exporter) (increase(dsi_ssd_export_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The exporter {{ $labels.exporter }} keeps failing. The leader's log says why."
      - alert: DsiExportLosesRecords
        expr: sum by (exporter) (increase(dsi_ssd_export_lost_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Records expired or were rejected before the exporter {{ $labels.exporter }} delivered them."
      - alert: DsiCertificatesOverdue
        expr: max(dsi_ssd_certificates_overdue + dsi_ssd_certificates_ended) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node certificates are overdue for renewal or have expired. See `dsictl node list`."
      - alert: DsiPathsFailed
        expr: max(dsi_ssd_paths{state="failed"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Some nodes cannot exchange labelled packets. See `dsictl net check`."

  - name: dsi-nodes
    rules:
      - alert: DsiModuleMissing
        expr: dsi_smd_module_present == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no kernel module, and enforces no policy."
      - alert: DsiManagerDisconnected
        expr: dsi_smd_server_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches no server. See `journalctl -u smd` there."
      - alert: DsiKeyLeaseExpires
        expr: (dsi_smd_key_lease_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no server, and rejects all other nodes within 14 days, or does already."
      - alert: DsiNodeCertificateExpires
        expr: (dsi_smd_certificate_ends > 0) - time() < 14 * 86400 and dsi_smd_server_connected == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no server to renew its certificate, which expires within 14 days, or has."
      - alert: DsiPolicyLags
        expr: dsi_smd_policy_version < on () group_left () max(dsi_ssd_policy_version)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not enforce the newest policy. See `dsictl status`."
      - alert: DsiUnconfinedProcesses
        expr: dsi_smd_unconfined_processes + dsi_smd_process_scan_failed > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has processes outside their zones, or cannot check. See `dsictl status`."
      - alert: DsiStateNotStored
        expr: dsi_smd_not_stored > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot store its state, and would restart with older state. Check its disk."
