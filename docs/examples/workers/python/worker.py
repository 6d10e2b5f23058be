"""A work queue worker for paho-mqtt 2, over MQTT 3.1.1."""

import itertools
import os
import queue
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from urllib.parse import urlsplit

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.reasoncodes import ReasonCode

SERVERS = [urlsplit(url) for url in os.getenv("MQTT_SERVERS", "mqtt://localhost:1883").split(",")]
FILTER = os.getenv("MQTT_FILTER", "$worker/jobs/#")
EXTEND_INTERVAL_S = 1  # well below the queue's ack timeout


class InvalidJob(Exception):
    """A failure that no retry can fix."""


def work(payload: str, attempt: str) -> None:
    """Replace this with your code. It sleeps for `payload` milliseconds; `flaky` fails once."""
    if payload.isdecimal():
        time.sleep(int(payload) / 1000)
    elif payload != "flaky":
        raise InvalidJob(f"not a duration: {payload}")
    elif attempt == "1":
        raise ConnectionError("service unavailable")


def run(job: mqtt.MQTTMessage) -> None:
    print("start", job.topic, flush=True)
    attempt = job.topic.split("/")[3]  # $worker/QUEUE/JOB-ID/ATTEMPT/TOPIC
    result = executor.submit(work, job.payload.decode(errors="replace"), attempt)
    while wait([result], EXTEND_INTERVAL_S).not_done:
        client.publish(f"{job.topic}/extend")
    error = result.exception()
    verb = "done" if error is None else "fail" if isinstance(error, InvalidJob) else "retry"
    reason = str(error or "")
    print(verb, job.topic, reason, flush=True)
    with suppress(RuntimeError):  # disconnected: Paho sends it after reconnecting
        client.publish(f"{job.topic}/{verb}", reason, qos=1).wait_for_publish(timeout=10)


def on_connect(*_: object) -> None:
    client.subscribe(FILTER, qos=1)


def on_subscribe(_client: object, _userdata: object, _mid: int, codes: list[ReasonCode], _props: object) -> None:
    if codes[0].is_failure:
        print("subscription refused:", FILTER, flush=True)
        stopping.set()


def on_disconnect(_client: object, _userdata: object, _flags: object, code: ReasonCode, _props: object) -> None:
    with suppress(queue.Empty):  # the broker redelivers the prefetched jobs
        while True:
            jobs.get_nowait()
    if code.is_failure:
        print("disconnected:", code, flush=True)
        use_next_server()


def use_next_server(*_: object) -> None:
    server = next(servers)
    client.connect_async(server.hostname or "localhost", server.port or 1883)


jobs: queue.Queue[mqtt.MQTTMessage] = queue.Queue()
servers = itertools.cycle(SERVERS)
executor = ThreadPoolExecutor(max_workers=1)
stopping = threading.Event()
for number in (signal.SIGINT, signal.SIGTERM):
    signal.signal(number, lambda *_: stopping.set())

client = mqtt.Client(CallbackAPIVersion.VERSION2)
client.username_pw_set(os.getenv("MQTT_USERNAME"), os.getenv("MQTT_PASSWORD"))
if SERVERS[0].scheme == "mqtts":
    client.tls_set()
# Callbacks run on the network thread, so a job that ran there would block keep-alives and `extend`.
client.message_callback_add(FILTER, lambda _client, _userdata, job: jobs.put(job))
client.on_connect = on_connect
client.on_subscribe = on_subscribe
client.on_disconnect = on_disconnect
client.on_connect_fail = use_next_server
use_next_server()
client.loop_start()

while not stopping.is_set():
    with suppress(queue.Empty):
        run(jobs.get(timeout=0.2))
client.disconnect()  # returns the prefetched jobs without using an attempt
client.loop_stop()
