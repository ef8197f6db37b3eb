"""A service in Python: the CloudEvents SDK, on confluent-kafka or pika.

Arguments: the broker's address and a destination. The input is a JSON list of steps, and each
message that a step reads is printed as a line of JSON.
"""

import json
import sys
from datetime import datetime

import confluent_kafka
import pika
from cloudevents.core.bindings import amqp, kafka, rabbitmq
from cloudevents.core.v1.event import CloudEvent

address, destination = sys.argv[1:]


class Kafka:
    def write(self, body, content_type=None, headers=None, key=None):
        headers = dict(headers or {})
        if content_type:
            headers["content-type"] = content_type
        producer = confluent_kafka.Producer({"bootstrap.servers": address})
        producer.produce(destination, body, key, headers=headers)
        assert producer.flush(60) == 0

    def write_event(self, event, convert, _binding):
        message = getattr(kafka, convert)(event)
        self.write(message.value, None, message.headers, message.key)

    def read(self, count):
        consumer = confluent_kafka.Consumer(
            {"bootstrap.servers": address, "group.id": "python", "enable.auto.commit": False}
        )
        consumer.assign([confluent_kafka.TopicPartition(destination, 0, 0)])
        for record in consumer.consume(count, 60):
            headers = dict(record.headers())
            message = kafka.KafkaMessage(headers, record.key(), record.value())
            yield headers["content-type"].decode(), record.value(), lambda: kafka.from_kafka_event(message)
        consumer.close()


class RabbitMq:
    def __init__(self):
        self.channel = pika.BlockingConnection(pika.URLParameters(address)).channel()
        self.channel.confirm_delivery()

    def write(self, body, content_type=None, headers=None, **more):
        properties = pika.BasicProperties(content_type=content_type, headers=headers, **more)
        self.channel.basic_publish("relaybus", destination, body, properties, mandatory=True)

    def write_event(self, event, convert, binding):
        if binding == "rabbitmq":
            message = getattr(rabbitmq, convert)(event)
            self.write(message.body, message.content_type, message.headers)
        else:
            message = getattr(amqp, convert)(event)
            content_type = message.properties.get("content-type")
            self.write(message.application_data, content_type, message.application_properties)

    def read(self, count):
        for _ in range(count):
            _, properties, body = self.channel.basic_get(f"{destination}.peer", auto_ack=True)
            message = amqp.AMQPMessage({"content-type": properties.content_type}, properties.headers, body)
            yield properties.content_type, body, lambda: amqp.from_amqp_event(message)


broker = RabbitMq() if address.startswith("amqp") else Kafka()
for step in json.load(sys.stdin.buffer):
    if "event" in step:
        attributes = step["event"]
        data = attributes.pop("data")
        attributes["time"] = datetime.fromisoformat(attributes["time"])
        broker.write_event(CloudEvent(attributes, data), f"to_{step['mode']}_event", step.get("binding"))
    elif "body" in step:
        if "correlation_id" in step:
            step["correlation_id"] = bytes(step["correlation_id"])
        broker.write(step.pop("body").encode(), **step)
    elif "read_plain" in step:
        for content_type, body, _ in broker.read(step["read_plain"]):
            print(json.dumps({"content_type": content_type, "body": json.loads(body)}))
    else:
        for _, body, parse in broker.read(step["read"]):
            event = parse()
            time = round(event.get_time().timestamp() * 1000)
            print(json.dumps({**event.get_attributes(), "time": time, "data": event.get_data(), "body": body.decode()}))
