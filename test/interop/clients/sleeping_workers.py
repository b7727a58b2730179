"""Three workers of share_distribution_test.go. Arguments: bootstrap servers, and the name of group and topic."""
import os
import sys
import threading
import time

from confluent_kafka import ShareConsumer


def work(bootstrap, name):
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": name})
    consumer.subscribe([name])
    while True:
        for job in consumer.poll(1):
            time.sleep(int(job.value()) / 1000)
            os.write(1, b".")


for _ in range(3):
    threading.Thread(target=work, args=sys.argv[1:]).start()
