# Three brokers: export SPRAWL_CLUSTER_SECRET="$(openssl rand -base64 32)" && docker compose -f three.yaml up
x-node: &node
  image: sprawl:latest
  stop_grace_period: 30s
x-environment: &environment
  CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
  SPRAWL_CLUSTER_SECRET: ${SPRAWL_CLUSTER_SECRET:?brokers authenticate each other with this secret; generate one with openssl rand -base64 32}
  SPRAWL_SEEDS: node-1:19092,node-2:19092,node-3:19092
  SPRAWL_EXPECTED_NODES: 3
  SPRAWL_SHUTDOWN_TIMEOUT_MS: 20000
  KAFKA_LISTENERS: PLAINTEXT://:19092,PLAINTEXT_HOST://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
services:
  node-1:
    <<: *node
    hostname: node-1
    ports: ["127.0.0.1:29092:9092", "127.0.0.1:9644:9644"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      SPRAWL_HOST: node-1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://node-1:19092,PLAINTEXT_HOST://localhost:29092
    volumes: ["node-1:/var/lib/sprawl"]
  node-2:
    <<: *node
    hostname: node-2
    ports: ["127.0.0.1:39092:9092", "127.0.0.1:9645:9644"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      SPRAWL_HOST: node-2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://node-2:19092,PLAINTEXT_HOST://localhost:39092
    volumes: ["node-2:/var/lib/sprawl"]
  node-3:
    <<: *node
    hostname: node-3
    ports: ["127.0.0.1:49092:9092", "127.0.0.1:9646:9644"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      SPRAWL_HOST: node-3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://node-3:19092,PLAINTEXT_HOST://localhost:49092
    volumes: ["node-3:/var/lib/sprawl"]
volumes:
  node-1:
  node-2:
  node-3:
