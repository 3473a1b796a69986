// Reads a topic with kafkajs, for compaction/test_compacted_topics.py. Arguments: address, topic, last offset.
const { Kafka, logLevel } = require('kafkajs')

async function read(bootstrap, topic, last) {
  const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING })
  const consumer = kafka.consumer({ groupId: `table-${process.pid}` })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({
    eachMessage: async ({ message }) => {
      const line = `${message.key}\t${message.value ?? 'NULL'}\n`
      process.stdout.write(line, () => message.offset === last && process.exit(0))
    },
  })
}

read(...process.argv.slice(2))
