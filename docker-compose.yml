# Three onced nodes, each with a gateway in front of a test service. docs/quickstart.md shows how to use them.
#
#   docker compose up --build     builds onced in a container and starts everything
#   scripts/compose-up            does the same with the local Go toolchain, and waits until the nodes are ready;
#                                 run it again to update one node at a time
#   docker compose down           stops everything and keeps the data (--volumes deletes it)
#
# The API does not require tokens here, so every port is published on loopback only. See deploy/compose/onced.yaml.

x-onced: &onced
  image: ${ONCED_IMAGE:-onced:local}
  build:
    context: .
    dockerfile: deploy/Dockerfile
    target: ${ONCED_BUILD:-source}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *onced
  command: [serve, --config, /etc/onced/onced.yaml]
  restart: unless-stopped
  # Compose stops the nodes before the service that they depend on, so their running requests finish.
  depends_on: {secret: {condition: service_completed_successfully}, provider: {condition: service_started}}
  # Lets a gateway reach a service on the host. Only Docker Desktop defines this name by itself.
  extra_hosts: ["host.docker.internal:host-gateway"]
  # shutdown_delay (8 s behind a load balancer), the longest route timeout, and 10 s to hand over leadership.
  stop_grace_period: 50s

services:
  n1:
    <<: *node
    environment: {ONCED_NODE_ID: n1}
    volumes: ["n1:/var/lib/onced", "secret:/etc/onced-secret:ro", "./deploy/compose:/etc/onced:ro"]
    ports: ["${N1_GATEWAY:-127.0.0.1:8081}:8080", "${N1_API:-127.0.0.1:8491}:8480"]
  n2:
    <<: *node
    environment: {ONCED_NODE_ID: n2}
    volumes: ["n2:/var/lib/onced", "secret:/etc/onced-secret:ro", "./deploy/compose:/etc/onced:ro"]
    ports: ["${N2_GATEWAY:-127.0.0.1:8082}:8080", "${N2_API:-127.0.0.1:8492}:8480"]
  n3:
    <<: *node
    environment: {ONCED_NODE_ID: n3}
    volumes: ["n3:/var/lib/onced", "secret:/etc/onced-secret:ro", "./deploy/compose:/etc/onced:ro"]
    ports: ["${N3_GATEWAY:-127.0.0.1:8083}:8080", "${N3_API:-127.0.0.1:8493}:8480"]

  # Creates the secret that the nodes share, unless the volume already has one.
  secret:
    <<: *onced
    command: [secret, /var/lib/onced/secret]
    volumes: ["secret:/var/lib/onced"]

  # The protected service. It accepts every charge, does not detect duplicates, and counts.
  provider:
    <<: *onced
    command: [provider, --addr, "0.0.0.0:3000"]
    restart: unless-stopped
    healthcheck:
      test: [CMD, /onced, status, --ready, --nodes, "http://127.0.0.1:3000"]
    ports: ["${PROVIDER:-127.0.0.1:3000}:3000"]

volumes:
  n1:
  n2:
  n3:
  secret:
