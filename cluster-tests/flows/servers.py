"""What flows send to. Each server has its data in a folder of its own, and says how many rows it has."""

import os
import pathlib
import shutil
import socket
import subprocess
import sys
import urllib.request
from abc import ABC, abstractmethod
from typing import Any

from machine import PATIENCE_S, eventually

HERE = pathlib.Path(__file__).resolve().parent
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", HERE.parents[1] / "target"))
TOOLS = pathlib.Path(os.environ.get("ROOKERY_TEST_TOOLS", TARGET / "test-tools"))
# User and group for programs that refuse to run as root.
NOBODY = 65534

# Prints how many records a topic has.
KAFKA_COUNT = """
import asyncio, sys
from aiokafka import AIOKafkaConsumer, TopicPartition

async def main(server, topic):
    async with AIOKafkaConsumer(bootstrap_servers=server) as consumer:
        await consumer.topics()
        partitions = [TopicPartition(topic, number) for number in consumer.partitions_for_topic(topic)]
        print(sum((await consumer.end_offsets(partitions)).values()))

asyncio.run(main(*sys.argv[1:]))
"""


def program(name: str) -> str:
    """Debian keeps programs of servers out of the users' PATH."""
    folders = [os.environ.get("PATH", ""), str(TOOLS / "bin")]
    folders += map(str, sorted(pathlib.Path("/usr/lib/postgresql").glob("*/bin"), reverse=True))
    found = shutil.which(name, path=":".join(folders))
    return found or sys.exit(f"there is no {name}: scripts/test-tools servers installs it")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


def listens(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


class Server(ABC):
    """A process that serves until `stop`."""

    def __init__(self, folder: pathlib.Path, command: list[str], **options: Any) -> None:
        self.log = folder / "log"
        with open(self.log, "ab") as log:
            options = {"stdout": log, **options}
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=log, cwd=folder, **options)
        self._program = command[0]

    @abstractmethod
    def url(self, flow: str, /) -> str:
        """Where the flow sends to."""

    @abstractmethod
    def count(self, flow: str, /) -> int:
        """How many of the flow's messages have arrived."""

    def wait_for(self, port: int) -> None:
        def serves() -> bool:
            if self.process.poll() is not None:
                sys.exit(f"{self._program} has ended:\n{self.log.read_text()}")
            return listens(port)

        eventually(f"{self._program} serves", serves)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(PATIENCE_S)


class Hook(Server):
    """A small web service in Python."""

    def __init__(self, folder: pathlib.Path) -> None:
        super().__init__(folder, [sys.executable, str(HERE / "hook.py")], stdout=subprocess.PIPE, text=True)
        assert self.process.stdout
        self.port = int(self.process.stdout.readline())

    def url(self, flow: str) -> str:
        return f"http://127.0.0.1:{self.port}/{flow}"

    def count(self, _: str) -> int:
        with urllib.request.urlopen(self.url("")) as answer:
            return int(answer.read())


class Postgres(Server):
    """PostgreSQL as it is installed. It writes to the disk before it answers."""

    def __init__(self, folder: pathlib.Path) -> None:
        user: dict[str, Any] = {"user": NOBODY, "group": NOBODY, "extra_groups": []} if os.geteuid() == 0 else {}
        data = folder / "data"
        data.mkdir()
        if user:
            os.chown(data, NOBODY, NOBODY)
        initdb = [program("initdb"), "-D", str(data), "-A", "trust", "-U", "rookery", "--encoding=UTF8", "--locale=C"]
        subprocess.run(initdb, cwd=folder, stdout=subprocess.DEVNULL, check=True, **user)
        self.port = free_port()
        command = [program("postgres"), "-D", str(data), "-p", str(self.port)]
        command += ["-c", "listen_addresses=127.0.0.1", "-c", "unix_socket_directories="]
        super().__init__(folder, command, **user)
        self.wait_for(self.port)

    def url(self, _: str) -> str:
        return f"postgres://rookery@127.0.0.1:{self.port}/postgres"

    def count(self, flow: str) -> int:
        command = [program("psql"), "-AtqX", "-h", "127.0.0.1", "-p", str(self.port), "-U", "rookery", "postgres"]
        return int(subprocess.check_output([*command, "-c", f'SELECT count(*) FROM "{flow}"']))


class KafkaStandIn(Server):
    """noida-db speaks Kafka's protocol, and is not Kafka."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.port = free_port()
        command = [program("noida-db"), "start", "--host", "127.0.0.1", "--only", "kafka"]
        super().__init__(folder, [*command, "--data-dir", "data", "--kafka-port", str(self.port)])
        self.wait_for(self.port)

    def url(self, flow: str) -> str:
        return f"kafka://127.0.0.1:{self.port}/{flow}"

    def count(self, flow: str) -> int:
        python = str(TOOLS / "servers" / "bin" / "python")
        return int(subprocess.check_output([python, "-c", KAFKA_COUNT, f"127.0.0.1:{self.port}", flow]))
