# Replaces the AI service in the RingRift web game's Compose files. Needs Compose 2.24 or newer.
# Copy this directory into the game's checkout as `ringrift`. See docs/guides/web-game.md.
#
# To serve your own model, run `ringrift models export hex8_2p:cpu-champion hex8_2p.safetensors`,
# and build an image from this Dockerfile:
#
#     FROM ringrift
#     COPY --chmod=644 hex8_2p.safetensors /
#
# Set AI_IMAGE to that image, and add /hex8_2p.safetensors before `builtin` in `command`. To change
# or roll back the model, change AI_IMAGE and follow the guide's upgrade steps.

x-move-server: &move-server
  image: ${AI_IMAGE:-ringrift}
  command: [serve, builtin, --host, 0.0.0.0, --port, "8001", --allow-unauthenticated]
  init: true
  restart: unless-stopped
  # Accepted requests have 25 s to finish.
  stop_grace_period: 30s
  healthcheck:
    # The image has no curl.
    test:
      - CMD
      - python
      - -c
      - |
        import http.client, sys
        connection = http.client.HTTPConnection("127.0.0.1", 8001, timeout=4)
        connection.request("GET", "/health")
        sys.exit(connection.getresponse().status != 200)
    interval: 10s
    timeout: 5s
    retries: 3
    # On a CPU without the builder's features, the first start compiles the engine.
    start_period: 10m
  deploy:
    resources:
      limits:
        # One worker per GiB. The built-in models need at least 512M.
        memory: ${AI_MEMORY:-2G}
  # The game's development and production files use different networks.
  networks: &networks [default, production-network]

services:
  app:
    environment:
      AI_SERVICE_URL: http://ai-proxy:8001
    depends_on:
      ai-proxy:
        condition: service_started
      ai-service:
        condition: service_healthy
    networks: *networks

  ai-service:
    <<: *move-server
    build: !reset null
    environment: !reset []
    # The server takes no token, so its port must not be published.
    ports: !reset []
    volumes: !reset []

  # Answers while ai-service is replaced, and runs only then.
  ai-standby:
    <<: *move-server
    profiles: [upgrade]

  ai-proxy:
    image: nginx:alpine
    restart: unless-stopped
    volumes:
      - ./ringrift/nginx.conf:/etc/nginx/conf.d/default.conf:ro
    networks: *networks

networks:
  production-network: {}
