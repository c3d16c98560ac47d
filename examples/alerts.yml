# Alerts for Prometheus: copy this file and name it under `rule_files` (docs/monitoring.md).
# Give each cluster a job of its own, with a name that begins with `dqlite`: else one with a leader hides one without.
# A failover, a restart and a member that joins raise none of these.
groups:
  - name: dqlite
    rules:
      # A single member may know none: no leader speaks to a spare.
      - alert: DqliteNoLeader
        expr: max by (job) (dqlite_raft_leader_known) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'No member of {{ $labels.job }} knows a leader: nothing can be written. dqlite doctor -s ADDRESS says why.'

      # Without a delay: a snapshot from that leader, or a restart, ends this and replaces what the member has.
      - alert: DqliteCommittedEntryContradicted
        expr: dqlite_raft_conflict_index > 0
        labels: { severity: critical }
        annotations:
          summary: 'A leader contradicts an entry that {{ $labels.instance }} has committed. Stop that member, and copy its directory.'

      # The only one that tells of a spare that is down, or of all members.
      - alert: DqliteMemberDown
        expr: up{job=~"dqlite.*"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} does not answer Prometheus.'

      - alert: DqliteDiskIsBad
        expr: dqlite_disk_state{state!="good"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} says of its disk: {{ $labels.state }}. Its log says more.'

      - alert: DqliteMemberUnheard
        expr: dqlite_raft_follower_up{role!="spare"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'The leader does not hear the {{ $labels.role }} at {{ $labels.address }}.'

      # 8192 is the default of `snapshotTrailing`.
      - alert: DqliteMemberLags
        expr: dqlite_raft_follower_lag_entries{role!="spare"} > 8192
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The {{ $labels.role }} at {{ $labels.address }} is {{ $value }} entries behind.'

      # An average, for there are pauses between attempts. That of a series which has ended (another leader, another role)
      # would stay what it was: hence `and`.
      - alert: DqliteSnapshotDoesNotArrive
        expr: avg_over_time(dqlite_raft_follower_gets_snapshot[10m]) > 0.5 and dqlite_raft_follower_gets_snapshot
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The member at {{ $labels.address }} needs a snapshot, and does not get it: look at its disk and its network.'

      - alert: DqliteLeadershipWanders
        expr: max by (job) (increase(dqlite_raft_leader_changes_total[10m])) > 6
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} keeps electing leaders: overload, or a network that drops.'

      # Take less for certificates that are renewed more often.
      - alert: DqliteCertificateEnds
        expr: dqlite_certificate_left_seconds < 7 * 86400
        labels: { severity: warning }
        annotations:
          summary: 'The certificate of {{ $labels.instance }}, or an authority of it, ends within a week. Then no new connection is accepted.'
