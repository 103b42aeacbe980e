# Three voters and a pool of CPU workers. See docs/guides/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - voters.yaml
  - workers.yaml
configMapGenerator:
  - name: ringrift
    literals:
      - RINGRIFT_HTTP_PROBE_PORT=8771
      - RINGRIFT_DISCOVERY_MDNS=false
      - RINGRIFT_DISCOVERY_TAILSCALE=false
