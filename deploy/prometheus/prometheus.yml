# An example Prometheus configuration for ringrift. See docs/guides/monitoring.md.
#
# Use one job for each cluster. The alert rules expect job names that start with "ringrift".

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # The voters export metrics for every node, including workers behind NAT.
  - job_name: ringrift
    scheme: https
    tls_config:
      # Created by: ringrift join VIEWER_TOKEN --data /var/lib/prometheus/ringrift
      ca_file: /var/lib/prometheus/ringrift/tls/root.pem
      cert_file: /var/lib/prometheus/ringrift/tls/node.pem
      key_file: /var/lib/prometheus/ringrift/tls/node.key
      # Every node's certificate has this name. It needs no DNS record.
      server_name: node.ringrift.internal
    static_configs:
      - targets: ["voter-1:8775", "voter-2:8775", "voter-3:8775"]

  # The sentinel listens only on loopback. Enable this job if Prometheus runs on a node's machine.
  # - job_name: ringrift-sentinel
  #   static_configs:
  #     - targets: ["127.0.0.1:8790"]

  # For `ringrift serve`, enable this job and add serve_alerts.yml to rule_files.
  # - job_name: move-server
  #   static_configs:
  #     - targets: ["ai-service:8001", "ai-standby:8001"]
