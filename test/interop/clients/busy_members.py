"""Consumers of busy_groups_test.go. Arguments: bootstrap servers, and groups whose names describe how they work."""
import os
import sys
import threading
import time
from concurrent import futures

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition


calls = futures.ThreadPoolExecutor(64)
producers = []  # closing one that hangs would hang too


def new_producer(member):
    producer = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": member, "log_level": 2})
    producers.append(producer)
    producer.init_transactions()
    return producer


def consume(group, member):
    txn = "txn" in group
    settings = {
        "bootstrap.servers": sys.argv[1], "group.id": group, "enable.auto.commit": not txn,
        "auto.commit.interval.ms": 200, "topic.metadata.refresh.interval.ms": 3000, "log_level": 2,
        "group.protocol": "classic" if "classic" in group else "consumer",
    }
    if "static" in group:
        settings["group.instance.id"] = member
    if group.endswith("classic-auto"):
        settings["partition.assignment.strategy"] = "cooperative-sticky"
    consumer = Consumer(settings)
    if txn:
        producer = new_producer(member)
    consumer.subscribe(["work"])
    while True:
        positions = {}
        for r in consumer.consume(20, 0.2):
            if r.error() and r.error().fatal():
                raise KafkaException(r.error())
            if not r.error():
                os.write(1, f"{group} {r.partition()} {r.offset()}\n".encode())
                positions[r.partition()] = TopicPartition("work", r.partition(), r.offset() + 1)
        if not txn or not positions:
            time.sleep(0.2)
            continue
        producer.begin_transaction()
        try:
            calls.submit(producer.send_offsets_to_transaction, list(positions.values()),
                         consumer.consumer_group_metadata()).result(10)
            time.sleep(0.2)
            producer.commit_transaction()
        except futures.TimeoutError:
            # librdkafka waits indefinitely for a coordinator that has left the metadata (its issue 5511).
            producer = new_producer(member)
        except KafkaException as e:
            if e.args[0].fatal():
                raise
            producer.abort_transaction()
            time.sleep(0.2)


def fail(failure):
    threading.__excepthook__(failure)
    os._exit(1)


threading.excepthook = fail
for name in sys.argv[2:]:
    for number in "12":
        threading.Thread(target=consume, args=(name, f"{name}-{number}")).start()
threading.Event().wait()  # the pool takes no calls once the main thread has ended
