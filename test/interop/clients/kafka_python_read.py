"""Prints offset, key and value of each message in a topic's first partition, up to the value LAST:
kafka_python_read.py HOST:PORT TOPIC LAST"""
import sys

from kafka import KafkaConsumer, TopicPartition

addr, topic, last = sys.argv[1:]
consumer = KafkaConsumer(bootstrap_servers=addr, auto_offset_reset="earliest", consumer_timeout_ms=60000)
consumer.assign([TopicPartition(topic, 0)])
for m in consumer:
    print(m.offset, m.key, m.value)
    if m.value == last.encode():
        break
else:
    sys.exit("the last message did not arrive")
consumer.close()
