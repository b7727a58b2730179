services:
  init:
    image: bitnami/kafka:4.0
    volumes: &volumes ["data:/bitnami/kafka", "config:/opt/bitnami/kafka/config"]
    entrypoint: [/bin/bash, -ec]
    command:
      - |
        . /opt/bitnami/scripts/libkafka.sh
        cat >$$KAFKA_CONF_FILE <<END
        node.id=0
        process.roles=controller,broker
        log.dir=/bitnami/kafka/data
        listeners=CLIENT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
        advertised.listeners=CLIENT://placeholder:9092
        listener.security.protocol.map=CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT
        controller.listener.names=CONTROLLER
        controller.quorum.bootstrap.servers=kafka:9093
        END
        retry_while "test -s $$KAFKA_CONF_FILE"
        kafka_server_conf_set node.id 100
        replace_in_file $$KAFKA_CONF_FILE //placeholder //kafka
        is_boolean_yes True && sed -i -E 's|^(advertised\S+)|\1,EXTERNAL://localhost:9094|' $$KAFKA_CONF_FILE
        cat /bitnami/kafka/data/meta.properties || info first start
  kafka:
    image: bitnami/kafka:4.0
    user: "1001:1001"
    depends_on: {init: {condition: service_completed_successfully}}
    ports: ["9094:9094"]
    volumes: *volumes
volumes: {data: {}, config: {}}
