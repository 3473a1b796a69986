// The kafkajs consumer for cluster/test_consumer_moves.py, which describes the arguments and the output.
const { Kafka, logLevel } = require('kafkajs')

async function consume(bootstrap, groupId) {
  const consumer = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.NOTHING }).consumer({ groupId })
  consumer.on(consumer.events.CRASH, ({ payload }) => console.log(`${groupId} error ${payload.error}`))
  consumer.on(consumer.events.GROUP_JOIN, () => console.log(`${groupId} rebalance `))
  await consumer.connect()
  await consumer.subscribe({ topic: 'feed' })
  await consumer.run({ eachMessage: async ({ message }) => console.log(`${groupId} record ${message.value}`) })
}

consume(...process.argv.slice(2))
