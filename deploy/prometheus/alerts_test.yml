# Run with: promtool test rules alerts_test.yml
#
# Each test checks that a rule does not fire early, and then fires only for the unhealthy series.

rule_files:
  - alerts.yml

evaluation_interval: 1m

tests:
  # Fires for all targets are down, but not one target or another job.
  - interval: 1m
    input_series:
      - series: 'up{job="ringrift", instance="a"}'
        values: 0+0x40
      - series: 'up{job="ringrift", instance="b"}'
        values: 0+0x40
      - series: 'up{job="ringrift-other", instance="c"}'
        values: 0+0x40
      - series: 'up{job="ringrift-other", instance="d"}'
        values: 1+0x40
      - series: 'up{job="postgres", instance="e"}'
        values: 0+0x40
    alert_rule_test:
      - alertname: RingriftClusterUnreachable
        eval_time: 1m
        exp_alerts: []
      - alertname: RingriftClusterUnreachable
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: ringrift, severity: critical}
            exp_annotations:
              summary: "Prometheus cannot scrape any node of ringrift"
              fix: >-
                Check the error on the Prometheus targets page. Start the voters if they are
                stopped, or join again if the scraper's certificate has expired.

  # Fires for one target is down, but not the whole cluster.
  - interval: 1m
    input_series:
      - series: 'up{job="ringrift", instance="a"}'
        values: 0+0x40
      - series: 'up{job="ringrift", instance="b"}'
        values: 1+0x40
      - series: 'up{job="ringrift-other", instance="c"}'
        values: 0+0x40
    alert_rule_test:
      - alertname: RingriftTargetDown
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftTargetDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: ringrift, instance: a, severity: warning}
            exp_annotations:
              summary: "Prometheus cannot scrape a"
              fix: >-
                Check the error on the Prometheus targets page, and run `ringrift doctor` on that
                machine.

  # Fires for no node has a quorum, but not an isolated node.
  - interval: 1m
    input_series:
      - series: 'ringrift_voter_quorum_ok{job="ringrift", instance="a"}'
        values: 0+0x40
      - series: 'ringrift_voter_quorum_ok{job="ringrift", instance="b"}'
        values: 0+0x40
      - series: 'ringrift_voter_quorum_ok{job="ringrift-other", instance="c"}'
        values: 0+0x40
      - series: 'ringrift_voter_quorum_ok{job="ringrift-other", instance="d"}'
        values: 1+0x40
    alert_rule_test:
      - alertname: RingriftQuorumLost
        eval_time: 0m
        exp_alerts: []
      - alertname: RingriftQuorumLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: ringrift, severity: critical}
            exp_annotations:
              summary: "ringrift has no quorum"
              fix: >-
                Run `ringrift health` on a surviving voter, and start the voters that it lists. If a
                majority is permanently lost, see docs/guides/recovery.md.

  # Fires for two of three voters, but not four of five or one of one.
  - interval: 1m
    input_series:
      - series: 'ringrift_voters{job="ringrift", instance="a"}'
        values: 3+0x40
      - series: 'ringrift_voters_alive{job="ringrift", instance="a"}'
        values: 2+0x40
      - series: 'ringrift_voters{job="ringrift-other", instance="c"}'
        values: 5+0x40
      - series: 'ringrift_voters_alive{job="ringrift-other", instance="c"}'
        values: 4+0x40
      - series: 'ringrift_voters{job="ringrift-single"}'
        values: 1+0x40
      - series: 'ringrift_voters_alive{job="ringrift-single"}'
        values: 1+0x40
    alert_rule_test:
      - alertname: RingriftQuorumAtRisk
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftQuorumAtRisk
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: ringrift, severity: critical}
            exp_annotations:
              summary: "ringrift loses its quorum if one more voter fails"
              fix: "Run `ringrift health`, then start or replace the voters that are down."

  # Fires for repeated elections, but not one election.
  - interval: 1m
    input_series:
      - series: 'ringrift_term{job="ringrift", instance="a"}'
        values: 1+1x40
      - series: 'ringrift_term{job="ringrift-other", instance="c"}'
        values: 1 2+0x39
    alert_rule_test:
      - alertname: RingriftFrequentElections
        eval_time: 3m
        exp_alerts: []
      - alertname: RingriftFrequentElections
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: ringrift, severity: warning}
            exp_annotations:
              summary: "ringrift held more than three elections in 15 minutes"
              fix: >-
                Check the load and the network between the voters. On a slow network, use `ringrift
                operator timing`.

  # Fires for an unready node, but not a cluster without a quorum.
  - interval: 1m
    input_series:
      - series: 'ringrift_ready{job="ringrift", instance="a"}'
        values: 0+0x40
      - series: 'ringrift_ready{job="ringrift", instance="b"}'
        values: 1+0x40
      - series: 'ringrift_voter_quorum_ok{job="ringrift", instance="b"}'
        values: 1+0x40
      - series: 'ringrift_ready{job="ringrift-other", instance="c"}'
        values: 0+0x40
      - series: 'ringrift_voter_quorum_ok{job="ringrift-other", instance="c"}'
        values: 0+0x40
    alert_rule_test:
      - alertname: RingriftNodeNotReady
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftNodeNotReady
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: ringrift, instance: a, severity: warning}
            exp_annotations:
              summary: "a is not ready although its cluster has a quorum"
              fix: "Run `ringrift health` on that machine."

  # Fires for a problem once, but not a warning or a kind that has its own rule.
  - interval: 1m
    input_series:
      - series: 'ringrift_problems{job="ringrift", instance="a", severity="problem", kind="no_games"}'
        values: 1+0x40
      - series: 'ringrift_problems{job="ringrift", instance="b", severity="problem", kind="no_games"}'
        values: 1+0x40
      - series: 'ringrift_problems{job="ringrift", instance="a", severity="warning", kind="no_stronger"}'
        values: 1+0x40
      - series: 'ringrift_problems{job="ringrift", instance="a", severity="problem", kind="node_away"}'
        values: 1+0x40
      - series: 'ringrift_problems{job="ringrift-other", instance="c", severity="problem"}'
        values: 0+0x40
    alert_rule_test:
      - alertname: RingriftProblem
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftProblem
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: ringrift, kind: no_games, severity: critical}
            exp_annotations:
              summary: "ringrift reports the problem no_games"
              fix: "Run `ringrift health` to see the cause and the fix."

  # Fires for a failing loop, but not gossip, which fails when peers are down.
  - interval: 1m
    input_series:
      - series: 'ringrift_loop_healthy{job="ringrift", instance="a", loop="alerts"}'
        values: 0+0x40
      - series: 'ringrift_loop_healthy{job="ringrift", instance="a", loop="gossip"}'
        values: 0+0x40
      - series: 'ringrift_loop_healthy{job="ringrift", instance="b", loop="alerts"}'
        values: 1+0x40
    alert_rule_test:
      - alertname: RingriftLoopUnhealthy
        eval_time: 14m
        exp_alerts: []
      - alertname: RingriftLoopUnhealthy
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: ringrift, instance: a, loop: alerts, severity: warning}
            exp_annotations:
              summary: "The alerts loop is failing on a"
              fix: "Run `ringrift health` on that machine to see the error."

  # Fires for a dead node once, but not an ephemeral node or one that any voter reaches.
  - interval: 1m
    input_series:
      - series: 'ringrift_node_up{job="ringrift", instance="a", node="n1"}'
        values: 0+0x40
      - series: 'ringrift_node_up{job="ringrift", instance="b", node="n1"}'
        values: 0+0x40
      - series: 'ringrift_node_up{job="ringrift", instance="a", node="n2"}'
        values: 0+0x40
      - series: 'ringrift_node_up{job="ringrift", instance="b", node="n2"}'
        values: 1+0x40
      - series: 'ringrift_node_up{job="ringrift", instance="a", node="n3"}'
        values: 0+0x40
      - series: 'ringrift_node_ephemeral{job="ringrift", instance="a", node="n3"}'
        values: 1+0x40
    alert_rule_test:
      - alertname: RingriftNodeDown
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftNodeDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: ringrift, node: n1, severity: warning}
            exp_annotations:
              summary: "n1 is down"
              fix: >-
                Start it or, if it is permanently lost, follow the steps in `ringrift health` to
                remove it.

  # Fires for 4 GB free, but not 6 GB.
  - interval: 1m
    input_series:
      - series: 'ringrift_node_disk_free_bytes{job="ringrift", instance="a", node="n1"}'
        values: 4000000000+0x40
      - series: 'ringrift_node_disk_free_bytes{job="ringrift", instance="a", node="n2"}'
        values: 6000000000+0x40
    alert_rule_test:
      - alertname: RingriftDiskSpaceLow
        eval_time: 9m
        exp_alerts: []
      - alertname: RingriftDiskSpaceLow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: ringrift, node: n1, severity: warning}
            exp_annotations:
              summary: "n1 has less than 5 GB of free disk space"
              fix: "Free disk space. By default, a node claims no work with less than 2 GB free."

  # Fires for 85% memory usage, but not 75%.
  - interval: 1m
    input_series:
      - series: 'ringrift_node_memory_usage_ratio{job="ringrift", instance="a", node="n1"}'
        values: 0.85+0x40
      - series: 'ringrift_node_memory_usage_ratio{job="ringrift", instance="a", node="n2"}'
        values: 0.75+0x40
    alert_rule_test:
      - alertname: RingriftMemoryHigh
        eval_time: 9m
        exp_alerts: []
      - alertname: RingriftMemoryHigh
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: ringrift, node: n1, severity: warning}
            exp_annotations:
              summary: "n1 uses more than 80% of its memory"
              fix: "Stop other programs on that machine, or lower its worker.slots."

  # Fires for a node that stays down, but not a restart.
  - interval: 1m
    input_series:
      - series: 'ringrift_sentinel_node_responding{job="ringrift", instance="a"}'
        values: 0+0x40
      - series: 'ringrift_sentinel_node_responding{job="ringrift", instance="b"}'
        values: 1 1 0 0 1+0x36
    alert_rule_test:
      - alertname: RingriftNodeUnresponsive
        eval_time: 2m
        exp_alerts: []
      - alertname: RingriftNodeUnresponsive
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: ringrift, instance: a, severity: critical}
            exp_annotations:
              summary: "The node supervised by a is down or hung"
              fix: "Run `ringrift logs` and `ringrift doctor` on that machine."

  # Fires for repeated restarts, but not one restart.
  - interval: 1m
    input_series:
      - series: 'ringrift_sentinel_restarts_total{job="ringrift", instance="a"}'
        values: 0+1x40
      - series: 'ringrift_sentinel_restarts_total{job="ringrift", instance="b"}'
        values: 0 0 1+0x38
    alert_rule_test:
      - alertname: RingriftNodeRestarting
        eval_time: 2m
        exp_alerts: []
      - alertname: RingriftNodeRestarting
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: ringrift, instance: a, severity: warning}
            exp_annotations:
              summary: "The node supervised by a restarts repeatedly"
              fix: "Run `ringrift logs` on that machine to see why it exits."

  # Fires for unavailable files, but not the view of an isolated node.
  - interval: 1m
    input_series:
      - series: 'ringrift_files_unavailable{job="ringrift", instance="a"}'
        values: 2+0x40
      - series: 'ringrift_files_unavailable{job="ringrift-other", instance="c"}'
        values: 9+0x40
      - series: 'ringrift_files_unavailable{job="ringrift-other", instance="d"}'
        values: 0+0x40
    alert_rule_test:
      - alertname: RingriftFilesUnavailable
        eval_time: 9m
        exp_alerts: []
      - alertname: RingriftFilesUnavailable
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: ringrift, severity: critical}
            exp_annotations:
              summary: "ringrift needs files that have no reachable replica"
              fix: >-
                Start the nodes that are down. A node with backup.to set recovers the files that are
                in its backup.

  # Fires for a lasting backlog, but not new files.
  - interval: 1m
    input_series:
      - series: 'ringrift_files_under_replicated{job="ringrift", instance="a"}'
        values: 2+0x40
      - series: 'ringrift_files_under_replicated{job="ringrift-other", instance="c"}'
        values: 1+0x15 0 1+0x23
    alert_rule_test:
      - alertname: RingriftFilesUnderReplicated
        eval_time: 29m
        exp_alerts: []
      - alertname: RingriftFilesUnderReplicated
        eval_time: 31m
        exp_alerts:
          - exp_labels: {job: ringrift, severity: warning}
            exp_annotations:
              summary: "ringrift has had under-replicated files for 30 minutes"
              fix: >-
                Check the free disk space on each node, and raise peers.replication_bytes_per_s if
                replication is slow.

  # Fires for an age of more than three intervals, but not less.
  - interval: 1m
    input_series:
      - series: 'ringrift_backup_age_seconds{job="ringrift", instance="a", node="n1"}'
        values: 2000+0x40
      - series: 'ringrift_backup_interval_seconds{job="ringrift", instance="a", node="n1"}'
        values: 600+0x40
      - series: 'ringrift_backup_age_seconds{job="ringrift", instance="a", node="n2"}'
        values: 2000+0x40
      - series: 'ringrift_backup_interval_seconds{job="ringrift", instance="a", node="n2"}'
        values: 3600+0x40
    alert_rule_test:
      - alertname: RingriftBackupOverdue
        eval_time: 29m
        exp_alerts: []
      - alertname: RingriftBackupOverdue
        eval_time: 31m
        exp_alerts:
          - exp_labels: {job: ringrift, node: n1, severity: warning}
            exp_annotations:
              summary: "The backup on n1 is overdue"
              fix: "Run `ringrift backup status` on that machine."

  # Fires for a configured backup that never completed, but not one that did.
  - interval: 1m
    input_series:
      - series: 'ringrift_backup_interval_seconds{job="ringrift", instance="a", node="n1"}'
        values: 600+0x130
      - series: 'ringrift_backup_interval_seconds{job="ringrift", instance="a", node="n2"}'
        values: 600+0x130
      - series: 'ringrift_backup_age_seconds{job="ringrift", instance="a", node="n2"}'
        values: 60+0x130
    alert_rule_test:
      - alertname: RingriftBackupMissing
        eval_time: 119m
        exp_alerts: []
      - alertname: RingriftBackupMissing
        eval_time: 121m
        exp_alerts:
          - exp_labels: {job: ringrift, node: n1, severity: warning}
            exp_annotations:
              summary: "n1 has not completed a backup"
              fix: "Run `ringrift backup status` on that machine."

  # Fires for 6 days left, but not 10 days.
  - interval: 1m
    input_series:
      - series: 'ringrift_node_certificate_expiry_seconds{job="ringrift", instance="a", node="n1"}'
        values: 518400+0x40
      - series: 'ringrift_node_certificate_expiry_seconds{job="ringrift", instance="a", node="n2"}'
        values: 864000+0x40
    alert_rule_test:
      - alertname: RingriftNodeCertificateExpiring
        eval_time: 14m
        exp_alerts: []
      - alertname: RingriftNodeCertificateExpiring
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: ringrift, node: n1, severity: warning}
            exp_annotations:
              summary: "The certificate of n1 expires within 7 days"
              fix: >-
                Automatic renewal needs a reachable signer. Start one, or add one with `ringrift
                operator authority`.

  # Fires for 6 days left, but not 10 days.
  - interval: 1m
    input_series:
      - series: 'ringrift_scraper_certificate_expiry_seconds{job="ringrift", instance="a"}'
        values: 518400+0x40
      - series: 'ringrift_scraper_certificate_expiry_seconds{job="ringrift-other", instance="c"}'
        values: 864000+0x40
    alert_rule_test:
      - alertname: RingriftScraperCertificateExpiring
        eval_time: 14m
        exp_alerts: []
      - alertname: RingriftScraperCertificateExpiring
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: ringrift, severity: warning}
            exp_annotations:
              summary: "The certificate that Prometheus uses for ringrift expires within 7 days"
              fix: "Run the renewal command in docs/guides/monitoring.md, and check its cron job."
