# Generated from integration/grafana/alerts.go. Do not edit.
groups:
  - name: raftdv
    rules:
      - alert: raftdvMemberUnreachable
        expr: |-
          ceil(avg by (job, member, name) (
            raftdv_health_cause{cause="unreachable"}
            unless on (job, local) (
              label_replace(raftdv_health_cause{cause="cut off"} == 1, "local", "$1", "member", "(.*)")
              and on (job) etcd_server_is_leader == 1
            )
          ) > 0.5)
          unless on (job, member) raftdv_health_cause{cause="cut off"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.name }} ({{ $labels.member }}): unreachable. Check that the member runs, and that its peers can reach its peer URL.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#unreachable
          summary: 'A member is not healthy: unreachable.'
      - alert: raftdvMemberCutOff
        expr: max by (job, member, name) (raftdv_health_cause{cause="cut off"}) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.name }} ({{ $labels.member }}): cut off. Check that the other members run, and check the network between this member and them. Do not restart this member: without a quorum, it would answer no client. If a majority can never return, follow the runbook to recover from the lost quorum.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#cut-off
          summary: 'A member is not healthy: cut off.'
      - alert: raftdvMemberDefragmenting
        expr: max by (job, member, name) (raftdv_health_cause{cause="defragmenting"}) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.name }} ({{ $labels.member }}): defragmenting. Wait for it to finish before you defragment or stop another member. If it lasts, look for a backup that has stalled: it waits for every download of a snapshot from this member.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#defragmenting
          summary: 'A member is not healthy: defragmenting.'
      - alert: raftdvMemberDiskHung
        expr: max by (job, member, name) (raftdv_health_cause{cause="disk hung"}) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.name }} ({{ $labels.member }}): disk hung. Check the volume that holds the member''s data, and the kernel log of its host.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#disk-hung
          summary: 'A member is not healthy: disk hung.'
      - alert: raftdvMemberDamagedData
        expr: max by (job, member, name) (raftdv_health_cause{cause="damaged data"}) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.name }} ({{ $labels.member }}): damaged data. Check all members with ''raftdv scrub'': if they have the same damage, replacing them repairs nothing.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#damaged-data
          summary: 'A member is not healthy: damaged data.'
      - alert: raftdvMemberStarvedOfCPU
        expr: max by (job, member, name) (raftdv_health_cause{cause="starved of CPU"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.name }} ({{ $labels.member }}): starved of CPU. Raise the member''s CPU limit, or move other work off its host.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#starved-of-cpu
          summary: 'A member is not healthy: starved of CPU.'
      - alert: raftdvMemberDiskSlow
        expr: max by (job, member, name) (raftdv_health_cause{cause="disk slow"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.name }} ({{ $labels.member }}): disk slow. Look for other users of the member''s disk, and for a limit on its I/O.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#disk-slow
          summary: 'A member is not healthy: disk slow.'
      - alert: raftdvMemberApplyStalled
        expr: max by (job, member, name) (raftdv_health_cause{cause="apply stalled"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.name }} ({{ $labels.member }}): apply stalled. Look for expensive requests in the member''s log, and check the disk of its database.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#apply-stalled
          summary: 'A member is not healthy: apply stalled.'
      - alert: raftdvMemberLossyLink
        expr: max by (job, member, name) (raftdv_health_cause{cause="lossy link"}) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": the link between member {{ $labels.name }} ({{ $labels.member }}) and {{ with printf "topk(1, raftdv_health_loss_ratio{%s, member=%q, peer_name=~%q})" (printf "job=%q" $labels.job) $labels.member ".+" | query }}{{ . | first | label "peer_name" }}{{ else }}a peer{{ end }} loses packets. Check the network interfaces and switch ports at both ends of the link for errors and drops.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#lossy-link
          summary: A link between two members loses packets.
      - alert: raftdvDiskFull
        expr: |-
          min without (directory) (
            raftdv_disk_free_bytes{directory="wal"}
              < ignoring (directory) group_left () (96000000 - raftdv_disk_wal_reserved_bytes)
            or raftdv_disk_free_bytes{directory="data"} < 1000000
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) has {{ $value | humanize }}B of free space. It can exit at any write, and may not return after a restart.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvdiskfull
          summary: A member is out of disk space.
      - alert: raftdvDiskOutOfInodes
        expr: min without (directory) (raftdv_disk_free_inodes < 20)
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) has {{ $value }} free inodes. It can exit at any write, and may not return after a restart.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvdiskoutofinodes
          summary: A member's disk is out of inodes.
      - alert: raftdvMemberNeedsRestart
        expr: |-
          raftdv_disk_wal_segment_failed == 1
          unless ignoring (directory) (
            raftdv_disk_free_bytes{directory="wal"}
              < ignoring (directory) group_left () (96000000 - raftdv_disk_wal_reserved_bytes)
            or raftdv_disk_free_bytes{directory="data"} < 1000000
            or raftdv_disk_free_inodes < 20
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) has failed to allocate its next WAL segment, and exits when the present one is full. Restart it as soon as it is ok to stop.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvmemberneedsrestart
          summary: A member will exit unless it is restarted.
      - alert: raftdvDiskSpaceLow
        expr: |-
          min without (directory) (raftdv_disk_free_bytes) < 256000000
          unless ignoring (directory) (
            raftdv_disk_free_bytes{directory="wal"}
              < ignoring (directory) group_left () (96000000 - raftdv_disk_wal_reserved_bytes)
            or raftdv_disk_free_bytes{directory="data"} < 1000000
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) has {{ $value | humanize }}B of free space.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvdiskspacelow
          summary: A member is low on disk space.
      - alert: raftdvDefragmentationWouldNotFit
        expr: |-
          min without (directory) (raftdv_disk_free_bytes{directory="data"})
            < on (job, instance) group_left () etcd_mvcc_db_total_size_in_use_in_bytes
          unless ignoring (directory) (
            raftdv_disk_free_bytes{directory="wal"}
              < ignoring (directory) group_left () (96000000 - raftdv_disk_wal_reserved_bytes)
            or raftdv_disk_free_bytes{directory="data"} < 1000000
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) has {{ $value | humanize }}B of free space, which is less than a copy of its database takes.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvdefragmentationwouldnotfit
          summary: A member lacks the space for a defragmentation.
      - alert: raftdvDatabaseNearQuota
        expr: etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0) >= 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": the database of {{ $labels.instance }} takes {{ $value | humanizePercentage }} of its quota, at which writes fail.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvdatabasenearquota
          summary: A member's database nears its quota.
      - alert: raftdvMemberExposed
        expr: max by (job, member) (raftdv_audit_exposed) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.member }} has signed two contradictory statements.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvmemberexposed
          summary: There is evidence that a member has equivocated.
      - alert: raftdvAuditMismatch
        expr: |-
          max by (job, member) (
            increase(raftdv_audit_suspicions_total{verdict="mismatch"}[1h]) > 0
            or (
              max_over_time(raftdv_audit_suspicions_total{verdict="mismatch"}[1h]) > 0
              unless max_over_time(raftdv_audit_suspicions_total{verdict="mismatch"}[1h])
                == last_over_time(raftdv_audit_suspicions_total{verdict="mismatch"}[1d] offset 1h)
            )
            or (
              raftdv_audit_suspicions_total{verdict="mismatch"} > 0
              and on (job, instance) time() - process_start_time_seconds < 3600
            )
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": the entries or frames that member {{ $labels.member }} signed differ from those that another member received.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvauditmismatch
          summary: Members may have inconsistent data.
      - alert: raftdvMembersConflict
        expr: |-
          max by (job, verdict) (
            increase(raftdv_audit_conflicts_total[1h]) > 0
            or (
              max_over_time(raftdv_audit_conflicts_total[1h]) > 0
              unless max_over_time(raftdv_audit_conflicts_total[1h])
                == last_over_time(raftdv_audit_conflicts_total[1d] offset 1h)
            )
            or (
              raftdv_audit_conflicts_total{verdict!~"exposed-certificate|two-certificates"} > 0
              and on (job, instance) time() - process_start_time_seconds < 3600
            )
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": a member has reported the conflict {{ $labels.verdict }}.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvmembersconflict
          summary: A member is faulty, and members may have inconsistent data.
      - alert: raftdvMemberMisbehaves
        expr: |-
          max by (job, member, verdict) (
            increase(raftdv_audit_suspicions_total{verdict=~"impostor|false-commit|bad-proposal|unsigned"}[1h]) > 0
            or (
              max_over_time(raftdv_audit_suspicions_total{verdict=~"impostor|false-commit|bad-proposal|unsigned"}[1h]) > 0
              unless max_over_time(raftdv_audit_suspicions_total{verdict=~"impostor|false-commit|bad-proposal|unsigned"}[1h])
                == last_over_time(raftdv_audit_suspicions_total{verdict=~"impostor|false-commit|bad-proposal|unsigned"}[1d] offset 1h)
            )
            or (
              raftdv_audit_suspicions_total{verdict=~"impostor|false-commit|bad-proposal|unsigned"} > 0
              and on (job, instance) time() - process_start_time_seconds < 3600
            )
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.member }} is suspected, with the verdict {{ $labels.verdict }}.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvmembermisbehaves
          summary: Messages of a member were refused, because they break the protocol.
      - alert: raftdvMemberUnfit
        expr: max by (job, member) (raftdv_data_check_unfit) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.member }} is unfit, and clients that know no other member have no service. Compare the members'' data, and then replace it, or run ''raftdv overrule'' if its data is right.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvmemberunfit
          summary: A member serves no data, because a majority has contradicted it.
      - alert: raftdvMemberDiverged
        expr: max by (job, member) (raftdv_data_check_wrong{fault="diverged"}) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": the keys of member {{ $labels.member }} differ from those of a majority of the voters.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvmemberdiverged
          summary: A member has other keys than the majority.
      - alert: raftdvDatabasesDiffer
        expr: raftdv_data_check_disputed == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": the database of member {{ $labels.local }} ({{ $labels.instance }}) differs from a peer''s, and no majority decides it.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvdatabasesdiffer
          summary: Members have inconsistent data.
      - alert: raftdvOrderDigestsDiffer
        expr: raftdv_order_digest_mismatches > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": the digest of the order at member {{ $labels.local }} ({{ $labels.instance }}) differs from a peer''s.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvorderdigestsdiffer
          summary: Members have delivered different messages.
      - alert: raftdvDiskRolledBack
        expr: |-
          max by (job, member) (
            increase(raftdv_disk_rollbacks_total[1h]) > 0
            or (
              max_over_time(raftdv_disk_rollbacks_total[1h]) > 0
              unless max_over_time(raftdv_disk_rollbacks_total[1h])
                == last_over_time(raftdv_disk_rollbacks_total[1d] offset 1h)
            )
            or (
              raftdv_disk_rollbacks_total > 0
              and on (job, instance) time() - process_start_time_seconds < 3600
            )
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.member }} restarted with less state on disk than it had acknowledged.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvdiskrolledback
          summary: A member's disk was rolled back.
      - alert: raftdvDiskNotRecovered
        expr: max by (job, member) (raftdv_disk_unrecovered) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.member }} has not caught up since its disk was rolled back.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvdisknotrecovered
          summary: A member has not recovered from a disk rollback.
      - alert: raftdvVoteWithheld
        expr: raftdv_disk_waits_for == 1 unless on (job) etcd_server_has_leader == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.name }} was rolled back, and waits for member {{ $labels.peer_name }}. Start or reconnect {{ $labels.peer_name }}. If it is lost for good, restart {{ $labels.name }} with --dv-disable=rollback-detection, which gives up the writes that only {{ $labels.peer_name }} had.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvvotewithheld
          summary: There is no leader, and a rolled-back member withholds its vote.
      - alert: raftdvEmptyTwin
        expr: raftdv_empty_twin == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) has started without data and serves alone, while its former peers keep dialing it. Stop it, and replace it in their cluster.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvemptytwin
          summary: A member has founded an empty cluster of its own.
      - alert: raftdvLinkCut
        expr: raftdv_relay_used == 1
        for: 30s
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) reaches member {{ $labels.peer }} only through a relay.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvlinkcut
          summary: Two members can communicate only through a relay.
      - alert: raftdvNewConnectionsFail
        expr: raftdv_new_connections_failing == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) cannot open new connections to member {{ $labels.peer }}, or could not after a restart.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvnewconnectionsfail
          summary: A member that restarts may not return.
      - alert: raftdvCertificateExpiring
        expr: raftdv_certificate_remaining_seconds <= clamp_max(raftdv_certificate_lifetime_seconds / 10, 2592000)
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": the certificate {{ $labels.subject }} in the --{{ $labels.flag }} of member {{ $labels.local }} ({{ $labels.instance }}) {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvcertificateexpiring
          summary: A member's certificate expires soon, or has expired.
      - alert: raftdvDownloadStalled
        expr: raftdv_download_wait_seconds >= 10
        for: 2m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) has been waiting for {{ $value | humanizeDuration }} for a client to read its snapshot. A defragmentation would block the member until that download ends.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvdownloadstalled
          summary: A client has stopped reading its snapshot.
      - alert: raftdvMemberDisruptive
        expr: max by (job, peer) (raftdv_election_disruptive) == 1
        for: 15s
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.peer }} is suspected of causing elections, and may be left out for minutes at a time.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvmemberdisruptive
          summary: A member is suspected of causing elections.
      - alert: raftdvMessagesRefused
        expr: rate(raftdv_refused_total{reason!="busy"}[5m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) keeps rejecting messages that claim to come from member {{ $labels.peer }} ({{ $labels.reason }}).'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvmessagesrefused
          summary: A member keeps receiving invalid messages.
      - alert: raftdvFailoverSlow
        expr: |-
          max by (job) (
            raftdv_election_leader_suspect_after_seconds and (
              raftdv_election_leader_suspect_after_base_seconds > 0.25 > raftdv_election_leader_suspect_after_min_seconds
              or raftdv_election_cautious_seconds >= 55 * 60
            )
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": the leader keeps pausing or handles large writes, so members wait up to {{ $value | humanizeDuration }} before they suspect it.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvfailoverslow
          summary: Failover would be slow if the leader hung.
      - alert: raftdvOrderBypassed
        expr: increase(raftdv_order_bypass_episodes_total[1h]) > 0 or raftdv_order_bypassing == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) has sent messages outside the order.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvorderbypassed
          summary: Messages have bypassed the global order.
      - alert: raftdvUDPBlocked
        expr: raftdv_link_up{fabric="udp"} == 0 and ignoring (fabric) raftdv_route{fabric="stream"} == 1
        for: 30m
        labels:
          severity: info
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": member {{ $labels.local }} ({{ $labels.instance }}) reaches member {{ $labels.peer }} over TCP only.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvudpblocked
          summary: UDP is blocked between two members.
      - alert: raftdvFastElectionsOff
        expr: count by (job) (raftdv_election_configured_mode{mode="on"} == 1 and raftdv_election_mode == 0)
        for: 1h
        labels:
          severity: info
        annotations:
          description: 'etcd cluster "{{ $labels.job }}": fast elections are configured but not in effect on {{ $value }} of its members.'
          runbook_url: https://github.com/raftdv/dv/blob/main/docs/operators/runbook.md#raftdvfastelectionsoff
          summary: Fast elections are configured but not in effect.
