import assert from "node:assert";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import test from "node:test";
import { Kafka } from "kafkajs";

test("a record survives its leader", async (t) => {
  const sprawl = spawn("sprawl", ["start", "--temporary", "--nodes", "3"], { stdio: ["ignore", "pipe", "inherit"] });
  const cluster = JSON.parse(await once(createInterface(sprawl.stdout), "line"));
  const kafka = new Kafka({ brokers: cluster.bootstrap_servers.split(","), retry: { retries: 10 } });
  const [producer, consumer] = [kafka.producer(), kafka.consumer({ groupId: "billing", maxWaitTimeInMs: 100 })];
  t.after(() => Promise.all([producer.disconnect(), consumer.disconnect()]).finally(() => sprawl.kill()));
  assert((await fetch(`${cluster.control_url}/topics/orders`, { method: "POST" })).ok);
  await producer.connect();
  await producer.send({ topic: "orders", messages: [{ value: "two books" }] });

  assert((await fetch(`${cluster.control_url}/topics/orders/0/leader/kill`, { method: "POST" })).ok);

  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  const { message } = await new Promise((resolve) => consumer.run({ eachMessage: async (record) => resolve(record) }));
  assert.equal(message.value, "two books");
});
