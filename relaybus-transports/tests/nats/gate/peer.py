"""Uses the official Python client to print the stream's first message, and to send three events in three formats."""

import asyncio
import json
import sys
from urllib.parse import quote, unquote

import nats


async def main(url):
    client = await nats.connect(url, connect_timeout=60)
    stream = client.jetstream(timeout=60)
    subscription = await stream.pull_subscribe("orders.ours", "python")
    (message,) = await subscription.fetch(1, timeout=60)
    read = {name[3:]: unquote(value) for name, value in message.headers.items() if name.startswith("ce-")}
    print(json.dumps({**read, "data": json.loads(message.data), "tenant": message.headers["tenant"]}))

    data = {"name": "Zoë"}
    attributes = {"specversion": "1.0", "type": "order.placed.v1", "source": "/python", "subject": "Zoë 100%"}
    binary = {f"ce-{name}": quote(value) for name, value in {**attributes, "id": "binary"}.items()}
    for body, headers in [
        (data, binary),
        ({**attributes, "id": "structured", "data": data}, {"Content-Type": "application/cloudevents+json"}),
        (data, None),
    ]:
        await stream.publish("orders.placed", json.dumps(body).encode(), headers=headers)
    await client.close()


asyncio.run(main(sys.argv[1]))
