# `promtool test rules alerts_test.yml`: each alert fires when its cause is there, and not without it.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="skerry", instance="core-1"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: SkerryNodeDown
        exp_alerts:
          - exp_labels: { severity: "page", job: "skerry", instance: "core-1" }
            exp_annotations:
              summary: "core-1 does not answer: start it again, or replace it"
  - interval: 1m
    input_series:
      - series: 'skerry_raft_leads{shard="0", instance="core-1"}'
        values: '0x20'
      - series: 'skerry_raft_leads{shard="0", instance="core-2"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: SkerryShardWithoutLeader
        exp_alerts:
          - exp_labels: { severity: "page", shard: "0" }
            exp_annotations:
              summary: "Shard 0 has no leader: start enough nodes for a majority"
  - interval: 1m
    input_series:
      - series: 'skerry_differing_nodes{shard="0", instance="core-1"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: SkerryNodesDiffer
        exp_alerts:
          - exp_labels: { severity: "page", shard: "0", instance: "core-1" }
            exp_annotations:
              summary: "core-1 holds other data than another node: see the logs of both"
  - interval: 1m
    input_series:
      - series: 'skerry_disk_low{instance="core-1"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: SkerryDiskLow
        exp_alerts:
          - exp_labels: { severity: "page", instance: "core-1" }
            exp_annotations:
              summary: "core-1 refuses writes: free some disk space"
  - interval: 1m
    input_series:
      - series: 'skerry_certificate_expiry_seconds{file="node-1.pem", instance="core-1"}'
        values: '1000000x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: SkerryCertificateExpires
        exp_alerts:
          - exp_labels: { severity: "ticket", file: "node-1.pem", instance: "core-1" }
            exp_annotations:
              summary: "node-1.pem on core-1 expires within two weeks: renew it"
  - interval: 1m
    input_series:
      - series: 'skerry_archive_lag_seconds{shard="0"}'
        values: '900x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: SkerryArchiveLags
        exp_alerts:
          - exp_labels: { severity: "page", shard: "0" }
            exp_annotations:
              summary: "Shard 0 has not reached the archive for ten minutes: check the store of the backups"
  - interval: 1m
    input_series:
      - series: 'skerry_archive_gaps_logged_total{instance="core-1"}'
        values: '1x100 2x100'
    alert_rule_test:
      - eval_time: 90m
        alertname: SkerryArchiveDamaged
        exp_alerts: []
      - eval_time: 110m
        alertname: SkerryArchiveDamaged
        exp_alerts:
          - exp_labels: { severity: "page", instance: "core-1" }
            exp_annotations:
              summary: "The archive has a gap or a damaged object: the cluster makes a new backup, prove it with skerry backup verify"
      - eval_time: 190m
        alertname: SkerryArchiveDamaged
        exp_alerts: []
      - eval_time: 10m
        alertname: SkerryArchiveDamaged
        exp_alerts:
          - exp_labels: { severity: "page", instance: "core-1" }
            exp_annotations:
              summary: "The archive has a gap or a damaged object: the cluster makes a new backup, prove it with skerry backup verify"
  - interval: 1m
    input_series:
      - series: 'skerry_plugin_divergence_total{instance="core-1"}'
        values: '0x4 3x16'
    alert_rule_test:
      - eval_time: 10m
        alertname: SkerryPluginDiverges
        exp_alerts:
          - exp_labels: { severity: "ticket", instance: "core-1" }
            exp_annotations:
              summary: "A plugin gave different results on two nodes: roll it back, and try its saved inputs"
  - interval: 1m
    input_series:
      - series: 'skerry_plugin_fallbacks_total{instance="core-1", collection="items"}'
        values: '0x4 1x80'
      - series: 'skerry_plugin_fallbacks_total{instance="core-1", collection="rooms"}'
        values: '0x85'
    alert_rule_test:
      - eval_time: 3m
        alertname: SkerryResolverFallsBack
        exp_alerts: []
      - eval_time: 10m
        alertname: SkerryResolverFallsBack
        exp_alerts:
          - exp_labels: { severity: "ticket", collection: "items" }
            exp_annotations:
              summary: "The resolver of items did not decide, so writes may not count: run skerry conflicts list"
      - eval_time: 80m
        alertname: SkerryResolverFallsBack
        exp_alerts: []
  - interval: 1m
    input_series:
      - series: 'skerry_replica_behind_seconds{replica="shop-1"}'
        values: '4000x20'
      - series: 'skerry_replica_silent_seconds{replica="shop-1"}'
        values: '4000x20'
    alert_rule_test:
      - eval_time: 10m
        alertname: SkerryEdgeBehind
        exp_alerts:
          - exp_labels: { severity: "ticket", replica: "shop-1" }
            exp_annotations:
              summary: "The edge shop-1 has not synced for an hour: check its connection"
  - interval: 1m
    input_series:
      - series: 'skerry_build_info{job="skerry",version="1", instance="core-1"}'
        values: '1x1600'
      - series: 'skerry_build_info{job="skerry",version="2", instance="core-2"}'
        values: '1x1600'
    alert_rule_test:
      - eval_time: 1500m
        alertname: SkerryMixedReleases
        exp_alerts:
          - exp_labels: { severity: "ticket" }
            exp_annotations:
              summary: "The nodes have run different releases for a day: finish the upgrade"
  - interval: 1m
    input_series:
      - series: 'skerry_link_in_contact{replica="munich", instance="core-1"}'
        values: '0x100'
      - series: 'skerry_link_in_contact{replica="hamburg", instance="core-1"}'
        values: '1x100'
      - series: 'skerry_link_held_documents{replica="munich", instance="core-1"}'
        values: '0x100'
      - series: 'skerry_link_held_documents{replica="hamburg", instance="core-1"}'
        values: '2x100'
    alert_rule_test:
      - eval_time: 90m
        alertname: SkerryLinkSilent
        exp_alerts:
          - exp_labels: { severity: "ticket", replica: "munich" }
            exp_annotations:
              summary: "The linked cluster munich is out of contact or paused: run skerry replica show"
      - eval_time: 90m
        alertname: SkerryDocumentsHeld
        exp_alerts:
          - exp_labels: { severity: "ticket", replica: "hamburg" }
            exp_annotations:
              summary: "2 documents of the linked cluster hamburg cannot be merged: run skerry replica show"
  - interval: 1m
    input_series:
      - series: 'skerry_replica_stranded{replica="shop-1", instance="core-1"}'
        values: '2x1500'
    alert_rule_test:
      - eval_time: 25h
        alertname: SkerryChangesStranded
        exp_alerts:
          - exp_labels: { severity: "ticket", replica: "shop-1" }
            exp_annotations:
              summary: "2 refused changes wait for a decision at the edge shop-1"
  - interval: 1m
    input_series:
      - series: 'skerry_documents_waiting{collection="orders", instance="core-1"}'
        values: '2x1500'
      - series: 'skerry_documents_waiting{collection="items", instance="core-1"}'
        values: '0x1500'
    alert_rule_test:
      - eval_time: 25h
        alertname: SkerryDocumentsWait
        exp_alerts:
          - exp_labels: { severity: "ticket", collection: "orders" }
            exp_annotations:
              summary: "2 documents of orders wait for a person: run skerry conflicts list"
  - interval: 1m
    input_series:
      - series: 'skerry_raft_term{shard="0", instance="core-1"}'
        values: '1+1x11 12x50'
    alert_rule_test:
      - eval_time: 20m
        alertname: SkerryElectionsRepeat
        exp_alerts:
          - exp_labels: { severity: "ticket", shard: "0" }
            exp_annotations:
              summary: "11 elections in shard 0 within an hour: check the network and the disks"
      - eval_time: 80m
        alertname: SkerryElectionsRepeat
        exp_alerts: []
  # A healthy cluster.
  - interval: 1m
    input_series:
      - series: 'up{job="skerry", instance="core-1"}'
        values: '1x1600'
      - series: 'skerry_raft_leads{shard="0", instance="core-1"}'
        values: '1x1600'
      - series: 'skerry_certificate_expiry_seconds{file="node-1.pem"}'
        values: '9999999x1600'
      - series: 'skerry_build_info{job="skerry",version="1"}'
        values: '1x1600'
      - series: 'skerry_differing_nodes{shard="0"}'
        values: '0x1600'
      - series: 'skerry_disk_low'
        values: '0x1600'
      - series: 'skerry_archive_lag_seconds{shard="0"}'
        values: '0x1600'
      - series: 'skerry_archive_gaps_logged_total'
        values: '0x1600'
      - series: 'skerry_archive_refused'
        values: '0x1600'
      - series: 'skerry_plugin_divergence_total'
        values: '0x1600'
      - series: 'skerry_replica_behind_seconds{replica="shop-1"}'
        values: '0x1600'
      - series: 'skerry_replica_silent_seconds{replica="shop-1"}'
        values: '0x1600'
    alert_rule_test:
      - eval_time: 1500m
        alertname: SkerryNodeDown
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryShardWithoutLeader
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryNodesDiffer
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryDiskLow
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryCertificateExpires
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryArchiveLags
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryArchiveDamaged
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryPluginDiverges
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryEdgeBehind
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryMixedReleases
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryChangesStranded
        exp_alerts: []
      - eval_time: 1500m
        alertname: SkerryElectionsRepeat
        exp_alerts: []
  - interval: 1m
    input_series:
      - series: 'skerry_link_stranded_documents{instance="core-1"}'
        values: '3x120 0x80'
      - series: 'skerry_link_stranded_documents{instance="core-2"}'
        values: '3x120 0x80'
    alert_rule_test:
      - eval_time: 100m
        alertname: SkerryDocumentsStranded
        exp_alerts:
          - exp_labels: { severity: "ticket" }
            exp_annotations:
              summary: "3 documents of linked clusters wait for a decision: run skerry stranded list"
      - eval_time: 3h
        alertname: SkerryDocumentsStranded
        exp_alerts: []
  - interval: 1m
    input_series:
      - series: 'skerry_link_differences_total{instance="core-1"}'
        values: '0x90 1x110'
      - series: 'skerry_link_differences_total{instance="core-2"}'
        values: '_x90 1x110'
      - series: 'skerry_link_differing_views_total{instance="core-3"}'
        values: '0x90 1x110'
      - series: 'skerry_link_differences_total{instance="core-4"}'
        values: '0x200'
    alert_rule_test:
      - eval_time: 100m
        alertname: SkerryClustersDiffer
        exp_alerts:
          - exp_labels: { severity: "page", instance: "core-1" }
            exp_annotations:
              summary: "core-1 has found a difference from a linked cluster: run skerry replica show"
          - exp_labels: { severity: "page", instance: "core-2" }
            exp_annotations:
              summary: "core-2 has found a difference from a linked cluster: run skerry replica show"
          - exp_labels: { severity: "page", instance: "core-3" }
            exp_annotations:
              summary: "core-3 has found a difference from a linked cluster: run skerry replica show"
      - eval_time: 3h
        alertname: SkerryClustersDiffer
        exp_alerts: []
  - interval: 1m
    input_series:
      - series: 'skerry_link_reverts_total{instance="core-1"}'
        values: '0x90 1x110'
      - series: 'skerry_link_reverts_total{instance="core-2"}'
        values: '_x90 1x110'
      - series: 'skerry_link_reverts_total{instance="core-3"}'
        values: '0x10 _x80 1x110'
      - series: 'skerry_link_reverts_total{instance="core-4"}'
        values: '0x200'
    alert_rule_test:
      - eval_time: 100m
        alertname: SkerryClusterReverted
        exp_alerts:
          - exp_labels: { severity: "ticket", instance: "core-1" }
            exp_annotations:
              summary: "The cluster of core-1 was started on an older copy of its folders: run skerry recover, or a write of an edge can count twice"
          - exp_labels: { severity: "ticket", instance: "core-2" }
            exp_annotations:
              summary: "The cluster of core-2 was started on an older copy of its folders: run skerry recover, or a write of an edge can count twice"
          - exp_labels: { severity: "ticket", instance: "core-3" }
            exp_annotations:
              summary: "The cluster of core-3 was started on an older copy of its folders: run skerry recover, or a write of an edge can count twice"
      - eval_time: 3h
        alertname: SkerryClusterReverted
        exp_alerts: []
  - interval: 1m
    input_series:
      - series: 'skerry_restores_open{instance="core-1"}'
        values: '1x10 0x20 1x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: SkerryRestoreOpen
        exp_alerts: []
      - eval_time: 55m
        alertname: SkerryRestoreOpen
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: "The restore of a collection is still open, and keeps transactions out: run skerry status"
  - interval: 1m
    input_series:
      - series: 'skerry_sync_edges{instance="core-1"}'
        values: '3000x30 4000x30'
      - series: 'skerry_sync_edges_limit{instance="core-1"}'
        values: '4096x61'
    alert_rule_test:
      - eval_time: 40m
        alertname: SkerryNodeFull
        exp_alerts: []
      - eval_time: 50m
        alertname: SkerryNodeFull
        exp_alerts:
          - exp_labels: { severity: "ticket", instance: "core-1" }
            exp_annotations:
              summary: "core-1 is near its limit of edges: give it more memory, or add a node"
  - interval: 1m
    input_series:
      - series: 'skerry_maintenance_stalled_seconds{instance="core-1", name="expire"}'
        values: '0+60x130'
    alert_rule_test:
      - eval_time: 110m
        alertname: SkerryMaintenanceStalled
        exp_alerts: []
      - eval_time: 125m
        alertname: SkerryMaintenanceStalled
        exp_alerts:
          - exp_labels: { severity: "ticket", instance: "core-1", name: "expire" }
            exp_annotations:
              summary: "The job expire has not worked on core-1 for two hours: run skerry status"
