# Run with: promtool test rules serve_alerts_test.yml

rule_files:
  - serve_alerts.yml

evaluation_interval: 1m

tests:
  # Fires when the last server stops, but not while only the standby is down.
  - interval: 1m
    input_series:
      - series: 'up{job="move-server", instance="a"}'
        values: 1+0x4 0+0x9
      - series: 'up{job="move-server", instance="standby"}'
        values: 0+0x14
    alert_rule_test:
      - alertname: RingriftMoveServerDown
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftMoveServerDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: move-server, severity: critical}
            exp_annotations:
              summary: "No move server is running, so the game plays fallback moves"
              fix: "Read the server's log, and start it."

  # Fires if Prometheus has no move server among its targets.
  - interval: 1m
    input_series:
      - series: 'up{job="move-server", instance="a"}'
        values: 1+0x4 stale
    alert_rule_test:
      - alertname: RingriftMoveServerDown
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftMoveServerDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: move-server, severity: critical}
            exp_annotations:
              summary: "No move server is running, so the game plays fallback moves"
              fix: "Read the server's log, and start it."

  # Fires for a restart between two scrapes, but not for an upgrade with a standby.
  - interval: 1m
    input_series:
      - series: 'ringrift_serve_start_time_seconds{job="move-server", instance="a"}'
        values: 1+0x2 180+0x16 1200+0x9
      - series: 'ringrift_serve_start_time_seconds{job="move-server", instance="standby"}'
        values: _ _ 100+0x2 stale
    alert_rule_test:
      - alertname: RingriftMoveServerRestarted
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftMoveServerRestarted
        eval_time: 12m
        exp_alerts: []
      - alertname: RingriftMoveServerRestarted
        eval_time: 21m
        exp_alerts:
          - exp_labels: {job: move-server, instance: a, severity: warning}
            exp_annotations:
              summary: "a restarted while no standby was running"
              fix: "Read the server's log. To upgrade, follow docs/guides/web-game.md."

  # Fires for the first impossible state.
  - interval: 1m
    input_series:
      - series: 'ringrift_serve_null_moves_total{job="move-server", instance="a", reason="invalid_position"}'
        values: 0+0x4 1+0x9
      - series: 'ringrift_serve_null_moves_total{job="move-server", instance="a", reason="loading"}'
        values: 0+0x14
    alert_rule_test:
      - alertname: RingriftNullMoves
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftNullMoves
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: move-server, reason: invalid_position, severity: warning}
            exp_annotations:
              summary: "The game played fallback moves because of invalid_position"
              fix: "Search the server's log for `returned no move`."

  # Fires for an oversized move request, but not for a failover or a dropped evaluation.
  - interval: 1m
    input_series:
      - series: 'ringrift_serve_requests_total{job="move-server", instance="a", route="/ai/move", status="413"}'
        values: 0+0x4 1+0x9
      - series: 'ringrift_serve_requests_total{job="move-server", instance="a", route="/ai/move", status="200"}'
        values: 0+9x14
      - series: 'ringrift_serve_requests_total{job="move-server", instance="a", route="/ai/move", status="503"}'
        values: 0+9x14
      - series: 'ringrift_serve_requests_total{job="move-server", instance="a", route="/ai/evaluate_position", status="429"}'
        values: 0+9x14
    alert_rule_test:
      - alertname: RingriftMovesRefused
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftMovesRefused
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: move-server, route: "/ai/move", status: "413", severity: critical}
            exp_annotations:
              summary: "Requests to /ai/move got status 413"
              fix: "Search the server's log for `refused a request`."

  # Fires for a full queue, but not for a client's illegal move.
  - interval: 1m
    input_series:
      - series: 'ringrift_serve_requests_total{job="move-server", instance="a", route="/move", status="429"}'
        values: 0+0x4 1+0x9
      - series: 'ringrift_serve_requests_total{job="move-server", instance="a", route="/move", status="422"}'
        values: 0+9x14
    alert_rule_test:
      - alertname: RingriftMovesRefused
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftMovesRefused
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: move-server, route: "/move", status: "429", severity: critical}
            exp_annotations:
              summary: "Requests to /move got status 429"
              fix: "Search the server's log for `refused a request`."

  # Fires for the first dropped connection.
  - interval: 1m
    input_series:
      - series: 'ringrift_serve_dropped_connections_total{job="move-server", instance="a"}'
        values: 0+0x4 1+0x9
    alert_rule_test:
      - alertname: RingriftConnectionsDropped
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftConnectionsDropped
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: move-server, instance: a, severity: warning}
            exp_annotations:
              summary: "a closed connections at its limit"
              fix: "Find the client that holds them, or raise --max-queue."

  # Fires for the first failed worker.
  - interval: 1m
    input_series:
      - series: 'ringrift_serve_worker_restarts_total{job="move-server", instance="a"}'
        values: 0+0x4 1+0x9
    alert_rule_test:
      - alertname: RingriftMoveWorkerFailed
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftMoveWorkerFailed
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: move-server, instance: a, severity: warning}
            exp_annotations:
              summary: "A worker of a crashed or hung"
              fix: "Search the server's log for `restarting a worker`."

  # Fires if searches keep lacking memory.
  - interval: 1m
    input_series:
      - series: 'ringrift_serve_memory_limited_searches_total{job="move-server", instance="a"}'
        values: 0+1x40
    alert_rule_test:
      - alertname: RingriftSearchLacksMemory
        eval_time: 20m
        exp_alerts: []
      - alertname: RingriftSearchLacksMemory
        eval_time: 35m
        exp_alerts:
          - exp_labels: {job: move-server, instance: a, severity: warning}
            exp_annotations:
              summary: "a shortens its searches to fit its memory limit"
              fix: "Raise the limit, or lower --workers."

  # Fires once for all models that stay stale.
  - interval: 1m
    input_series:
      - series: 'ringrift_serve_model_stale{job="move-server", instance="a", config="hex8_2p"}'
        values: 1+0x20
      - series: 'ringrift_serve_model_stale{job="move-server", instance="a", config="hex8_3p"}'
        values: 1+0x20
      - series: 'ringrift_serve_model_stale{job="move-server", instance="b", config="hex8_2p"}'
        values: 0+0x20
    alert_rule_test:
      - alertname: RingriftServedModelStale
        eval_time: 14m
        exp_alerts: []
      - alertname: RingriftServedModelStale
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: move-server, instance: a, severity: warning}
            exp_annotations:
              summary: "a cannot update its models"
              fix: "Read the errors in its /status."

  # Fires for requests that a proxy refuses, which only the game can count.
  - interval: 1m
    input_series:
      - series: 'ringrift_ai_fallback_total{job="game", instance="app", reason="client_error"}'
        values: 1+0x4 6+0x9
    alert_rule_test:
      - alertname: RingriftGameFallbacks
        eval_time: 4m
        exp_alerts: []
      - alertname: RingriftGameFallbacks
        eval_time: 5m
        exp_alerts:
          - exp_labels: {reason: client_error, severity: warning}
            exp_annotations:
              summary: "The game reports fallback moves because of client_error"
              fix: "If no other alert fires, check the proxy's log and its body limit."
