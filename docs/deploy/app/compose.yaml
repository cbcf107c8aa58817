# Three nodes of your program on one machine, with a durable store and its archive. The cookie comes from the caller's environment.
x-node: &node
  image: ${COMPOSE_PROJECT_NAME}-app
  # The service `ash` builds the image, and the others use it.
  pull_policy: never
  # With any image, it reaps the processes that a killed task leaves behind.
  init: true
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
  # The node that founds the store at the first start. `App::founder` in your code would override it.
  CLUSTERLUCK_DURABLE: ash
  # Nodes with empty volumes do not become ready while this is missing or has a store. A new or restored store needs another folder.
  CLUSTERLUCK_ARCHIVE: /archive/store
  CLUSTERLUCK_LISTEN: 0.0.0.0:7022
  CLUSTERLUCK_METRICS_LISTEN: 0.0.0.0:9122
  CLUSTERLUCK_GRACE: 25s
  # From the caller's environment. A project from `clusterluck new` does not start without it.
  API_TOKEN:

services:
  ash:
    <<: *node
    build:
      context: .
      additional_contexts:
        checkout: ../clusterluck
    environment:
      <<: *environment
      CLUSTERLUCK_ID: ash
      CLUSTERLUCK_ADVERTISE: ash:7022
    volumes: ["ash:/data", "archive:/archive"]
  birch:
    <<: *node
    environment:
      <<: *environment
      CLUSTERLUCK_ID: birch
      CLUSTERLUCK_ADVERTISE: birch:7022
    volumes: ["birch:/data", "archive:/archive"]
  cedar:
    <<: *node
    environment:
      <<: *environment
      CLUSTERLUCK_ID: cedar
      CLUSTERLUCK_ADVERTISE: cedar:7022
    volumes: ["cedar:/data", "archive:/archive"]
  # It runs the tasks of workflows, and starts only when a command names it.
  worker:
    profiles:
      - workers
    # Its own image, so that nodes and workers are deployed apart.
    build:
      context: .
      additional_contexts:
        checkout: ../clusterluck
    command: app worker
    # The health check of an image is for a node.
    healthcheck:
      disable: true
    init: true
    restart: unless-stopped
    # Longer than the timeout of the longest task. A worker exits as soon as its tasks have ended.
    stop_grace_period: 65m
    # For all its slots. It keeps one bad input from taking the memory of the nodes.
    mem_limit: 2g
    environment:
      CLUSTERLUCK_COOKIE: ${CLUSTERLUCK_COOKIE:?set it to 64 hexadecimal digits}
      CLUSTERLUCK_MEET: ash:7022,birch:7022,cedar:7022

volumes:
  ash:
  birch:
  cedar:
  # All nodes share it. In production, put it on another disk or machine.
  archive:
