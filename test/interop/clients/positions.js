// Writes or reads the records of TestProtobufMessageIndexesMatchConfluentSerializers, which are lines of JSON, with Confluent's
// serializers.
//   node positions.js REGISTRY
const fs = require("node:fs");
const { create, createFileRegistry, fromBinary } = require("@bufbuild/protobuf");
const { FileDescriptorProtoSchema } = require("@bufbuild/protobuf/wkt");
const { ProtobufDeserializer, ProtobufSerializer, SchemaRegistryClient, SerdeType } =
  require("@confluentinc/schemaregistry");

async function handle(record) {
  const client = new SchemaRegistryClient({ baseURLs: [process.argv[2]] });
  if (record.Bytes) {
    const reader = new ProtobufDeserializer(client, SerdeType.VALUE, {});
    const message = await reader.deserialize(record.Topic, Buffer.from(record.Bytes, "base64"));
    return `${message.$typeName} ${message.name}`;
  }
  const file = fromBinary(FileDescriptorProtoSchema, Buffer.from(record.Descriptor, "base64"));
  const registry = createFileRegistry(file, () => undefined);
  const settings = record.Topic.startsWith("text")
    ? { useLatestVersion: true } : { autoRegisterSchemas: true, normalizeSchemas: true };
  const writer = new ProtobufSerializer(client, SerdeType.VALUE, { registry, ...settings });
  const message = create(registry.getMessage(record.Message), { name: record.Message });
  return (await writer.serialize(record.Topic, message)).toString("base64");
}

(async () => {
  for (const line of fs.readFileSync(0, "utf8").trim().split("\n")) console.log(await handle(JSON.parse(line)));
})();
