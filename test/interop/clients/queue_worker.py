"""A worker of queue_test.go. Arguments: bootstrap servers, group, and the database's file."""
import os
import sys
import time

from confluent_kafka import AcknowledgeType, ShareConsumer

bootstrap, group, database = sys.argv[1:]
consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"})
consumer.subscribe(["jobs"])
while True:
    for job in consumer.poll(0.1):
        up = os.path.exists(database)
        print(job.offset(), job.delivery_count(), int(time.time() * 1000) - job.timestamp()[1], up, flush=True)
        consumer.acknowledge(job, AcknowledgeType.ACCEPT if up else AcknowledgeType.RELEASE)
