# These tests of the alerts for one-time events span hours, so they evaluate the rules less often than alerts_test.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 5m
tests:
  - name: events from before the first scrape fire their alerts for an hour, even if the member restarts
    interval: 5m
    input_series:
      - {series: 'raftdv_disk_rollbacks_total{job="etcd", instance="a", local="a", member="c"}', values: 1x1 0x12}
      - {series: 'raftdv_audit_conflicts_total{job="etcd", instance="a", local="a", verdict="fork"}', values: 1x1 stale}
      - {series: 'raftdv_audit_suspicions_total{job="etcd", instance="a", local="a", member="c", verdict="mismatch"}', values: 1x14}
      - {series: 'raftdv_audit_suspicions_total{job="etcd", instance="a", local="a", member="c", verdict="impostor"}', values: 2x14}
    promql_expr_test:
      - eval_time: 5m
        expr: &firing 'sum without (alertstate, severity) (ALERTS{alertstate="firing"})'
        exp_samples: &events
          - {value: 1, labels: '{alertname="raftdvDiskRolledBack", job="etcd", member="c"}'}
          - {value: 1, labels: '{alertname="raftdvMembersConflict", job="etcd", verdict="fork"}'}
          - {value: 1, labels: '{alertname="raftdvAuditMismatch", job="etcd", member="c"}'}
          - {value: 1, labels: '{alertname="raftdvMemberMisbehaves", job="etcd", member="c", verdict="impostor"}'}
      - {eval_time: 55m, expr: *firing, exp_samples: *events}
      - {eval_time: 70m, expr: *firing}

  - name: an event during a long outage of Prometheus fires the alert
    interval: 5m
    input_series:
      - {series: 'raftdv_disk_rollbacks_total{job="etcd", instance="a", local="a", member="c"}', values: 0 _x17 1x14}
    promql_expr_test:
      - {eval_time: 95m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvDiskRolledBack", job="etcd", member="c"}'}]}
      - {eval_time: 155m, expr: *firing}

  - name: a new process that counts as many events as the previous one fires the alerts again
    interval: 5m
    input_series:
      - {series: 'process_start_time_seconds{job="etcd", instance="a"}', values: 0x14 4490x14}
      - {series: 'raftdv_disk_rollbacks_total{job="etcd", instance="a", local="a", member="c"}', values: 1x29}
      - {series: 'raftdv_audit_conflicts_total{job="etcd", instance="a", local="a", verdict="fork"}', values: 1x29}
      - {series: 'raftdv_audit_suspicions_total{job="etcd", instance="a", local="a", member="c", verdict="mismatch"}', values: 1x29}
      - {series: 'raftdv_audit_suspicions_total{job="etcd", instance="a", local="a", member="c", verdict="impostor"}', values: 1x29}
    promql_expr_test:
      - {eval_time: 70m, expr: *firing}
      - {eval_time: 80m, expr: *firing, exp_samples: *events}
      - {eval_time: 140m, expr: *firing}

  - name: an old event fires no alert again after failed scrapes, an outage of Prometheus or a restart
    interval: 5m
    input_series:
      - {series: 'raftdv_disk_rollbacks_total{job="scrapes", instance="a", local="a", member="c"}', values: 1x14 stale _ 1x25}
      - {series: 'raftdv_disk_rollbacks_total{job="outage", instance="a", local="a", member="c"}', values: 1x14 _x15 1x12}
      - {series: 'process_start_time_seconds{job="restart", instance="a"}', values: 0x14 4490x27}
      - {series: 'raftdv_disk_rollbacks_total{job="restart", instance="a", local="a", member="c"}', values: 1x14 0x27}
      - {series: 'raftdv_audit_conflicts_total{job="restart", instance="a", local="a", verdict="exposed-certificate"}', values: 1x42}
      - {series: 'raftdv_audit_conflicts_total{job="restart", instance="a", local="a", verdict="two-certificates"}', values: 1x42}
      - {series: 'process_start_time_seconds{job="restart", instance="b"}', values: 0x42}
      - {series: 'raftdv_disk_rollbacks_total{job="restart", instance="b", local="b", member="c"}', values: 1x42}
    promql_expr_test:
      - {eval_time: 210m, expr: 'count_over_time(ALERTS[140m])'}
