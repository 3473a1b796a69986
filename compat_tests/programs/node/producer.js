// The kafkajs producer for cluster/test_leader_moves.py, which describes the arguments and the output.
const { setTimeout: sleep } = require('node:timers/promises')
const { Kafka, logLevel } = require('kafkajs')

async function produce(bootstrap, topic) {
  const producer = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.NOTHING }).producer()
  await producer.connect()
  for (let number = 0; ; number++) {
    const outcome = await producer.send({ topic, messages: [{ value: `${number}` }] }).then(() => 'ok', String)
    console.log(`${topic} ${number} ${outcome}`)
    await sleep(100)
  }
}

produce(...process.argv.slice(2))
