# A file from ZooKeeper's time, with the volume above the data directory.
services:
  kafka:
    image: bitnami/kafka:2.8
    entrypoint: /opt/bitnami/scripts/kafka/entrypoint.sh
    command: /opt/bitnami/scripts/kafka/run.sh
    ports: ["9094:9094"]
    volumes: ["data:/bitnami"]
    environment:
      - ALLOW_PLAINTEXT_LISTENER=yes
      - KAFKA_BROKER_ID=1
      - KAFKA_CFG_ZOOKEEPER_CONNECT=zookeeper:2181
      - KAFKA_CFG_LISTENERS=CLIENT://:9092,HOST://:9094
      - KAFKA_CFG_ADVERTISED_LISTENERS=CLIENT://kafka:9092,HOST://localhost:9094
      - KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:PLAINTEXT,HOST:PLAINTEXT
      - KAFKA_INTER_BROKER_LISTENER_NAME=CLIENT
    healthcheck:
      test: [CMD-SHELL, "kafka-topics.sh --list --bootstrap-server kafka:9092 || exit 1"]
  setup:
    image: bitnami/kafka:2.8
    depends_on: {kafka: {condition: service_healthy}}
    command: /opt/bitnami/kafka/bin/kafka-topics.sh --create --if-not-exists --topic orders --partitions 6 --bootstrap-server kafka:9092
volumes: {data: {}}
