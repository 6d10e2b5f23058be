"""Driver for mosquitto_pub and mosquitto_sub: a process per message and per subscription.

A session is a mosquitto_sub that is stopped and started again. Each time it needs its subscription as an argument.
"""

import queue
import re
import subprocess
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent))

from commands import ALIAS, ANSWER_S, CA_FILE, SESSION_EXPIRY_S, serve

# Separates the fields of a line and occurs in none of them.
SEPARATOR = b"\x1f"
FIELDS = ["topic", "payload", "qos", "retain"]
FORMATS = ["%t", "%x", "%q", "%r"]
FORMATS_5 = ["%C", "%D", "%E", "%P", "%R", "%S"]

# The subscription of each session, by client id.
sessions: dict[str, list[str]] = {}


class Subscriber:
    """A mosquitto_sub process. It puts its messages into a queue that several processes share."""

    def __init__(self, options, v5, messages):
        self.messages, self.v5 = messages, v5
        self.granted: queue.Queue[int] = queue.Queue()
        fields = SEPARATOR.join(f.encode() for f in FORMATS + (FORMATS_5 if v5 else []))
        command = ["stdbuf", "-oL", "mosquitto_sub", *options, "-d", "-F", b">" + fields]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE)
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        assert self.process.stdout
        for line in self.process.stdout:
            if line.startswith(b">"):
                self.messages.put(self._message(line[1:-1].split(SEPARATOR)))
            elif found := re.match(rb"Subscribed \(mid: \d+\): (\d+)", line):
                self.granted.put(int(found[1]))

    def _message(self, fields):
        topic, payload, qos, retain = fields[:4]
        properties = None
        if self.v5:
            content_type, correlation, expiry, user, response_topic, identifiers = fields[4:]
            pairs = (pair.split(":", 1) for pair in user.decode().split(" ") if pair)
            properties = {
                "user": dict(pairs),
                "content_type": content_type.decode() or None,
                "response_topic": response_topic.decode() or None,
                "correlation_data": correlation.hex() or None,
                "message_expiry_s": int(expiry) if expiry else None,
                "identifiers": [int(i) for i in identifiers.split()] or None,
            }
        return {
            "topic": topic.decode(),
            "payload": payload.decode().lower(),
            "qos": int(qos),
            "retain": retain == b"1",
            "properties": properties,
        }

    def stop(self):
        """Sends SIGTERM, on which it disconnects."""
        self.process.terminate()
        self.process.wait(ANSWER_S)


class Client:
    def __init__(self, url, v5, id, clean, will):
        self.v5, self.id, self.clean, self.will = v5, id, clean, will
        self.options = ["-h", url.host, "-p", str(url.port), "-V", "mqttv5" if v5 else "mqttv311"]
        if url.tls:
            self.options += ["--cafile", CA_FILE]
        self.messages: queue.Queue = queue.Queue()
        self.subscribers = []

    def connect(self):
        if self.will:
            # A process has to hold the connection: one that exits after its first message.
            self._start(["-t", self._hold(), "-C", "1", "-i", self.id, *self._will()])
        elif not self.clean and self.id in sessions:
            self._start(sessions[self.id])
        return {"session_present": None}

    def _hold(self):
        return f"hold/{self.id}"

    def _will(self):
        return [
            *["--will-topic", self.will["topic"], "--will-payload", self.will["payload"]],
            *["--will-qos", str(self.will["qos"])],
        ]

    def _start(self, options):
        subscriber = Subscriber(self.options + options, self.v5, self.messages)
        self.subscribers.append(subscriber)
        return subscriber.granted.get(timeout=ANSWER_S)

    def subscribe(self, topic, qos, identifier):
        options = ["-t", topic, "-q", str(qos)]
        if identifier is not None:
            options += ["-D", "SUBSCRIBE", "subscription-identifier", str(identifier)]
        if not self.clean:
            options += ["-c", "-i", self.id]
            if self.v5:
                options += ["-x", str(SESSION_EXPIRY_S)]
            sessions[self.id] = options
        return {"granted": self._start(options)}

    def publish(self, topic, payload, qos, retain, properties):
        options = []
        if properties:
            given: list[list[str | bytes]] = [
                ["content-type", properties["content_type"]],
                ["response-topic", properties["response_topic"]],
                ["correlation-data", bytes.fromhex(properties["correlation_data"])],
                ["message-expiry-interval", str(properties["message_expiry_s"])],
                *[["user-property", k, v] for k, v in properties["user"].items()],
            ]
            options = [part for one in given for part in ["-D", "PUBLISH", *one]]
        self._publish(topic, payload, qos, retain, options)

    def publish_alias(self, topic, payload, qos, retain):
        # mosquitto_pub omits the topic after the first message.
        options = ["-D", "PUBLISH", "topic-alias", str(ALIAS), "--repeat", "2"]
        self._publish(topic, payload, qos, retain, options)

    def _publish(self, topic, payload, qos, retain, options):
        what = ["-t", topic, "-q", str(qos)]
        if not self.subscribers:
            what += ["-i", self.id]
        if retain:
            what.append("-r")
        what += ["-s"] if payload else ["-n"]
        subprocess.run(
            ["mosquitto_pub", *self.options, *what, *options],
            input=payload, check=True, timeout=ANSWER_S,
        )

    def next(self):
        return self.messages.get(timeout=ANSWER_S)

    def disconnect(self):
        if self.will:
            # On a signal, it would request its will with MQTT 5.0. So end it with a message.
            self._publish(self._hold(), b"end", 0, False, [])
            self.subscribers.pop().process.wait(ANSWER_S)
        for subscriber in self.subscribers:
            subscriber.stop()


serve(Client)
