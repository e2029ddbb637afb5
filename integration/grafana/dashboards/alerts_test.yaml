# promtool test rules alerts_test.yaml
#
# Each test lists all alerts that fire at a given time. Cluster "healthy" has similar series that must not trigger an alert.
rule_files: [alerts.yaml]
tests:
  - name: an exposed member causes one alert, however many members report it
    interval: 1m
    input_series:
      - {series: 'raftdv_audit_exposed{job="etcd", instance="a", pod="a", local="a", member="c"}', values: 0x4 1x10 stale}
      - {series: 'raftdv_audit_exposed{job="etcd", instance="b", pod="b", local="b", member="c"}', values: 0x4 1x10 stale}
      - {series: 'raftdv_audit_exposed{job="etcd", instance="c", pod="c", local="c", member="c"}', values: 0x15 stale}
      - {series: 'raftdv_audit_exposed{job="healthy", instance="a", local="a", member="c"}', values: 0x20}
    alert_rule_test:
      - eval_time: 6m
        alertname: raftdvMemberExposed
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, member: c}
            exp_annotations:
              summary: There is evidence that a member has equivocated.
              description: 'etcd cluster "etcd": member c has signed two contradictory statements.'
              runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvmemberexposed
    promql_expr_test:
      - {eval_time: 5m, expr: &firing 'sum without (alertstate, severity) (ALERTS{alertstate="firing"})'}
      - {eval_time: 6m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberExposed", job="etcd", member="c"}'}]}
      - {eval_time: 17m, expr: *firing} # the member was removed

  - name: one mismatch fires the alert, and other suspicions do not
    interval: 1m
    input_series:
      - {series: 'raftdv_audit_suspicions_total{job="etcd", instance="a", local="a", member="c", verdict="mismatch"}', values: 0x4 1x70}
      - {series: 'raftdv_audit_suspicions_total{job="healthy", instance="a", local="a", member="c", verdict="mismatch"}', values: 0x75}
      - {series: 'raftdv_audit_suspicions_total{job="healthy", instance="a", local="a", member="c", verdict="missing"}', values: 0+1x75}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: &mismatch [{value: 1, labels: '{alertname="raftdvAuditMismatch", job="etcd", member="c"}'}]}
      - {eval_time: 60m, expr: *firing, exp_samples: *mismatch}
      - {eval_time: 66m, expr: *firing}

  - name: a conflict and a refused message fire one alert each
    interval: 1m
    input_series:
      - {series: 'raftdv_audit_conflicts_total{job="etcd", instance="a", local="a", verdict="fork"}', values: 0x4 1x70}
      - {series: 'raftdv_audit_conflicts_total{job="etcd", instance="b", local="b", verdict="fork"}', values: 0x4 1x70}
      - {series: 'raftdv_audit_conflicts_total{job="healthy", instance="a", local="a", verdict="fork"}', values: 0x75}
      - {series: 'raftdv_audit_suspicions_total{job="etcd", instance="a", local="a", member="c", verdict="impostor"}', values: 0x4 1x70}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="raftdvMembersConflict", job="etcd", verdict="fork"}'}
          - {value: 1, labels: '{alertname="raftdvMemberMisbehaves", job="etcd", member="c", verdict="impostor"}'}
      - {eval_time: 66m, expr: *firing}

  - name: diverged keys fire one alert for the member, and a brief difference or a damaged record does not
    interval: 1m
    input_series:
      - {series: 'raftdv_data_check_wrong{job="etcd", instance="a", local="a", member="c", fault="diverged"}', values: 0 1x4 0}
      - {series: 'raftdv_data_check_wrong{job="etcd", instance="b", local="b", member="c", fault="diverged"}', values: 0 1x4 0}
      - {series: 'raftdv_data_check_wrong{job="healthy", instance="a", local="a", member="c", fault="diverged"}', values: 0 1 0x4}
      - {series: 'raftdv_data_check_wrong{job="healthy", instance="a", local="a", member="b", fault="damaged"}', values: 1x7}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 2m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberDiverged", job="etcd", member="c"}'}]}
      - {eval_time: 7m, expr: *firing}

  - name: an unfit member fires one alert, and one that is overruled at once does not
    interval: 1m
    input_series:
      - {series: 'raftdv_data_check_unfit{job="etcd", instance="a", local="a", member="c"}', values: 0 1x4 0}
      - {series: 'raftdv_data_check_unfit{job="etcd", instance="b", local="b", member="c"}', values: 0 1x4 0}
      - {series: 'raftdv_data_check_unfit{job="healthy", instance="a", local="a", member="c"}', values: 0 1 0x4}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 2m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberUnfit", job="etcd", member="c"}'}]}
      - {eval_time: 7m, expr: *firing}

  - name: a lasting difference between databases fires the alert, and a brief one does not
    interval: 1m
    input_series:
      - {series: 'raftdv_data_check_disputed{job="etcd", local="a"}', values: 0 1x4 0}
      - {series: 'raftdv_data_check_disputed{job="healthy", local="a"}', values: 0 1 0x4}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 2m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvDatabasesDiffer", job="etcd", local="a"}'}]}
      - {eval_time: 7m, expr: *firing}

  - name: a rollback fires the alert for an hour
    interval: 1m
    input_series:
      - {series: 'raftdv_disk_rollbacks_total{job="etcd", instance="a", local="a", member="c"}', values: 0x4 1x70}
      - {series: 'raftdv_disk_rollbacks_total{job="etcd", instance="b", local="b", member="c"}', values: 0x4 1x4 0x65}
      - {series: 'raftdv_disk_rollbacks_total{job="healthy", instance="a", local="a", member="c"}', values: 0x75}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: &back [{value: 1, labels: '{alertname="raftdvDiskRolledBack", job="etcd", member="c"}'}]}
      - {eval_time: 60m, expr: *firing, exp_samples: *back}
      - {eval_time: 66m, expr: *firing}

  - name: a stalled recovery fires the alert, and a three-minute recovery does not
    interval: 1m
    input_series:
      - {series: 'raftdv_disk_unrecovered{job="etcd", instance="a", local="a", member="c"}', values: 0 1x9 0}
      - {series: 'raftdv_disk_unrecovered{job="etcd", instance="b", local="b", member="c"}', values: 0x11}
      - {series: 'raftdv_disk_unrecovered{job="healthy", instance="a", local="a", member="c"}', values: 0x3 1x2 0x5}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvDiskNotRecovered", job="etcd", member="c"}'}]}
      - {eval_time: 11m, expr: *firing}

  - name: a withheld vote fires the alert only while no member has a leader
    interval: 1m
    input_series:
      - {series: 'raftdv_disk_waits_for{job="etcd", instance="a", local="a", name="m1", peer="c", peer_name="m3"}', values: 1x5 stale}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: 0x5 1}
      - {series: 'raftdv_disk_waits_for{job="healthy", instance="a", local="a", name="m1", peer="c", peer_name="m3"}', values: 1x6}
      - {series: 'etcd_server_has_leader{job="healthy", instance="a"}', values: 0x6}
      - {series: 'etcd_server_has_leader{job="healthy", instance="b"}', values: 1x6}
    alert_rule_test:
      - eval_time: 1m
        alertname: raftdvVoteWithheld
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, instance: a, local: a, name: m1, peer: c, peer_name: m3}
            exp_annotations:
              summary: There is no leader, and a rolled-back member withholds its vote.
              description: >-
                etcd cluster "etcd": member m1 was rolled back, and waits for member m3. Start or reconnect m3.
                If it is lost for good, restart m1 with --dv-disable=rollback-detection, which gives up the writes
                that only m3 had.
              runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvvotewithheld
    promql_expr_test:
      - {eval_time: 0m, expr: *firing}
      - eval_time: 1m
        expr: *firing
        exp_samples: [{value: 1, labels: '{alertname="raftdvVoteWithheld", job="etcd", instance="a", local="a", name="m1", peer="c", peer_name="m3"}'}]
      - {eval_time: 6m, expr: *firing}

  - name: an empty twin fires the alert until its former peers stop dialing it
    interval: 1m
    input_series:
      - {series: 'raftdv_empty_twin{job="etcd", instance="a", local="a"}', values: 0 1x3 0}
      - {series: 'raftdv_empty_twin{job="healthy", instance="a", local="a"}', values: 0x5}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 2m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvEmptyTwin", job="etcd", instance="a", local="a"}'}]}
      - {eval_time: 5m, expr: *firing}

  - name: a disk that fills up is first low on space, and then only full
    interval: 1m
    input_series:
      - {series: 'raftdv_disk_free_bytes{job="etcd", instance="a", local="a", directory="data"}', values: 300e6 40e6x9 20e6x19 300e6}
      - {series: 'raftdv_disk_free_bytes{job="etcd", instance="a", local="a", directory="wal"}', values: 300e6 40e6x9 20e6x19 300e6}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="a"}', values: 30e6x31}
      - {series: 'raftdv_disk_wal_reserved_bytes{job="etcd", instance="a", local="a"}', values: 64e6x31}
      - {series: 'raftdv_disk_free_bytes{job="healthy", instance="a", local="a", directory="data"}', values: 256e6x31}
      - {series: 'raftdv_disk_free_bytes{job="healthy", instance="a", local="a", directory="wal"}', values: 256e6x31}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvDiskSpaceLow", job="etcd", instance="a", local="a"}'}]}
      - {eval_time: 11m, expr: *firing}
      - {eval_time: 12m, expr: *firing, exp_samples: &full [{value: 1, labels: '{alertname="raftdvDiskFull", job="etcd", instance="a", local="a"}'}]}
      - {eval_time: 30m, expr: *firing, exp_samples: *full}
      - {eval_time: 31m, expr: *firing}

  - name: a member without inodes loses its next WAL segment, and needs a restart once it has inodes and space
    interval: 1m
    input_series:
      - {series: 'raftdv_disk_free_inodes{job="etcd", instance="a", local="a", directory="data"}', values: 20 19x2 1000x7}
      - {series: 'raftdv_disk_free_inodes{job="etcd", instance="a", local="a", directory="wal"}', values: 20 19x2 1000x7}
      - {series: 'raftdv_disk_free_bytes{job="etcd", instance="a", local="a", directory="wal"}', values: 1e9x3 0x2 1e9x4}
      - {series: 'raftdv_disk_wal_reserved_bytes{job="etcd", instance="a", local="a"}', values: 0x11}
      - {series: 'raftdv_disk_wal_segment_failed{job="etcd", instance="a", local="a"}', values: 0 1x8 0}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 3m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvDiskOutOfInodes", job="etcd", instance="a", local="a"}'}]}
      - {eval_time: 6m, expr: *firing, exp_samples: *full}
      - {eval_time: 7m, expr: *firing}
      - {eval_time: 8m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberNeedsRestart", job="etcd", instance="a", local="a"}'}]}
      - {eval_time: 10m, expr: *firing}

  - name: a certificate has 30 days or a tenth of its life left, expires, and is renewed
    interval: 1m
    input_series:
      - {series: 'raftdv_certificate_remaining_seconds{job="etcd", instance="a", local="a", flag="cert-file", subject="CN=year"}', values: 2592001 2592000x6 -1 31536000}
      - {series: 'raftdv_certificate_lifetime_seconds{job="etcd", instance="a", local="a", flag="cert-file", subject="CN=year"}', values: 31536000x9}
      - {series: 'raftdv_certificate_remaining_seconds{job="etcd", instance="a", local="a", flag="peer-cert-file", subject="CN=day"}', values: 8641x9 8640x6}
      - {series: 'raftdv_certificate_lifetime_seconds{job="etcd", instance="a", local="a", flag="peer-cert-file", subject="CN=day"}', values: 86400x16}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: &year [{value: 1, labels: '{alertname="raftdvCertificateExpiring", job="etcd", instance="a", local="a", flag="cert-file", subject="CN=year"}'}]}
      - {eval_time: 8m, expr: *firing, exp_samples: *year}
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 15m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvCertificateExpiring", job="etcd", instance="a", local="a", flag="peer-cert-file", subject="CN=day"}'}]}

  - name: a download is slow, stalls, and ends
    interval: 1m
    input_series:
      - {series: 'raftdv_download_wait_seconds{job="etcd", instance="a", local="a"}', values: 9x3 60+60x2 0}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvDownloadStalled", job="etcd", instance="a", local="a"}'}]}
      - {eval_time: 7m, expr: *firing}

  - name: a database on a volume of its own needs no room for a WAL segment
    interval: 1m
    input_series:
      - {series: 'raftdv_disk_free_bytes{job="etcd", instance="a", local="a", directory="data"}', values: 60e6x2 0x2}
      - {series: 'raftdv_disk_free_bytes{job="etcd", instance="a", local="a", directory="wal"}', values: 1e9x5}
    promql_expr_test:
      - {eval_time: 2m, expr: *firing}
      - {eval_time: 4m, expr: *firing, exp_samples: *full}

  - name: a database that is larger than the free space fires the alert, and a defragmentation does not
    interval: 1m
    input_series:
      - {series: 'raftdv_disk_free_bytes{job="etcd", instance="a", local="a", directory="data"}', values: 900e6x20}
      - {series: 'raftdv_disk_free_bytes{job="healthy", instance="a", local="a", directory="data"}', values: 900e6x9 2e9x10}
      - {series: 'raftdv_disk_free_bytes{job="healthy", instance="a", local="a", directory="wal"}', values: 900e6x20}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="etcd", instance="a"}', values: 1e9x17 5e8x2}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="healthy", instance="a"}', values: 1e9x20}
    promql_expr_test:
      - {eval_time: 14m, expr: *firing}
      - {eval_time: 15m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvDefragmentationWouldNotFit", job="etcd", instance="a", local="a"}'}]}
      - {eval_time: 18m, expr: *firing}

  - name: a database near its quota fires the alert, and one without a quota does not
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", instance="a"}', values: 79 80x12 40}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="a"}', values: 100x14}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="healthy", instance="a"}', values: 80x14}
      - {series: 'etcd_server_quota_backend_bytes{job="healthy", instance="a"}', values: -1x14}
    promql_expr_test:
      - {eval_time: 10m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvDatabaseNearQuota", job="etcd", instance="a"}'}]}
      - {eval_time: 14m, expr: *firing}

  - name: a link failure fires the alert within a minute, and one that a single scrape sees does not
    interval: 15s
    input_series:
      - {series: 'raftdv_relay_used{job="etcd", local="a", peer="b"}', values: 0x3 1x8 0x55}
      - {series: 'raftdv_relay_used{job="healthy", local="a", peer="b"}', values: 0x7 1 0x60}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 2m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvLinkCut", job="etcd", local="a", peer="b"}'}]}
      - {eval_time: 16m, expr: *firing}

  - name: new connections that keep failing fire the alert, and a brief failure does not
    interval: 15s
    input_series:
      - {series: 'raftdv_new_connections_failing{job="etcd", local="a", peer="b"}', values: 0x3 1x8 0x8}
      - {series: 'raftdv_new_connections_failing{job="healthy", local="a", peer="b"}', values: 0x5 1x2 0x12}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 2m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvNewConnectionsFail", job="etcd", local="a", peer="b"}'}]}
      - {eval_time: 4m, expr: *firing}

  - name: a disruptive member fires the alert, and ordinary elections do not
    interval: 1m
    input_series:
      - {series: 'raftdv_election_disruptive{job="etcd", instance="a", local="a", peer="b"}', values: 0x20}
      - {series: 'raftdv_election_disruptive{job="etcd", instance="a", local="a", peer="c"}', values: 0x4 1x9 0x5}
      - {series: 'raftdv_election_disruptive{job="etcd", instance="b", local="b", peer="c"}', values: 0x4 1x9 0x5}
      - {series: 'raftdv_election_events_total{job="healthy", instance="a", local="a", event="elected"}', values: 0+1x75}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberDisruptive", job="etcd", peer="c"}'}]}
      - {eval_time: 16m, expr: *firing}

  - name: continuous rejections fire the alert, and overload and restarts do not
    interval: 1m
    input_series:
      - {series: 'raftdv_refused_total{job="etcd", local="a", peer="b", reason="sender"}', values: 0+1x20 20x10}
      - {series: 'raftdv_refused_total{job="healthy", local="a", peer="b", reason="busy"}', values: 0+100x30}
      - {series: 'raftdv_refused_total{job="healthy", local="a", peer="b", reason="sender"}', values: 0x7 40x4 3x17}
    promql_expr_test:
      - {eval_time: 15m, expr: *firing}
      - {eval_time: 16m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMessagesRefused", job="etcd", local="a", peer="b", reason="sender"}'}]}
      - {eval_time: 26m, expr: *firing}

  - name: blocked UDP fires the alert, and a stopped peer or a configured stream fabric does not
    interval: 1m
    input_series:
      - {series: 'raftdv_link_up{job="etcd", local="a", peer="b", fabric="udp"}', values: 0x34 1}
      - {series: 'raftdv_route{job="etcd", local="a", peer="b", fabric="stream"}', values: 1x34 0}
      - {series: 'raftdv_link_up{job="healthy", local="a", peer="b", fabric="udp"}', values: 0x35}
      - {series: 'raftdv_route{job="healthy", local="a", peer="b", fabric="stream"}', values: 0x35}
      - {series: 'raftdv_link_up{job="healthy", local="a", peer="c", fabric="udp"}', values: 1x35}
      - {series: 'raftdv_route{job="healthy", local="a", peer="c", fabric="stream"}', values: 1x35}
      - {series: 'raftdv_route{job="healthy", local="a", peer="d", fabric="stream"}', values: 1x35}
    promql_expr_test:
      - {eval_time: 29m, expr: *firing}
      - {eval_time: 30m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvUDPBlocked", job="etcd", local="a", peer="b", fabric="udp"}'}]}
      - {eval_time: 35m, expr: *firing}

  - name: a high threshold fires the alert, unless it is brief, caused by jitter, or configured
    interval: 1m
    input_series:
      - {series: 'raftdv_election_leader_suspect_after_seconds{job="etcd", instance="a", local="a"}', values: 0.9x7 0.05}
      - {series: 'raftdv_election_leader_suspect_after_base_seconds{job="etcd", instance="a", local="a"}', values: 0.9x7 0.05}
      - {series: 'raftdv_election_leader_suspect_after_min_seconds{job="etcd", instance="a", local="a"}', values: 0.05x8}
      - {series: 'raftdv_election_leader_suspect_after_seconds{job="healthy", instance="a", local="a"}', values: 1x2 0.15x5}
      - {series: 'raftdv_election_leader_suspect_after_base_seconds{job="healthy", instance="a", local="a"}', values: 1x2 0.15x5}
      - {series: 'raftdv_election_leader_suspect_after_min_seconds{job="healthy", instance="a", local="a"}', values: 0.05x8}
      - {series: 'raftdv_election_leader_suspect_after_seconds{job="healthy", instance="b", local="b"}', values: 5x8}
      - {series: 'raftdv_election_leader_suspect_after_base_seconds{job="healthy", instance="b", local="b"}', values: 5x8}
      - {series: 'raftdv_election_leader_suspect_after_min_seconds{job="healthy", instance="b", local="b"}', values: 5x8}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 5m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvFailoverSlow", job="etcd"}'}]}
      - {eval_time: 8m, expr: *firing}

  - name: pauses fire the alert only if they keep the threshold raised for an hour
    interval: 1m
    input_series:
      - {series: 'raftdv_election_leader_suspect_after_seconds{job="etcd", instance="a", local="a"}', values: 0.4x60}
      - {series: 'raftdv_election_leader_suspect_after_base_seconds{job="etcd", instance="a", local="a"}', values: 0.05x60}
      - {series: 'raftdv_election_leader_suspect_after_min_seconds{job="etcd", instance="a", local="a"}', values: 0.05x60}
      - {series: 'raftdv_election_cautious_seconds{job="etcd", instance="a", local="a"}', values: 0+60x60}
      - {series: 'raftdv_election_leader_suspect_after_seconds{job="healthy", instance="a", local="a"}', values: 1x15 0.05x44}
      - {series: 'raftdv_election_leader_suspect_after_base_seconds{job="healthy", instance="a", local="a"}', values: 0.9 0.05x59}
      - {series: 'raftdv_election_leader_suspect_after_min_seconds{job="healthy", instance="a", local="a"}', values: 0.05x60}
      - {series: 'raftdv_election_cautious_seconds{job="healthy", instance="a", local="a"}', values: 0+60x15 0x44}
    promql_expr_test:
      - {eval_time: 14m, expr: *firing}
      - {eval_time: 59m, expr: *firing}
      - {eval_time: 60m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvFailoverSlow", job="etcd"}'}]}

  - name: a pause does not hide the other causes of a high threshold
    interval: 1m
    input_series:
      - {series: 'raftdv_election_leader_suspect_after_seconds{job="etcd", instance="a", local="a"}', values: 1x15}
      - {series: 'raftdv_election_leader_suspect_after_base_seconds{job="etcd", instance="a", local="a"}', values: 0.5x15}
      - {series: 'raftdv_election_leader_suspect_after_min_seconds{job="etcd", instance="a", local="a"}', values: 0.05x60}
      - {series: 'raftdv_election_cautious_seconds{job="etcd", instance="a", local="a"}', values: 0+60x15}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 5m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvFailoverSlow", job="etcd"}'}]}

  - name: inactive fast elections fire the alert, unless they are disabled or a rollout takes half an hour
    interval: 1m
    input_series:
      - {series: 'raftdv_election_configured_mode{job="etcd", instance="a", local="a", mode="on"}', values: 1x65}
      - {series: 'raftdv_election_mode{job="etcd", instance="a", local="a", mode="on"}', values: 0x64 1}
      - {series: 'raftdv_election_configured_mode{job="healthy", instance="a", local="a", mode="on"}', values: 0x65}
      - {series: 'raftdv_election_mode{job="healthy", instance="a", local="a", mode="on"}', values: 0x65}
      - {series: 'raftdv_election_configured_mode{job="healthy", instance="b", local="b", mode="on"}', values: 1x65}
      - {series: 'raftdv_election_mode{job="healthy", instance="b", local="b", mode="on"}', values: 0x30 1x34}
    promql_expr_test:
      - {eval_time: 59m, expr: *firing}
      - {eval_time: 60m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvFastElectionsOff", job="etcd"}'}]}
      - {eval_time: 65m, expr: *firing}

  - name: a digest mismatch fires the alert until the member restarts, and comparisons do not
    interval: 1m
    input_series:
      - {series: 'raftdv_order_digest_mismatches{job="etcd", local="a"}', values: 0 2x4 0}
      - {series: 'raftdv_order_digest_mismatches{job="healthy", local="a"}', values: 0x7}
      - {series: 'raftdv_order_digest_comparisons_total{job="healthy", local="a"}', values: 0+100x7}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 2m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvOrderDigestsDiffer", job="etcd", local="a"}'}]}
      - {eval_time: 7m, expr: *firing}

  - name: an episode of bypassing between two scrapes fires the alert, and exempt messages do not
    interval: 1m
    input_series:
      - {series: 'raftdv_order_bypass_episodes_total{job="etcd", local="a"}', values: 0x4 1x70}
      - {series: 'raftdv_order_bypassing{job="etcd", local="a"}', values: 0x75}
      - {series: 'raftdv_order_bypass_episodes_total{job="healthy", local="a"}', values: 1x3 0x70}
      - {series: 'raftdv_order_not_sent_total{job="healthy", local="a", reason="addressee"}', values: 0+100x75}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: &bypassed [{value: 1, labels: '{alertname="raftdvOrderBypassed", job="etcd", local="a"}'}]}
      - {eval_time: 60m, expr: *firing, exp_samples: *bypassed}
      - {eval_time: 66m, expr: *firing}

  - name: an episode of bypassing fires one alert for as long as it lasts
    interval: 1m
    input_series:
      - {series: 'raftdv_order_bypass_episodes_total{job="etcd", local="a"}', values: 0x4 1x90}
      - {series: 'raftdv_order_bypassing{job="etcd", local="a"}', values: 0x4 1x80 0x9}
    promql_expr_test:
      - {eval_time: 6m, expr: *firing, exp_samples: *bypassed}
      - {eval_time: 80m, expr: *firing, exp_samples: *bypassed}
      - {eval_time: 87m, expr: *firing}

  - name: a hung disk fires one alert that names the member, although only its peers are scraped
    interval: 1m
    input_series:
      - {series: 'raftdv_health_cause{job="etcd", instance="a", local="a", member="c", name="m-c", cause="disk hung"}', values: 0 1x4 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="b", local="b", member="c", name="m-c", cause="disk hung"}', values: 0 1x4 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="c", local="c", member="c", name="m-c", cause="disk hung"}', values: 0 stale}
      - {series: 'raftdv_health_cause{job="healthy", instance="a", local="a", member="c", name="m-c", cause="disk hung"}', values: 0 1 0x4}
    alert_rule_test:
      - eval_time: 2m
        alertname: raftdvMemberDiskHung
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, member: c, name: m-c}
            exp_annotations:
              summary: 'A member is not healthy: disk hung.'
              description: >-
                etcd cluster "etcd": member m-c (c): disk hung.
                Check the volume that holds the member's data, and the kernel log of its host.
              runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#disk-hung
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 2m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberDiskHung", job="etcd", member="c", name="m-c"}'}]}
      - {eval_time: 6m, expr: *firing}

  - name: a member that is cut off fires one alert, although it and its peers report each other as unreachable
    interval: 1m
    input_series:
      - {series: 'raftdv_health_cause{job="etcd", instance="c", zone="c", local="c", member="c", name="m-c", cause="cut off"}', values: 0 1x9 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="a", zone="a", local="a", member="c", name="m-c", cause="cut off"}', values: 0x11}
      - {series: 'raftdv_health_cause{job="etcd", instance="a", zone="a", local="a", member="a", name="m-a", cause="unreachable"}', values: 0x11}
      - {series: 'raftdv_health_cause{job="etcd", instance="b", zone="b", local="b", member="a", name="m-a", cause="unreachable"}', values: 0x11}
      - {series: 'raftdv_health_cause{job="etcd", instance="c", zone="c", local="c", member="a", name="m-a", cause="unreachable"}', values: 0 1x9 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="a", zone="a", local="a", member="c", name="m-c", cause="unreachable"}', values: 0 1x9 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="b", zone="b", local="b", member="c", name="m-c", cause="unreachable"}', values: 0 1x9 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="c", zone="c", local="c", member="c", name="m-c", cause="unreachable"}', values: 0x11}
    promql_expr_test:
      - {eval_time: 2m, expr: *firing}
      - {eval_time: 3m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberCutOff", job="etcd", member="c", name="m-c"}'}]}
      - {eval_time: 10m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberCutOff", job="etcd", member="c", name="m-c"}'}]}
      - {eval_time: 11m, expr: *firing}

  - name: a member that is cut off does not blame stock members that have a leader
    interval: 1m
    input_series:
      - {series: 'raftdv_health_cause{job="etcd", instance="c", local="c", member="c", name="m-c", cause="cut off"}', values: 1x10}
      - {series: 'raftdv_health_cause{job="etcd", instance="c", local="c", member="a", name="m-a", cause="unreachable"}', values: 1x10}
      - {series: 'etcd_server_is_leader{job="etcd", instance="a"}', values: 1x10}
    promql_expr_test:
      - {eval_time: 10m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberCutOff", job="etcd", member="c", name="m-c"}'}]}

  - name: a member that is down fires one alert, and a restart or a tie between two reports does not
    interval: 1m
    input_series:
      - {series: 'raftdv_health_cause{job="etcd", instance="a", local="a", member="c", name="m-c", cause="unreachable"}', values: 0 1x9 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="b", local="b", member="c", name="m-c", cause="unreachable"}', values: 0 1x9 0}
      - {series: 'raftdv_health_cause{job="healthy", instance="a", local="a", member="c", name="m-c", cause="unreachable"}', values: 0 1x3 0x6}
      - {series: 'raftdv_health_cause{job="healthy", instance="a", local="a", member="b", name="m-b", cause="unreachable"}', values: 1x11}
      - {series: 'raftdv_health_cause{job="healthy", instance="b", local="b", member="b", name="m-b", cause="unreachable"}', values: 0x11}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberUnreachable", job="etcd", member="c", name="m-c"}'}]}
      - {eval_time: 11m, expr: *firing}

  - name: a defragmentation of 20 minutes fires the alert, and one of 10 minutes does not
    interval: 1m
    input_series:
      - {series: 'raftdv_health_cause{job="etcd", instance="a", local="a", member="c", name="m-c", cause="defragmenting"}', values: 0 1x19 0}
      - {series: 'raftdv_health_cause{job="healthy", instance="a", local="a", member="c", name="m-c", cause="defragmenting"}', values: 0x7 1x9 0x3}
    promql_expr_test:
      - {eval_time: 15m, expr: *firing}
      - {eval_time: 16m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberDefragmenting", job="etcd", member="c", name="m-c"}'}]}
      - {eval_time: 21m, expr: *firing}

  - name: the other causes fire after their delays
    interval: 1m
    input_series:
      - {series: 'raftdv_health_cause{job="etcd", instance="a", local="a", member="a", name="m-a", cause="damaged data"}', values: 0 1x11 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="a", local="a", member="b", name="m-b", cause="starved of CPU"}', values: 0 1x11 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="a", local="a", member="c", name="m-c", cause="disk slow"}', values: 0 1x11 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="a", local="a", member="d", name="m-d", cause="apply stalled"}', values: 0 1x11 0}
      - {series: 'raftdv_health_cause{job="etcd", instance="a", local="a", member="e", name="m-e", cause="lossy link"}', values: 0 1x11 0}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing}
      - {eval_time: 5m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberDamagedData", job="etcd", member="a", name="m-a"}'}]}
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="raftdvMemberDamagedData", job="etcd", member="a", name="m-a"}'}
          - {value: 1, labels: '{alertname="raftdvMemberStarvedOfCPU", job="etcd", member="b", name="m-b"}'}
          - {value: 1, labels: '{alertname="raftdvMemberDiskSlow", job="etcd", member="c", name="m-c"}'}
          - {value: 1, labels: '{alertname="raftdvMemberApplyStalled", job="etcd", member="d", name="m-d"}'}
      - eval_time: 11m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="raftdvMemberDamagedData", job="etcd", member="a", name="m-a"}'}
          - {value: 1, labels: '{alertname="raftdvMemberStarvedOfCPU", job="etcd", member="b", name="m-b"}'}
          - {value: 1, labels: '{alertname="raftdvMemberDiskSlow", job="etcd", member="c", name="m-c"}'}
          - {value: 1, labels: '{alertname="raftdvMemberApplyStalled", job="etcd", member="d", name="m-d"}'}
          - {value: 1, labels: '{alertname="raftdvMemberLossyLink", job="etcd", member="e", name="m-e"}'}
      - {eval_time: 13m, expr: *firing}

  - name: a lossy link is named by both ends, even if the worst link changes
    interval: 1m
    input_series:
      - {series: 'raftdv_health_cause{job="etcd", instance="a", local="a", member="a", name="m-a", cause="lossy link"}', values: 1x12}
      - {series: 'raftdv_health_loss_ratio{job="etcd", instance="a", local="a", member="a", name="m-a", peer_name="m-b"}', values: 0.3x5 stale}
      - {series: 'raftdv_health_loss_ratio{job="etcd", instance="a", local="a", member="a", name="m-a", peer_name="m-c"}', values: _x6 0.2x6}
      - {series: 'raftdv_health_loss_ratio{job="healthy", instance="a", local="a", member="a", name="m-a", peer_name="m-x"}', values: 0.9x12}
    alert_rule_test:
      - eval_time: 11m
        alertname: raftdvMemberLossyLink
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, member: a, name: m-a}
            exp_annotations:
              summary: A link between two members loses packets.
              description: 'etcd cluster "etcd": the link between member m-a (a) and m-c loses packets. Check the network interfaces and switch ports at both ends of the link for errors and drops.'
              runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#lossy-link
