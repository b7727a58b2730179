"""Writes or reads the records of TestProtobufMessageIndexesMatchConfluentSerializers, which are lines of JSON, with Confluent's serializers.
python positions.py REGISTRY"""
import base64, json, sys

from confluent_kafka.schema_registry import SchemaRegistryClient, topic_subject_name_strategy
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pool, message_factory

registry = SchemaRegistryClient({"url": sys.argv[1]})
for record in map(json.loads, sys.stdin):
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(base64.b64decode(record["Descriptor"]))
    kind = message_factory.GetMessageClass(pool.FindMessageTypeByName(record["Message"]))
    context = SerializationContext(record["Topic"], MessageField.VALUE)
    if record["Bytes"]:
        # The deserializer builds the class that it is given. Only its strategy learns which message a record names.
        names = []
        read = ProtobufDeserializer(kind, {"subject.name.strategy": lambda _, name: names.append(name)}, registry)
        message = read(base64.b64decode(record["Bytes"]), context)
        print(names[-1], message.name)
    else:
        write = ProtobufSerializer(kind, registry, {"subject.name.strategy": topic_subject_name_strategy})
        print(base64.b64encode(write(kind(name=record["Message"]), context)).decode())
