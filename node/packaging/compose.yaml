# Three nodes that share one cache, at http://127.0.0.1:8081/ to 8083:
#
#   STARLING_ORIGIN=https://www.example.org docker compose up --wait
#   docker compose exec n1 starling status
name: starling

x-container: &container
  image: ${STARLING_IMAGE:-starling}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  depends_on:
    keys: {condition: service_completed_successfully}
  restart: unless-stopped
  # The cache, images, the firewall and functions share this, however many cores the host has.
  mem_limit: 1g
  # Requests get 30 seconds to finish, and then fills get as many.
  stop_grace_period: 90s
  healthcheck:
    test: [CMD, starling, ready]
    interval: 5s
    start_period: 2m

x-environment: &environment
  # Without a value here, the variable comes from the shell or from the file .env.
  STARLING_ORIGIN:
  STARLING_DATA: /var/lib/starling
  STARLING_HTTP: 0.0.0.0:8080
  STARLING_PEERS: n1:7000,n2:7000,n3:7000
  STARLING_REGION_EXPECT: 3
  STARLING_CLUSTER_KEY: /run/starling/cluster.key
  STARLING_MESH_SECRET_FILE: /run/starling/cluster.secret

services:
  # A new volume takes its owner from the image, which has a writable directory only at this path.
  keys:
    <<: *container
    build: {context: ../.., dockerfile: node/packaging/Containerfile, args: [STARLING_COMMIT]}
    command: [cluster, init, --dir, /var/lib/starling, --if-missing]
    network_mode: none
    healthcheck: {disable: true}
    volumes: ["keys:/var/lib/starling"]

  n1:
    <<: *node
    environment:
      <<: *environment
      STARLING_NAME: n1
      STARLING_MESH: ${MESH_NETWORK:-172.29.70}.11:7000
    networks:
      mesh:
        ipv4_address: ${MESH_NETWORK:-172.29.70}.11
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8081:8080"]
    volumes: ["n1:/var/lib/starling", "keys:/run/starling:ro"]

  n2:
    <<: *node
    environment:
      <<: *environment
      STARLING_NAME: n2
      STARLING_MESH: ${MESH_NETWORK:-172.29.70}.12:7000
    networks:
      mesh:
        ipv4_address: ${MESH_NETWORK:-172.29.70}.12
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8082:8080"]
    volumes: ["n2:/var/lib/starling", "keys:/run/starling:ro"]

  n3:
    <<: *node
    environment:
      <<: *environment
      STARLING_NAME: n3
      STARLING_MESH: ${MESH_NETWORK:-172.29.70}.13:7000
    networks:
      mesh:
        ipv4_address: ${MESH_NETWORK:-172.29.70}.13
    ports: ["${PUBLISH_ADDRESS:-127.0.0.1}:8083:8080"]
    volumes: ["n3:/var/lib/starling", "keys:/run/starling:ro"]

networks:
  # A node must know its address, so each has a fixed one. Other containers get theirs from the upper half.
  mesh:
    ipam:
      config:
        - subnet: ${MESH_NETWORK:-172.29.70}.0/24
          ip_range: ${MESH_NETWORK:-172.29.70}.128/25

volumes:
  keys:
  n1:
  n2:
  n3:
