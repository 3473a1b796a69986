// Producers and consumers of kafkajs. clients.py describes the commands and the answers.
"use strict";

const readline = require("node:readline");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

const clients = new Map();
const logCreator = () => (entry) => console.error(JSON.stringify(entry.log));
const retry = { retries: 30, maxRetryTime: 2000 }; // the default gives up before a broker has failed over
const kafka = (bootstrap) => new Kafka({ brokers: bootstrap.split(","), logLevel: logLevel.ERROR, logCreator, retry });

function open(name, client, begin) {
  const ready = client.connect().then(begin).catch((error) => console.log("fatal", name, error.message));
  clients.set(name, { client, ready, sending: new Set() });
}

const commands = {
  producer(name, bootstrap) {
    open(name, kafka(bootstrap).producer({ createPartitioner: Partitioners.DefaultPartitioner }));
  },
  send(name, topic, partition, key, value) {
    const { client, ready, sending } = clients.get(name);
    const answered = ready
      .then(() => client.send({ topic, messages: [{ partition: Number(partition), key, value }] }))
      .then(([told]) => console.log("ack", name, value, told.baseOffset))
      .catch((error) => console.log("unknown", name, value, error.message))
      .finally(() => sending.delete(answered));
    sending.add(answered);
  },
  consumer(name, bootstrap, groupId, topics) {
    const consumer = kafka(bootstrap).consumer({ groupId, retry });
    const eachMessage = async ({ topic, partition, message }) =>
      console.log("poll", name, topic, String(partition), message.offset, String(message.value));
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || console.log("fatal", name, payload.error.message));
    open(name, consumer, async () => {
      await consumer.subscribe({ topics: topics.split(","), fromBeginning: true });
      await consumer.run({ eachMessage, autoCommitInterval: 5000 });
    });
  },
  async close(name) {
    const { client, ready, sending } = clients.get(name);
    await Promise.all([ready, ...sending]);
    await client.disconnect();
    console.log("closed", name);
  },
};

readline
  .createInterface({ input: process.stdin })
  .on("line", (line) => {
    const [command, ...words] = line.split(" ");
    commands[command](...words);
  })
  .on("close", () => process.exit(0));
