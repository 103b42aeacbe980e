# Prometheus alert rules for ringrift. Test changes with: promtool test rules alerts_test.yml
#
# A job is one cluster. Every scraped node exports the cluster-wide series, so rules aggregate them
# and fire once. Where views can differ, rules use the healthiest, so that an isolated node does not
# report the rest of the cluster as down.

groups:
  - name: ringrift-availability
    rules:
      - alert: RingriftClusterUnreachable
        expr: max by (job) (up{job=~"ringrift.*", job!~".*sentinel"}) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape any node of {{ $labels.job }}"
          fix: >-
            Check the error on the Prometheus targets page. Start the voters if they are stopped, or
            join again if the scraper's certificate has expired.

      - alert: RingriftTargetDown
        expr: |
          up{job=~"ringrift.*"} == 0
          unless on (job)
          max by (job) (up{job!~".*sentinel"}) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          fix: >-
            Check the error on the Prometheus targets page, and run `ringrift doctor` on that
            machine.

      - alert: RingriftQuorumLost
        expr: max by (job) (ringrift_voter_quorum_ok) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no quorum"
          fix: >-
            Run `ringrift health` on a surviving voter, and start the voters that it lists. If a
            majority is permanently lost, see docs/guides/recovery.md.

      - alert: RingriftQuorumAtRisk
        expr: |
          max by (job) (ringrift_voters_alive) == floor(max by (job) (ringrift_voters) / 2) + 1
          and
          max by (job) (ringrift_voters_alive) < max by (job) (ringrift_voters)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} loses its quorum if one more voter fails"
          fix: "Run `ringrift health`, then start or replace the voters that are down."

      - alert: RingriftFrequentElections
        expr: max by (job) (changes(ringrift_term[15m])) > 3
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} held more than three elections in 15 minutes"
          fix: >-
            Check the load and the network between the voters. On a slow network, use `ringrift
            operator timing`.

      - alert: RingriftNodeNotReady
        expr: |
          ringrift_ready == 0
          and on (job)
          max by (job) (ringrift_voter_quorum_ok) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready although its cluster has a quorum"
          fix: "Run `ringrift health` on that machine."

      - alert: RingriftProblem
        expr: |
          max by (job, kind) (
            ringrift_problems{severity="problem", kind!~"quorum_lost|no_leader|node_away"}
          ) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} reports the problem {{ $labels.kind }}"
          fix: "Run `ringrift health` to see the cause and the fix."

      - alert: RingriftLoopUnhealthy
        expr: ringrift_loop_healthy{loop!="gossip"} == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.loop }} loop is failing on {{ $labels.instance }}"
          fix: "Run `ringrift health` on that machine to see the error."

  - name: ringrift-nodes
    rules:
      - alert: RingriftNodeDown
        expr: |
          max by (job, node) (ringrift_node_up) == 0
          unless
          max by (job, node) (ringrift_node_ephemeral) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} is down"
          fix: >-
            Start it or, if it is permanently lost, follow the steps in `ringrift health` to remove
            it.

      - alert: RingriftDiskSpaceLow
        expr: max by (job, node) (ringrift_node_disk_free_bytes) < 5e9
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} has less than 5 GB of free disk space"
          fix: "Free disk space. By default, a node claims no work with less than 2 GB free."

      - alert: RingriftMemoryHigh
        expr: max by (job, node) (ringrift_node_memory_usage_ratio) > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} uses more than 80% of its memory"
          fix: "Stop other programs on that machine, or lower its worker.slots."

      - alert: RingriftNodeUnresponsive
        expr: ringrift_sentinel_node_responding == 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "The node supervised by {{ $labels.instance }} is down or hung"
          fix: "Run `ringrift logs` and `ringrift doctor` on that machine."

      - alert: RingriftNodeRestarting
        expr: increase(ringrift_sentinel_restarts_total[30m]) > 3
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The node supervised by {{ $labels.instance }} restarts repeatedly"
          fix: "Run `ringrift logs` on that machine to see why it exits."

  - name: ringrift-data
    rules:
      - alert: RingriftFilesUnavailable
        expr: min by (job) (ringrift_files_unavailable) > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} needs files that have no reachable replica"
          fix: >-
            Start the nodes that are down. A node with backup.to set recovers the files that are in
            its backup.

      - alert: RingriftFilesUnderReplicated
        expr: min by (job) (ringrift_files_under_replicated) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has had under-replicated files for 30 minutes"
          fix: >-
            Check the free disk space on each node, and raise peers.replication_bytes_per_s if
            replication is slow.

      - alert: RingriftBackupOverdue
        expr: |
          min by (job, node) (ringrift_backup_age_seconds)
          >
          3 * max by (job, node) (ringrift_backup_interval_seconds)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The backup on {{ $labels.node }} is overdue"
          fix: "Run `ringrift backup status` on that machine."

      - alert: RingriftBackupMissing
        expr: |
          max by (job, node) (ringrift_backup_interval_seconds)
          unless
          min by (job, node) (ringrift_backup_age_seconds)
        for: 2h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} has not completed a backup"
          fix: "Run `ringrift backup status` on that machine."

  - name: ringrift-certificates
    rules:
      - alert: RingriftNodeCertificateExpiring
        expr: max by (job, node) (ringrift_node_certificate_expiry_seconds) < 7 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.node }} expires within 7 days"
          fix: >-
            Automatic renewal needs a reachable signer. Start one, or add one with `ringrift
            operator authority`.

      - alert: RingriftScraperCertificateExpiring
        expr: max by (job) (ringrift_scraper_certificate_expiry_seconds) < 7 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            The certificate that Prometheus uses for {{ $labels.job }} expires within 7 days
          fix: "Run the renewal command in docs/guides/monitoring.md, and check its cron job."
