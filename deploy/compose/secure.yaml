# Adds TLS, SCRAM authentication and ACLs to three.yaml: docker compose -f three.yaml -f secure.yaml up
# The directory `secrets` needs node.pem (private key and certificate for localhost, node-1, node-2 and node-3) and users (one
# NAME:PASSWORD per line, including the super user `admin`). docs/how-to/three-nodes.md shows how to create them.
x-environment: &environment
  SPRAWL_INSECURE: "false"
  SPRAWL_HTTP_LISTENER: https://0.0.0.0:9644
  SPRAWL_INITIAL_USERS_FILE: /etc/sprawl/users
  KAFKA_LISTENERS: INSIDE://:19092,OUTSIDE://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:SASL_SSL,OUTSIDE:SASL_SSL
  KAFKA_SASL_ENABLED_MECHANISMS: SCRAM-SHA-512
  KAFKA_AUTHORIZER_CLASS_NAME: StandardAuthorizer
  KAFKA_SUPER_USERS: User:admin
  KAFKA_SSL_KEYSTORE_LOCATION: /etc/sprawl/node.pem
x-node: &node
  volumes: ["./secrets:/etc/sprawl:ro"]
services:
  node-1:
    <<: *node
    environment:
      <<: *environment
      KAFKA_ADVERTISED_LISTENERS: INSIDE://node-1:19092,OUTSIDE://localhost:29092
  node-2:
    <<: *node
    environment:
      <<: *environment
      KAFKA_ADVERTISED_LISTENERS: INSIDE://node-2:19092,OUTSIDE://localhost:39092
  node-3:
    <<: *node
    environment:
      <<: *environment
      KAFKA_ADVERTISED_LISTENERS: INSIDE://node-3:19092,OUTSIDE://localhost:49092
