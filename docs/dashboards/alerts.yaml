# Generated from integration/grafana/alerts.go. Do not edit.
groups:
  - name: raftdv
    rules:
      - alert: raftdvMemberExposed
        expr: max without (instance, pod, local) (raftdv_claims_exposed) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.member }} has signed two claims that cannot both be true.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvmemberexposed
          summary: There is evidence that a member has lied.
      - alert: raftdvClaimsMismatch
        expr: sum without (instance, pod, local, verdict) (increase(raftdv_claims_suspicions_total{verdict="mismatch"}[1h])) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.member }} has signed other entries or frames than another member got.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvclaimsmismatch
          summary: The data of members may differ.
      - alert: raftdvDiskWentBack
        expr: max without (instance, pod, local) (increase(raftdv_disk_returns_total[1h])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.member }} came back with less on its disk than it had.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvdiskwentback
          summary: A member came back with less on its disk than it had.
      - alert: raftdvDiskNotMended
        expr: max without (instance, pod, local) (raftdv_disk_unmended) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.member }} has not caught up since its disk went back.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvdisknotmended
          summary: A member whose disk went back does not catch up.
      - alert: raftdvLinkCut
        expr: raftdv_relay_used == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) reaches member {{ $labels.peer }} only through a relay.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvlinkcut
          summary: Two members reach each other only through a third one.
      - alert: raftdvPacketLoss
        expr: |-
          rate(raftdv_retransmissions_total{fabric="udp"}[5m])
            / ignoring (direction) rate(raftdv_wire_datagrams_total{fabric="udp", direction="sent"}[5m]) > 0.02
          and raftdv_link_up == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) sends {{ $value | humanizePercentage }} of its datagrams to member {{ $labels.peer }} again.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvpacketloss
          summary: The network between two members loses packets.
      - alert: raftdvMemberDisruptive
        expr: sum without (instance, pod, local, event, reason) (increase(raftdv_election_events_total{event="disruptive"}[1h])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": a member campaigns again and again, and is ignored as a candidate.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvmemberdisruptive
          summary: A member campaigns again and again.
      - alert: raftdvMessagesRefused
        expr: rate(raftdv_refused_total{reason!="busy"}[5m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) keeps refusing messages in the name of member {{ $labels.peer }} ({{ $labels.reason }}).'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvmessagesrefused
          summary: A member keeps getting messages that no honest member sends.
      - alert: raftdvFailoverSlow
        expr: |-
          max without (instance, pod, local) (
            raftdv_election_leader_suspect_after_seconds > 0.25 > raftdv_election_leader_suspect_after_min_seconds
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": the leader keeps pausing, so members wait up to {{ $value | humanizeDuration }} before they suspect it.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvfailoverslow
          summary: A leader that hangs would be replaced slowly.
      - alert: raftdvUDPBlocked
        expr: raftdv_link_up{fabric="udp"} == 0 and ignoring (fabric) raftdv_route{fabric="stream"} == 1
        for: 30m
        labels:
          severity: info
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) reaches member {{ $labels.peer }} over TCP only.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvudpblocked
          summary: UDP does not pass between two members.
      - alert: raftdvFastElectionsOff
        expr: count without (instance, pod, local, mode) (raftdv_election_wanted_mode{mode="on"} == 1 and raftdv_election_mode == 0)
        for: 1h
        labels:
          severity: info
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": fast elections are wanted and not in force at {{ $value }} of its members.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/dashboards/runbook.md#raftdvfastelectionsoff
          summary: Elections are raft's own, although fast ones are wanted.
