# A three-node cluster on one host. Build the image `rookery` first (docs/how-to/install.md), then:
#
#   echo "JOIN_SECRET=$(openssl rand -hex 32)" > .env
#   docker compose up -d --wait
name: rookery

x-node: &node
  image: rookery
  # The image is built locally: never fetch one of the same name from a registry.
  pull_policy: never
  restart: unless-stopped
  # Time to disconnect clients and transfer leadership.
  stop_grace_period: 2m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  ROOKERY__CLUSTER__BIND: 0.0.0.0:17883
  ROOKERY__CLUSTER__SEEDS: n1:17883,n2:17883,n3:17883
  ROOKERY__CLUSTER__EXPECT: "3"
  ROOKERY__CLUSTER__JOIN_SECRET: ${JOIN_SECRET:?set it in .env to the output of openssl rand -hex 32}
  # For the dashboard. Requests from outside the container need an API key.
  ROOKERY__API__BIND: 0.0.0.0:18083
  ROOKERY__API__ALLOW_PLAINTEXT: "true"

# Ports are published on loopback only, because none of these listeners uses TLS.
services:
  n1:
    <<: *node
    environment:
      <<: *environment
      ROOKERY__NODE__NAME: n1
      ROOKERY__CLUSTER__ADVERTISE: n1:17883
    ports: ["127.0.0.1:1883:1883", "127.0.0.1:8083:8083", "127.0.0.1:18083:18083"]
    volumes: ["n1:/var/lib/rookery"]

  n2:
    <<: *node
    environment:
      <<: *environment
      ROOKERY__NODE__NAME: n2
      ROOKERY__CLUSTER__ADVERTISE: n2:17883
    ports: ["127.0.0.1:1884:1883", "127.0.0.1:8084:8083", "127.0.0.1:18084:18083"]
    volumes: ["n2:/var/lib/rookery"]

  n3:
    <<: *node
    environment:
      <<: *environment
      ROOKERY__NODE__NAME: n3
      ROOKERY__CLUSTER__ADVERTISE: n3:17883
    ports: ["127.0.0.1:1885:1883", "127.0.0.1:8085:8083", "127.0.0.1:18085:18083"]
    volumes: ["n3:/var/lib/rookery"]

volumes:
  n1:
  n2:
  n3:
