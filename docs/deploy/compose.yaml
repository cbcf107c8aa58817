# Three nodes on one machine, with a table and locks. The cookie comes from the caller's environment.
name: clusterluck

x-node: &node
  image: clusterluck
  # The service `ash` builds the image, and the others use it.
  pull_policy: never
  # For your own program, take the files in the folder `app`.
  command: ["start", "--table", "people", "--locks", "ash,birch,cedar"]
  restart: unless-stopped
  # Longer than CLUSTERLUCK_GRACE.
  stop_grace_period: 30s
  # See Sizing in the guide.
  mem_reservation: 1g
  healthcheck:
    # Docker has no HTTP probes. This command gives the same answer as `GET /ready`.
    test: ["CMD", "clusterluck", "ping", "--ready"]
    interval: 10s
    start_period: 5m

x-environment: &environment
  CLUSTERLUCK_COOKIE: ${CLUSTERLUCK_COOKIE:?set it to 64 hexadecimal digits}
  CLUSTERLUCK_MEET: ash:7022,birch:7022,cedar:7022
  CLUSTERLUCK_GRACE: 25s

services:
  ash:
    <<: *node
    build:
      context: ../..
      dockerfile: docs/deploy/Dockerfile
      args:
        CLUSTERLUCK_BUILD_COMMIT: ${CLUSTERLUCK_BUILD_COMMIT:-}
    environment:
      <<: *environment
      CLUSTERLUCK_ID: ash
      CLUSTERLUCK_ADVERTISE: ash:7022
    volumes: ["ash:/data"]
  birch:
    <<: *node
    environment:
      <<: *environment
      CLUSTERLUCK_ID: birch
      CLUSTERLUCK_ADVERTISE: birch:7022
    volumes: ["birch:/data"]
  cedar:
    <<: *node
    environment:
      <<: *environment
      CLUSTERLUCK_ID: cedar
      CLUSTERLUCK_ADVERTISE: cedar:7022
    volumes: ["cedar:/data"]

volumes:
  ash:
  birch:
  cedar:
