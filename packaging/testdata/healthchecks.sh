#!/bin/sh
/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092
/opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server localhost:9092
/bin/kafka-topics --list --bootstrap-server "$(hostname):19092"
kafka-metadata-quorum --bootstrap-server localhost:9092 describe --status
nc -vz -w 1 localhost 9092
bash -c '</dev/tcp/localhost/9092'
netstat -ltn | grep -q :9092
pgrep -f kafka
curl --fail --silent http://localhost:9644/readyz
wget -q -O - http://localhost:9644/readyz
cub kafka-ready 1 60 -b localhost:9092
# There is no second broker.
if cub kafka-ready -b localhost:9092 2 1; then exit 1; fi
