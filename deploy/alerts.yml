# Alert rules for Prometheus. docs/operate/monitoring.md explains what to do about each of them.
groups:
  - name: skerry
    rules:
      - alert: SkerryNodeDown
        expr: up{job="skerry"} == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not answer: start it again, or replace it"
      - alert: SkerryShardWithoutLeader
        expr: sum by (shard) (skerry_raft_leads) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Shard {{ $labels.shard }} has no leader: start enough nodes for a majority"
      - alert: SkerryNodesDiffer
        expr: skerry_differing_nodes > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} holds other data than another node: see the logs of both"
      - alert: SkerryDiskLow
        expr: skerry_disk_low > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} refuses writes: free some disk space"
      - alert: SkerryCertificateExpires
        expr: skerry_certificate_expiry_seconds - time() < 14 * 86400
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires within two weeks: renew it"
      - alert: SkerryArchiveLags
        expr: skerry_archive_lag_seconds > 600
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Shard {{ $labels.shard }} has not reached the archive for ten minutes: check the store of the backups"
      - alert: SkerryArchiveDamaged
        # The second line finds a gap from before the first scrape, which `increase` does not see.
        expr: >-
          increase(skerry_archive_gaps_logged_total[1h]) > 0
          or (skerry_archive_gaps_logged_total > 0 unless last_over_time(skerry_archive_gaps_logged_total[1d] offset 1h))
          or skerry_archive_refused > 0
        labels: { severity: page }
        annotations:
          summary: "The archive has a gap or a damaged object: the cluster makes a new backup, prove it with skerry backup verify"
      - alert: SkerryPluginDiverges
        expr: increase(skerry_plugin_divergence_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "A plugin gave different results on two nodes: roll it back, and try its saved inputs"
      - alert: SkerryResolverFallsBack
        expr: sum by (collection) (increase(skerry_plugin_fallbacks_total[1h])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "The resolver of {{ $labels.collection }} did not decide, so writes may not count: run skerry conflicts list"
      - alert: SkerryDocumentsWait
        expr: sum by (collection) (skerry_documents_waiting) > 0
        for: 1d
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} documents of {{ $labels.collection }} wait for a person: run skerry conflicts list"
      - alert: SkerryNodeFull
        expr: skerry_sync_edges > 0.9 * skerry_sync_edges_limit
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is near its limit of edges: give it more memory, or add a node"
      - alert: SkerryEdgeBehind
        expr: skerry_replica_behind_seconds > 3600 and skerry_replica_silent_seconds > 3600
        labels: { severity: ticket }
        annotations:
          summary: "The edge {{ $labels.replica }} has not synced for an hour: check its connection"
      - alert: SkerryChangesStranded
        expr: max by (replica) (skerry_replica_stranded) > 0
        for: 1d
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} refused changes wait for a decision at the edge {{ $labels.replica }}"
      - alert: SkerryElectionsRepeat
        expr: max by (shard) (changes(skerry_raft_term[1h])) > 10
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} elections in shard {{ $labels.shard }} within an hour: check the network and the disks"
      - alert: SkerryMixedReleases
        expr: count(count by (version) (skerry_build_info{job="skerry"})) > 1
        for: 1d
        labels: { severity: ticket }
        annotations:
          summary: "The nodes have run different releases for a day: finish the upgrade"
      - alert: SkerryRestoreOpen
        expr: max without (instance) (skerry_restores_open) > 0
        for: 15m
        labels: { severity: page }
        annotations:
          summary: "The restore of a collection is still open, and keeps transactions out: run skerry status"
      - alert: SkerryMaintenanceStalled
        expr: skerry_maintenance_stalled_seconds > 2 * 60 * 60
        labels: { severity: ticket }
        annotations:
          summary: "The job {{ $labels.name }} has not worked on {{ $labels.instance }} for two hours: run skerry status"
      - alert: SkerryLinkSilent
        expr: max by (replica) (skerry_link_in_contact) == 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The linked cluster {{ $labels.replica }} is out of contact or paused: run skerry replica show"
      - alert: SkerryDocumentsHeld
        expr: max by (replica) (skerry_link_held_documents) > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} documents of the linked cluster {{ $labels.replica }} cannot be merged: run skerry replica show"
      - alert: SkerryDocumentsStranded
        expr: max without (instance) (skerry_link_stranded_documents) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} documents of linked clusters wait for a decision: run skerry stranded list"
      - alert: SkerryClustersDiffer
        expr: >-
          increase(skerry_link_differences_total[1h]) > 0
          or (skerry_link_differences_total > 0 unless last_over_time(skerry_link_differences_total[1d] offset 1h))
          or increase(skerry_link_differing_views_total[1h]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has found a difference from a linked cluster: run skerry replica show"
      - alert: SkerryClusterReverted
        # A node notices a revert right after its start, often before the first scrape. The second line finds that.
        expr: >-
          increase(skerry_link_reverts_total[1h]) > 0
          or (skerry_link_reverts_total > 0 unless last_over_time(skerry_link_reverts_total[1d] offset 1h) > 0)
        labels: { severity: ticket }
        annotations:
          summary: "The cluster of {{ $labels.instance }} was started on an older copy of its folders: run skerry recover, or a write of an edge can count twice"
