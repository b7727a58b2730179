# Added to compose-apache-3-nodes.yml: a broker that starts late, and containers without a broker.
services:
  kafka-1:
    command: sh -c 'until [ -e /tmp/go ]; do sleep 0.2; done; exec /etc/kafka/docker/run'
  setup:
    image: apache/kafka:3.9.0
    depends_on: [kafka-1, kafka-2, kafka-3]
    command: kafka-topics.sh --bootstrap-server kafka-1:19092 --create --topic orders --replication-factor 3
  tools:
    image: apache/kafka:3.9.0
    init: true
    command: sleep infinity
  zookeeper:
    image: apache/kafka:3.9.0
    command: zookeeper-server-start.sh /dev/null
