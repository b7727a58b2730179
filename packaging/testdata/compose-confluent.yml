# This image derives the listeners from the advertised ones.
services:
  broker:
    image: confluentinc/cp-kafka:7.4.0
    command: /etc/confluent/docker/run
    ports: ["9092:9092"]
    volumes: ["data:/var/lib/kafka/data"]
    environment:
      KAFKA_BROKER_ID: 1
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_JMX_PORT: 9101
    healthcheck:
      test: [CMD, cub, kafka-ready, -b, "broker:29092", "1", "10"]
volumes: {data: {}}
