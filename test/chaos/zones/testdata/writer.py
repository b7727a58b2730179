"""writer.py TOPIC PARTITIONS NAME=VALUE... writes to each partition four times a second with
librdkafka, and prints the partition of each acknowledged record."""
import sys
import time

from confluent_kafka import Producer


def delivered(error, record):
    if error is None:
        print(record.partition(), flush=True)


producer = Producer(dict(setting.split("=", 1) for setting in sys.argv[3:]))
while True:
    for partition in range(int(sys.argv[2])):
        producer.produce(sys.argv[1], b"x", partition=partition, on_delivery=delivered)
    due = time.monotonic() + 0.25
    while (left := due - time.monotonic()) > 0:
        producer.poll(left + 0.001)
