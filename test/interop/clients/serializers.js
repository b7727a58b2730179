// Writes two versions of an order in each format with KafkaJS's serializers, and prints what it
// reads back.
//   node serializers.js BROKER REGISTRY DIRECTORY
const fs = require("node:fs");
const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

const [broker, host, directory] = process.argv.slice(2);
const kafka = new Kafka({ brokers: [broker], logLevel: logLevel.NOTHING, retry: { retries: 12 } });
const text = (name) => fs.readFileSync(`${directory}/${name}`, "utf8");
const formats = [
  ["avsc", "AVRO", "shop.Customer"], ["proto", "PROTOBUF", "customer.proto"], ["json", "JSON", "customer.json"],
];

async function write(registry) {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  for (const [suffix, type, name] of formats) {
    const subject = `customer.${suffix}`, topic = `node-${suffix}`;
    const { version } = await registry.register({ type, schema: text(subject) }, { subject });
    for (const [n, more] of [[1, {}], [2, { note: "évolué" }]]) {
      const schema = { type, schema: text(`order${n}.${suffix}`), references: [{ name, subject, version }] };
      const { id } = await registry.register(schema, { subject: `${topic}-value` });
      const value = await registry.encode(id, { id: n, customer: { name: "node" }, ...more });
      await producer.send({ topic, messages: [{ value }] });
    }
  }
  await producer.disconnect();
}

async function read(registry) {
  const consumer = kafka.consumer({ groupId: "node", maxWaitTimeInMs: 50 });
  await consumer.subscribe({ topics: formats.map(([suffix]) => `node-${suffix}`), fromBeginning: true });
  const records = [];
  await new Promise((done) => consumer.run({
    eachMessage: async ({ topic, message }) => void (records.push([topic, message.value]) === 6 && done()),
  }));
  await consumer.disconnect();
  for (const [suffix] of formats) {
    for (const [topic, value] of records) {
      if (topic === `node-${suffix}`) console.log(JSON.stringify(await registry.decode(value)));
    }
  }
}

write(new SchemaRegistry({ host })).then(() => read(new SchemaRegistry({ host }))).catch((error) => {
  console.error(error);
  process.exit(1);
});
