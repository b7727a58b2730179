// Reads the attempts of TestEveryClientAuthenticatesWithEveryMechanism from standard input and prints the outcome of each.
const { readFileSync } = require('fs')
const { Kafka, logLevel, Partitioners } = require('kafkajs')

async function write([addr, ca, method, username, secret, topic]) {
  const config = { brokers: [addr], ssl: { ca: readFileSync(ca) }, logLevel: logLevel.NOTHING, retry: { retries: 0 }, connectionTimeout: 30000 }
  if (method === 'certificate') config.ssl.key = config.ssl.cert = readFileSync(secret)
  else config.sasl = { mechanism: method, username, password: secret, oauthBearerProvider: async () => ({ value: secret }) }
  const producer = new Kafka(config).producer({ createPartitioner: Partitioners.DefaultPartitioner })
  try {
    await producer.connect()
    await producer.send({ topic, messages: [{ value: 'v' }] })
    return 'written'
  } catch (err) {
    if (err.name === 'KafkaJSSASLAuthenticationError' || /alert certificate expired/.test(err.message)) return 'not authenticated'
    if (/Closed connection/.test(err.message)) return 'disconnected'
    return (err.cause ?? err).type === 'TOPIC_AUTHORIZATION_FAILED' ? 'not authorized' : JSON.stringify(String(err))
  } finally {
    await producer.disconnect()
  }
}

async function main() {
  for (const line of readFileSync(0, 'utf8').trim().split('\n')) console.log(await write(line.split('\t')))
}
main().catch((err) => { console.error(err); process.exit(1) })
