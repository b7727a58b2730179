# Three combined nodes. Each keeps its data in another of the places that users of this image choose.
x-quorum: &quorum
  KAFKA_PROCESS_ROLES: controller,broker
  KAFKA_LISTENERS: HOST://:9092,DOCKER://:19092,QUORUM://:29093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,DOCKER:PLAINTEXT,QUORUM:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: DOCKER
  KAFKA_CONTROLLER_LISTENER_NAMES: QUORUM
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:29093,2@kafka-2:29093,3@kafka-3:29093
services:
  kafka-1:
    image: apache/kafka:3.9.0
    ports: ["29092:9092"]
    volumes: ["data1:/var/lib/kafka/data"]
    environment:
      <<: *quorum
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:29092,DOCKER://kafka-1:19092
      KAFKA_LOG_DIRS: /var/lib/kafka/data
  kafka-2:
    image: apache/kafka:3.9.0
    ports: ["39092:9092"]
    volumes: ["data2:/tmp/kraft-combined-logs"]
    environment:
      <<: *quorum
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:39092,DOCKER://kafka-2:19092
  kafka-3:
    image: apache/kafka:3.9.0
    ports: ["49092:9092"]
    volumes: ["data3:/tmp/kafka-logs"]
    environment:
      <<: *quorum
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:49092,DOCKER://kafka-3:19092
volumes: {data1: {}, data2: {}, data3: {}}
