# Prometheus alert rules for `ringrift serve`. Scrape its servers in a job named move-server.
# Test changes with: promtool test rules serve_alerts_test.yml

groups:
  - name: ringrift-move-server
    rules:
      # A standby runs only during upgrades, so one server is enough.
      - alert: RingriftMoveServerDown
        expr: max by (job) (up{job="move-server"}) == 0 or absent(up{job="move-server"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No move server is running, so the game plays fallback moves"
          fix: "Read the server's log, and start it."

      # A restart can fit between two scrapes, yet it stops the game's requests for a minute.
      - alert: RingriftMoveServerRestarted
        expr: |
          changes(ringrift_serve_start_time_seconds[10m]) > 0
          unless on (job)
          count by (job) (count_over_time(ringrift_serve_start_time_seconds[10m])) > 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} restarted while no standby was running"
          fix: "Read the server's log. To upgrade, follow docs/guides/web-game.md."

      - alert: RingriftNullMoves
        expr: sum by (job, reason) (increase(ringrift_serve_null_moves_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "The game played fallback moves because of {{ $labels.reason }}"
          fix: "Search the server's log for `returned no move`."

      # /ai/move returns status 503 only to a proxy that passes the request to the standby.
      - alert: RingriftMovesRefused
        expr: |
          sum by (job, route, status) (
            increase(ringrift_serve_requests_total{route="/ai/move", status!~"200|503"}[10m])
            or
            increase(ringrift_serve_requests_total{route="/move", status=~"429|5.."}[10m])
          ) > 0
        labels:
          severity: critical
        annotations:
          summary: "Requests to {{ $labels.route }} got status {{ $labels.status }}"
          fix: "Search the server's log for `refused a request`."

      - alert: RingriftConnectionsDropped
        expr: increase(ringrift_serve_dropped_connections_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} closed connections at its limit"
          fix: "Find the client that holds them, or raise --max-queue."

      - alert: RingriftMoveWorkerFailed
        expr: increase(ringrift_serve_worker_restarts_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "A worker of {{ $labels.instance }} crashed or hung"
          fix: "Search the server's log for `restarting a worker`."

      - alert: RingriftSearchLacksMemory
        expr: increase(ringrift_serve_memory_limited_searches_total[10m]) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} shortens its searches to fit its memory limit"
          fix: "Raise the limit, or lower --workers."

      - alert: RingriftServedModelStale
        expr: count by (job, instance) (ringrift_serve_model_stale == 1)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot update its models"
          fix: "Read the errors in its /status."

      # The web game exports this counter. Only it shows the requests that never reach the server.
      - alert: RingriftGameFallbacks
        expr: sum by (reason) (increase(ringrift_ai_fallback_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "The game reports fallback moves because of {{ $labels.reason }}"
          fix: "If no other alert fires, check the proxy's log and its body limit."
