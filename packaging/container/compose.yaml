# Three nodes on localhost:4001, 4003 and 4005. Build the image first: see docs/install.md.
# The user is admin, and `docker compose exec node1 cat /etc/ferrolite/password` prints its password.
# `--profile replica` adds a read replica on 4007, and `--profile edge` an edge replica on 4009.
name: ferrolite

x-container: &container
  image: ${FERROLITE_IMAGE:-ferrolite}
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

x-node: &node
  <<: *container
  environment:
    FERROLITE_PASSWORD_FILE: /etc/ferrolite/password
  command:
    - -bootstrap-expect=3
    - -join=node1:4002,node2:4002,node3:4002
    - -cluster-key=/etc/ferrolite/cluster.key
  depends_on:
    key:
      condition: service_completed_successfully
  restart: unless-stopped
  stop_grace_period: 30s

services:
  # Makes the cluster key and the password at the first start, and exits. FERROLITE_PASSWORD sets a password of your own.
  key:
    <<: *container
    command:
      - sh
      - -ec
      - |
        umask 077
        keep() { sync new && mv new "$$1"; }
        test -s cluster.key || { ferrolite key >new; keep cluster.key; }
        test -s password || { od -An -N16 -tx1 /dev/urandom | tr -d ' ' >new; keep password; }
        test -z "$$FERROLITE_PASSWORD" || { printenv FERROLITE_PASSWORD >new; keep password; }
    environment: [FERROLITE_PASSWORD]
    network_mode: none
    healthcheck:
      disable: true
    volumes: ["key:/rqlite/file"]
  node1:
    <<: *node
    hostname: node1
    ports: ["127.0.0.1:${FERROLITE_PORT_1:-4001}:4001"]
    volumes: ["data1:/rqlite/file", "key:/etc/ferrolite:ro"]
  node2:
    <<: *node
    hostname: node2
    ports: ["127.0.0.1:${FERROLITE_PORT_2:-4003}:4001"]
    volumes: ["data2:/rqlite/file", "key:/etc/ferrolite:ro"]
  node3:
    <<: *node
    hostname: node3
    ports: ["127.0.0.1:${FERROLITE_PORT_3:-4005}:4001"]
    volumes: ["data3:/rqlite/file", "key:/etc/ferrolite:ro"]
  replica:
    <<: *node
    profiles: [replica]
    hostname: replica
    command:
      - -raft-non-voter
      - -join=node1:4002,node2:4002,node3:4002
      - -cluster-key=/etc/ferrolite/cluster.key
    ports: ["127.0.0.1:${FERROLITE_PORT_REPLICA:-4007}:4001"]
    volumes: ["replica:/rqlite/file", "key:/etc/ferrolite:ro"]
  # With FERROLITE_FOLLOW and FERROLITE_FOLLOW_CREDENTIALS, `up edge` runs it alone, as a device of another cluster.
  edge:
    <<: *node
    profiles: [edge]
    hostname: ${FERROLITE_EDGE_NAME:-edge}
    command: ["-follow=${FERROLITE_FOLLOW:-http://node1:4001,http://node2:4001,http://node3:4001}"]
    environment: [FERROLITE_PASSWORD_FILE=/etc/ferrolite/password, FERROLITE_FOLLOW_CREDENTIALS]
    ports: ["127.0.0.1:${FERROLITE_PORT_EDGE:-4009}:4001"]
    volumes: ["edge:/rqlite/file", "key:/etc/ferrolite:ro"]

volumes:
  key:
  data1:
  data2:
  data3:
  replica:
  edge:
