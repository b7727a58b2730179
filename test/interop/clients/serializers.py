"""Writes two versions of an order in each format with Confluent's serializers, and prints what it reads back.
python serializers.py BROKER REGISTRY DIRECTORY"""
import json, sys, tempfile

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_tools import protoc

broker, url, directory = sys.argv[1:]


def text(name):
    with open(f"{directory}/{name}") as f:
        return f.read()


def order_class(version):
    """Compiles one version of the message. Each has its own pool, because they have one name."""
    with tempfile.NamedTemporaryFile() as out:
        assert protoc.main(["", f"-I{directory}", "--include_imports", f"-o{out.name}", f"order{version}.proto"]) == 0
        pool = descriptor_pool.DescriptorPool()
        for file in descriptor_pb2.FileDescriptorSet.FromString(out.read()).file:
            pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def serialize(suffix, version, value, context):
    registry = SchemaRegistryClient({"url": url})
    if suffix == "proto":
        order = order_class(version)
        return ProtobufSerializer(order, registry)(order(**value), context)
    kind, name = ("AVRO", "shop.Customer") if suffix == "avsc" else ("JSON", "customer.json")
    subject = f"customer.{suffix}"
    found = registry.register_schema_full_response(subject, Schema(text(subject), kind))
    schema = Schema(text(f"order{version}.{suffix}"), kind, [SchemaReference(name, subject, found.version)])
    if suffix == "avsc":
        return AvroSerializer(registry, schema)(value, context)
    return JSONSerializer(schema, registry)(value, context)


def write(suffix):
    topic, errors = f"python-{suffix}", []
    producer = Producer({"bootstrap.servers": broker})
    for version, more in ((1, {}), (2, {"note": "évolué"})):
        value = {"id": version, "customer": {"name": "python"}, **more}
        data = serialize(suffix, version, value, SerializationContext(topic, MessageField.VALUE))
        producer.produce(topic, data, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    assert errors == [None, None], errors


def read(suffix):
    topic, registry = f"python-{suffix}", SchemaRegistryClient({"url": url})
    if suffix == "proto":
        message = ProtobufDeserializer(order_class(2), schema_registry_client=registry)
        deserialize = lambda data, context: json_format.MessageToDict(message(data, context))
    elif suffix == "avsc":
        deserialize = AvroDeserializer(registry)
    else:
        deserialize = JSONDeserializer(None, schema_registry_client=registry)
    consumer = Consumer({"bootstrap.servers": broker, "group.id": "python", "enable.auto.commit": False,
                         "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(topic, 0, 0)])
    for record in consumer.consume(2, 60):
        print(json.dumps(deserialize(record.value(), SerializationContext(topic, MessageField.VALUE))))
    consumer.close()


for suffix in ("avsc", "proto", "json"):
    write(suffix)
    read(suffix)
