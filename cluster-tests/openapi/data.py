"""Gives a node one object of every kind, and makes it record every kind of event."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from node import Node, wait_for

PASSWORD = "correct horse"
MAX_PACKET_BYTES = 500

OBJECTS: list[tuple[str, str, object]] = [
    ("PUT", "users/ann", {"password": PASSWORD}),
    ("PUT", "users/ann/quotas", {"sessions": 7}),
    ("PUT", "rules", {"rules": ["deny any secret", "allow any #"]}),
    ("PUT", "bans/client/loud", {"reason": "floods", "for_s": 3600}),
    ("POST", "apikeys", {"name": "expiring", "role": "viewer", "for_s": 3600}),
    ("PUT", "tenants/acme", {"quotas": {"backlog_bytes": 2**40}}),
    ("PUT", "users/bob?tenant=acme", {"password": PASSWORD}),
    ("PUT", "groups/team", {"subscriptions": ["team/#"]}),
    ("POST", "groups/team/members", {"add": ["ann"]}),
    ("PUT", "streams/orders", {"filters": ["orders/#"]}),
    ("PUT", "queues/resize", {"filters": ["images/#"]}),
    ("PUT", "flows/copy", {"sql": 'SELECT payload FROM "orders/#"', "to": "topic:copies"}),
    # `message M { int32 n = 1; }`
    ("PUT", "schemas/m", {"descriptor_set": "CiQKB20ucHJvdG8iEQoBTRIMCgFuGAEgASgFUgFuYgZwcm90bzM="}),
    ("POST", "traces", {"name": "door", "kind": "client", "value": "door/1", "for_s": 3600}),
]


@dataclass
class Fixture:
    """The IDs and secrets that the node has assigned."""

    delayed_id: str
    job_id: int
    dead_letter_id: int
    viewer_key: str


def _connect(stack: ExitStack, node: Node, client_id: str, password: str = PASSWORD) -> mqtt.Client:
    client = mqtt.Client(CallbackAPIVersion.VERSION2, client_id, protocol=mqtt.MQTTv5, reconnect_on_failure=False)
    client.username_pw_set("ann", password)
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = 3600
    properties.MaximumPacketSize = MAX_PACKET_BYTES
    # Nothing is acknowledged, so deliveries stay in the client's queue.
    client.manual_ack_set(True)
    client.connect("127.0.0.1", node.mqtt_port, properties=properties)
    client.loop_start()
    stack.callback(client.loop_stop)
    stack.callback(client.disconnect)
    return client


def _first(node: Node, path: str, field: str) -> dict[str, int]:
    """Waits for a listing to have an item."""
    wait_for(lambda: not node.request("GET", f"/api/v1/{path}")[field], f"{path} stays empty")
    return node.request("GET", f"/api/v1/{path}")[field][0]


def _fail_bad_job(client: mqtt.Client, _: object, job: mqtt.MQTTMessage) -> None:
    if job.topic.endswith("/bad"):
        client.ack(job.mid, job.qos)
        client.publish(f"{job.topic}/fail", "not an image", qos=1)


@contextmanager
def populated(node: Node) -> Iterator[Fixture]:
    """The MQTT clients stay connected until the context ends."""
    for method, path, body in OBJECTS:
        node.request(method, f"/api/v1/{path}", body)
    viewer_key = node.request("POST", "/api/v1/apikeys", {"name": "grafana", "role": "viewer"})["secret"]
    with ExitStack() as stack:
        # The event `refusal`.
        _connect(stack, node, "unknown", "wrong")
        door = _connect(stack, node, "door/1")
        # The event `denial`.
        door.publish("secret", qos=1)
        door.subscribe("door/#", qos=1)
        report = {"time": 1, "waiting": 2, "waiting_bytes": 3, "oldest_ms": 4, "dropped": 5, "dead_letters": 6}
        door.publish("bridges/oslo", json.dumps({**report, "paused": False}), qos=1, retain=True)
        _connect(stack, node, "reader").subscribe("$stream/orders", qos=1)
        worker = _connect(stack, node, "worker")
        worker.on_message = _fail_bad_job
        worker.subscribe("$worker/resize/#", qos=1)
        _first(node, "subscriptions?matches=door/state", "subscriptions")

        details = {"qos": 1, "payload": "{}", "user_properties": [["a", "1"], ["a", "2"]], "expiry_s": 7200}
        messages = [
            {"topic": "door/state", "retain": True, **details},
            {"topic": "orders/1", **details},
            # Its dead letter causes the event `alarm`.
            {"topic": "images/bad", **details},
            {"topic": "images/good", **details},
            # The event `drop`.
            {"topic": "door/photo", "qos": 1, "payload": "x" * MAX_PACKET_BYTES},
            {"topic": "later", "delay_s": 3600, **details},
        ]
        node.request("POST", "/api/v1/publish", messages)
        dead_letter = _first(node, "queues/resize/dead-letters", "dead_letters")
        job = _first(node, "queues/resize/jobs", "jobs")
        delayed = _first(node, "delayed", "messages")
        yield Fixture(str(delayed["id"]), job["job_id"], dead_letter["id"], viewer_key)
