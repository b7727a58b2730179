"""Consumers of busy_groups_test.go. Arguments: bootstrap servers, and groups whose names say how they work."""
import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition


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
            producer.send_offsets_to_transaction(list(positions.values()), consumer.consumer_group_metadata(), 10)
            time.sleep(0.2)
            producer.commit_transaction()
        except KafkaException as e:
            if e.args[0].fatal():
                raise
            # librdkafka keeps waiting for a coordinator that has left the metadata (its issue 5511).
            if e.args[0].code() == KafkaError._TIMED_OUT:
                producer = new_producer(member)
            else:
                producer.abort_transaction()
            time.sleep(0.2)


def fail(failure):
    threading.__excepthook__(failure)
    os._exit(1)


threading.excepthook = fail
for name in sys.argv[2:]:
    for number in "12":
        threading.Thread(target=consume, args=(name, f"{name}-{number}")).start()
