# promtool test rules alerts_test.yaml
#
# Each test lists all alerts that fire at a time. Cluster "well" has what looks alike and must stay quiet.
rule_files: [alerts.yaml]
tests:
  - name: a member is exposed, which is one alert however many say it
    interval: 1m
    input_series:
      - {series: 'raftdv_claims_exposed{job="etcd", instance="a", pod="a", local="a", member="c"}', values: 0x4 1x10 stale}
      - {series: 'raftdv_claims_exposed{job="etcd", instance="b", pod="b", local="b", member="c"}', values: 0x4 1x10 stale}
      - {series: 'raftdv_claims_exposed{job="etcd", instance="c", pod="c", local="c", member="c"}', values: 0x15 stale}
      - {series: 'raftdv_claims_exposed{job="well", instance="a", local="a", member="c"}', values: 0x20}
    alert_rule_test:
      - eval_time: 6m
        alertname: raftdvMemberExposed
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, member: c}
            exp_annotations:
              summary: There is evidence that a member has lied.
              description: 'etcd cluster "etcd": member c has signed two claims that cannot both be true.'
              runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvmemberexposed
    promql_expr_test:
      - {eval_time: 5m, expr: &firing 'sum without (alertstate, severity) (ALERTS{alertstate="firing"})'}
      - {eval_time: 6m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberExposed", job="etcd", member="c"}'}]}
      - {eval_time: 17m, expr: *firing} # it was removed

  - name: one mismatch is enough, and other suspicions are not
    interval: 1m
    input_series:
      - {series: 'raftdv_claims_suspicions_total{job="etcd", instance="a", local="a", member="c", verdict="mismatch"}', values: 0x4 1x70}
      - {series: 'raftdv_claims_suspicions_total{job="well", instance="a", local="a", member="c", verdict="mismatch"}', values: 0x75}
      - {series: 'raftdv_claims_suspicions_total{job="well", instance="a", local="a", member="c", verdict="missing"}', values: 0+1x75}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: &mismatch [{value: 1, labels: '{alertname="raftdvClaimsMismatch", job="etcd", member="c"}'}]}
      - {eval_time: 60m, expr: *firing, exp_samples: *mismatch}
      - {eval_time: 66m, expr: *firing}

  - name: a disk goes back, and a restart of who saw that long ago is not another time
    interval: 1m
    input_series:
      - {series: 'raftdv_disk_returns_total{job="etcd", instance="a", local="a", member="c"}', values: 0x4 1x70}
      - {series: 'raftdv_disk_returns_total{job="etcd", instance="b", local="b", member="c"}', values: 0x4 1x4 0x65}
      - {series: 'raftdv_disk_returns_total{job="well", instance="a", local="a", member="c"}', values: 1x3 0x70}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: &back [{value: 1, labels: '{alertname="raftdvDiskWentBack", job="etcd", member="c"}'}]}
      - {eval_time: 60m, expr: *firing, exp_samples: *back}
      - {eval_time: 66m, expr: *firing}

  - name: a disk is not mended, and one that needs three minutes is
    interval: 1m
    input_series:
      - {series: 'raftdv_disk_unmended{job="etcd", instance="a", local="a", member="c"}', values: 0 1x9 0}
      - {series: 'raftdv_disk_unmended{job="etcd", instance="b", local="b", member="c"}', values: 0x11}
      - {series: 'raftdv_disk_unmended{job="well", instance="a", local="a", member="c"}', values: 0x3 1x2 0x5}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvDiskNotMended", job="etcd", member="c"}'}]}
      - {eval_time: 11m, expr: *firing}

  - name: a link stays cut, and another one is back after five minutes
    interval: 1m
    input_series:
      - {series: 'raftdv_relay_used{job="etcd", local="a", peer="b"}', values: 0 1x14 0}
      - {series: 'raftdv_relay_used{job="well", local="a", peer="b"}', values: 0x6 1x4 0x5}
    promql_expr_test:
      - {eval_time: 10m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvLinkCut", job="etcd", local="a", peer="b"}'}]}
      - {eval_time: 16m, expr: *firing}

  - name: a tenth of the datagrams is sent again; a hundredth is not enough, nor a link that is down
    interval: 1m
    input_series:
      - {series: 'raftdv_wire_datagrams_total{job="etcd", local="a", peer="b", fabric="udp", direction="sent"}', values: 0+1000x30}
      - {series: 'raftdv_wire_datagrams_total{job="etcd", local="a", peer="b", fabric="udp", direction="received"}', values: 0+9000x30}
      - {series: 'raftdv_retransmissions_total{job="etcd", local="a", peer="b", fabric="udp"}', values: 0+100x20 2000x9}
      - {series: 'raftdv_link_up{job="etcd", local="a", peer="b", fabric="udp"}', values: 1x30}
      - {series: 'raftdv_wire_datagrams_total{job="well", local="a", peer="b", fabric="udp", direction="sent"}', values: 0+1000x30}
      - {series: 'raftdv_retransmissions_total{job="well", local="a", peer="b", fabric="udp"}', values: 0+10x30}
      - {series: 'raftdv_link_up{job="well", local="a", peer="b", fabric="udp"}', values: 1x30}
      - {series: 'raftdv_wire_datagrams_total{job="well", local="a", peer="c", fabric="udp", direction="sent"}', values: 0+10x30}
      - {series: 'raftdv_retransmissions_total{job="well", local="a", peer="c", fabric="udp"}', values: 0+10x30}
      - {series: 'raftdv_link_up{job="well", local="a", peer="c", fabric="udp"}', values: 0x30}
    promql_expr_test:
      - {eval_time: 15m, expr: *firing}
      - {eval_time: 16m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvPacketLoss", job="etcd", local="a", peer="b", fabric="udp"}'}]}
      - {eval_time: 25m, expr: *firing}

  - name: a member is disruptive, and elections are no fault
    interval: 1m
    input_series:
      - {series: 'raftdv_election_events_total{job="etcd", instance="a", local="a", event="disruptive"}', values: 0x4 1x70}
      - {series: 'raftdv_election_events_total{job="etcd", instance="b", local="b", event="disruptive"}', values: 0x4 1x70}
      - {series: 'raftdv_election_events_total{job="well", instance="a", local="a", event="elected"}', values: 0+1x75}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMemberDisruptive", job="etcd"}'}]}
      - {eval_time: 66m, expr: *firing}

  - name: messages are refused again and again; overload is no attack, nor are restarts of both members
    interval: 1m
    input_series:
      - {series: 'raftdv_refused_total{job="etcd", local="a", peer="b", reason="sender"}', values: 0+1x20 20x10}
      - {series: 'raftdv_refused_total{job="well", local="a", peer="b", reason="busy"}', values: 0+100x30}
      - {series: 'raftdv_refused_total{job="well", local="a", peer="b", reason="sender"}', values: 0x7 40x4 3x17}
    promql_expr_test:
      - {eval_time: 15m, expr: *firing}
      - {eval_time: 16m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvMessagesRefused", job="etcd", local="a", peer="b", reason="sender"}'}]}
      - {eval_time: 26m, expr: *firing}

  - name: UDP is blocked; a peer that is down is not, nor a stream that is preferred or alone
    interval: 1m
    input_series:
      - {series: 'raftdv_link_up{job="etcd", local="a", peer="b", fabric="udp"}', values: 0x34 1}
      - {series: 'raftdv_route{job="etcd", local="a", peer="b", fabric="stream"}', values: 1x34 0}
      - {series: 'raftdv_link_up{job="well", local="a", peer="b", fabric="udp"}', values: 0x35}
      - {series: 'raftdv_route{job="well", local="a", peer="b", fabric="stream"}', values: 0x35}
      - {series: 'raftdv_link_up{job="well", local="a", peer="c", fabric="udp"}', values: 1x35}
      - {series: 'raftdv_route{job="well", local="a", peer="c", fabric="stream"}', values: 1x35}
      - {series: 'raftdv_route{job="well", local="a", peer="d", fabric="stream"}', values: 1x35}
    promql_expr_test:
      - {eval_time: 29m, expr: *firing}
      - {eval_time: 30m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvUDPBlocked", job="etcd", local="a", peer="b", fabric="udp"}'}]}
      - {eval_time: 35m, expr: *firing}

  - name: failover is slow; not briefly, under jitter, or if the threshold was configured
    interval: 1m
    input_series:
      - {series: 'raftdv_election_leader_suspect_after_seconds{job="etcd", instance="a", local="a"}', values: 0.9x7 0.05}
      - {series: 'raftdv_election_leader_suspect_after_min_seconds{job="etcd", instance="a", local="a"}', values: 0.05x8}
      - {series: 'raftdv_election_leader_suspect_after_seconds{job="well", instance="a", local="a"}', values: 1x2 0.15x5}
      - {series: 'raftdv_election_leader_suspect_after_min_seconds{job="well", instance="a", local="a"}', values: 0.05x8}
      - {series: 'raftdv_election_leader_suspect_after_seconds{job="well", instance="b", local="b"}', values: 5x8}
      - {series: 'raftdv_election_leader_suspect_after_min_seconds{job="well", instance="b", local="b"}', values: 5x8}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 5m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvFailoverSlow", job="etcd"}'}]}
      - {eval_time: 8m, expr: *firing}

  - name: fast elections are off; not if that is wanted, nor in a roll-in of half an hour
    interval: 1m
    input_series:
      - {series: 'raftdv_election_wanted_mode{job="etcd", instance="a", local="a", mode="on"}', values: 1x65}
      - {series: 'raftdv_election_mode{job="etcd", instance="a", local="a", mode="on"}', values: 0x64 1}
      - {series: 'raftdv_election_wanted_mode{job="well", instance="a", local="a", mode="on"}', values: 0x65}
      - {series: 'raftdv_election_mode{job="well", instance="a", local="a", mode="on"}', values: 0x65}
      - {series: 'raftdv_election_wanted_mode{job="well", instance="b", local="b", mode="on"}', values: 1x65}
      - {series: 'raftdv_election_mode{job="well", instance="b", local="b", mode="on"}', values: 0x30 1x34}
    promql_expr_test:
      - {eval_time: 59m, expr: *firing}
      - {eval_time: 60m, expr: *firing, exp_samples: [{value: 1, labels: '{alertname="raftdvFastElectionsOff", job="etcd"}'}]}
      - {eval_time: 65m, expr: *firing}
