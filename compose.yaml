# Servers for people with Docker.
#
#   docker compose up --detach --wait postgres
#   DATABASE_URL=postgres://relaybus:relaybus@127.0.0.1:5432/relaybus cargo run -p shop
#
# `cargo xtask test` starts servers of its own, but for those whose variable below is set.
# Everything here listens on loopback only and keeps its data in the container: `docker compose down` forgets it.
services:
  # RELAYBUS_TEST_POSTGRES_URL=postgres://relaybus:relaybus@127.0.0.1:5432/relaybus
  postgres:
    image: postgres:17-alpine
    environment:
      POSTGRES_USER: relaybus
      POSTGRES_PASSWORD: relaybus
      POSTGRES_DB: relaybus
    ports:
      - "127.0.0.1:5432:5432"
    healthcheck:
      test: ["CMD", "pg_isready", "--username", "relaybus", "--dbname", "relaybus", "--host", "127.0.0.1"]
      interval: 1s
      timeout: 5s
      retries: 60

  # A replica set of one: transactions and change streams need a replica set.
  # RELAYBUS_TEST_MONGODB_URL='mongodb://127.0.0.1:27017/?replicaSet=rs0&directConnection=true'
  mongodb:
    image: mongo:8.0
    command: ["mongod", "--replSet", "rs0", "--bind_ip_all", "--setParameter", "enableTestCommands=1"]
    # Each collection and index is an open file, and the tests make thousands.
    ulimits:
      nofile: 64000
    ports:
      - "127.0.0.1:27017:27017"
    healthcheck:
      test:
        - CMD
        - mongosh
        - --quiet
        - --eval
        - >-
          try { rs.status() } catch (error) { rs.initiate({ _id: "rs0", members: [{ _id: 0, host: "127.0.0.1:27017" }] }) };
          if (!db.hello().isWritablePrimary) quit(1)
      interval: 1s
      timeout: 10s
      retries: 60

  # One broker in KRaft mode. RELAYBUS_TEST_KAFKA_BROKERS=127.0.0.1:9092
  kafka:
    image: apache/kafka:4.1.0
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@127.0.0.1:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS: 1000
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_LOG_RETENTION_MS: -1
    ports:
      - "127.0.0.1:9092:9092"
    healthcheck:
      test: ["CMD", "/opt/kafka/bin/kafka-broker-api-versions.sh", "--bootstrap-server", "127.0.0.1:9092"]
      interval: 2s
      timeout: 15s
      retries: 60

  # RELAYBUS_TEST_AMQP_URL=amqp://guest:guest@127.0.0.1:5672/%2f
  rabbitmq:
    image: rabbitmq:4-alpine
    ports:
      - "127.0.0.1:5672:5672"
    healthcheck:
      test: ["CMD", "rabbitmq-diagnostics", "--quiet", "check_port_connectivity"]
      interval: 2s
      timeout: 15s
      retries: 60

  # RELAYBUS_TEST_NATS_URL=nats://127.0.0.1:4222
  nats:
    image: nats:2-alpine
    command: ["--jetstream", "--http_port", "8222"]
    ports:
      - "127.0.0.1:4222:4222"
    healthcheck:
      test: ["CMD", "wget", "-q", "--spider", "http://127.0.0.1:8222/healthz"]
      interval: 1s
      timeout: 5s
      retries: 60
