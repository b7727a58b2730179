#!/bin/bash
# With a listener added by withListener("kafka:19092").
export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:49173,BROKER://$HOSTNAME:9093,TC-0://kafka:19092
/etc/kafka/docker/run
