// A service in JavaScript: the CloudEvents SDK, on kafkajs or amqplib. It is run as `peer.py` is.

import { json } from 'node:stream/consumers';
import amqplib from 'amqplib';
import { CloudEvent, HTTP, Kafka } from 'cloudevents';
import kafkajs from 'kafkajs';

const [address, destination] = process.argv.slice(2);
const text = (value) => (typeof value === 'string' ? value : JSON.stringify(value));
const mapped = (headers, change) =>
  Object.fromEntries(Object.entries(headers).filter(([, value]) => value !== undefined).map(change));
// The SDK fails on the buffers that kafkajs gives.
const strings = (headers) => mapped(headers, ([name, value]) => [name, String(value)]);

function print(event, body) {
  console.log(JSON.stringify({ ...event, time: Date.parse(event.time), data: event.data, body }));
}

async function kafka() {
  const client = new kafkajs.Kafka({
    brokers: address.split(','),
    connectionTimeout: 30000,
    retry: { retries: 10 },
    logLevel: kafkajs.logLevel.NOTHING,
  });
  const producer = client.producer();
  await producer.connect();
  return {
    async write(event, mode) {
      const { key, value, headers } = Kafka[mode](event);
      await producer.send({ topic: destination, messages: [{ key, value: text(value), headers: strings(headers) }] });
    },
    async read(count) {
      const consumer = client.consumer({ groupId: `${destination}.peer`, maxWaitTimeInMs: 50 });
      await consumer.subscribe({ topic: destination, fromBeginning: true });
      const records = [];
      await new Promise((done) => consumer.run({ eachMessage: async ({ message }) => records.push(message) === count && done() }));
      await consumer.disconnect();
      for (const { key, value, headers } of records) {
        print(Kafka.toEvent({ key: key?.toString(), value: String(value), headers: strings(headers) }), String(value));
      }
    },
    close: () => producer.disconnect(),
  };
}

// The SDK has no binding for AMQP. That for HTTP differs from it in the prefix of its headers.
async function rabbitMq() {
  const connection = await amqplib.connect(address);
  const channel = await connection.createConfirmChannel();
  return {
    async write(event, mode) {
      const { body, headers: { 'content-type': contentType, ...headers } } = HTTP[mode](event);
      channel.publish('relaybus', destination, Buffer.from(text(body)), { contentType, headers });
      await channel.waitForConfirms();
    },
    async read(count) {
      while (count--) {
        const { content, properties } = await channel.get(`${destination}.peer`, { noAck: true });
        const headers = mapped(properties.headers, ([name, value]) => [name.replace('cloudEvents:', 'ce-'), value]);
        const body = String(content);
        print(HTTP.toEvent({ headers: { ...headers, 'content-type': properties.contentType }, body }), body);
      }
    },
    close: () => connection.close(),
  };
}

setTimeout(() => process.exit(1), 120000).unref();
const broker = await (address.startsWith('amqp') ? rabbitMq() : kafka());
for (const step of await json(process.stdin)) {
  await (step.event ? broker.write(new CloudEvent(step.event), step.mode) : broker.read(step.read));
}
await broker.close();
