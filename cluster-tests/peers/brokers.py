"""The brokers that are compared, and how each is started: anonymous, with large queues, without a disk and without
Nagle's algorithm, as far as it has settings for that. Rookery runs as `rookery dev` starts it, disk and all."""

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
TOOLS = Path(os.environ.get("ROOKERY_TEST_TOOLS", TARGET / "test-tools"))
START_TIMEOUT_S = 60
STOP_TIMEOUT_S = 30


@dataclass(frozen=True)
class Peer:
    """How a broker is started. In its command and files, {port} is its MQTT port and {folder} where its files are."""

    command: str
    files: dict[str, str] = field(default_factory=dict)
    nodes: int = 1
    #: scripts/test-tools installs it.
    installed: bool = False


PEERS = {
    "mosquitto": Peer(
        "mosquitto -c {folder}/conf",
        {
            "conf": """
                listener {port} 127.0.0.1
                allow_anonymous true
                persistence false
                set_tcp_nodelay true
                max_inflight_messages 128
                max_queued_messages 100000
                log_type error
            """
        },
        installed=True,
    ),
    "rumqttd": Peer(
        "rumqttd -c {folder}/conf.toml",
        {
            "conf.toml": """
                id = 0
                [router]
                id = 0
                max_connections = 100000
                max_outgoing_packet_count = 200
                max_segment_size = 104857600
                max_segment_count = 10
                [v4.1]
                name = "tcp"
                listen = "127.0.0.1:{port}"
                next_connection_delay_ms = 0
                [v4.1.connections]
                connection_timeout_ms = 60000
                max_payload_size = 20480
                max_inflight_count = 100
                dynamic_filters = true
            """
        },
        installed=True,
    ),
    "flashmq": Peer(
        "flashmq -c {folder}/conf",
        {
            "conf": """
                log_level warning
                log_file {folder}/log
                allow_anonymous true
                max_qos_msg_pending_per_client 10000
                listen {{
                    protocol mqtt
                    port {port}
                    inet_protocol ip4
                    inet4_bind_address 127.0.0.1
                    tcp_nodelay true
                }}
            """
        },
    ),
    # Without the check, a node refuses clients while the machine is busy. Without a named leader, nodes that start together
    # form a cluster each. The HTTP API of every node would listen at the same port, on all addresses.
    "rmqttd": Peer(
        "rmqttd -f {folder}/rmqtt.toml",
        {
            "rmqtt.toml": """
                node.id = {node}
                node.busy.check_enable = false
                rpc.server_addr = "127.0.0.1:{rpc_port}"
                log.to = "off"
                plugins.dir = "{folder}"
                plugins.default_startups = ["rmqtt-cluster-raft"]
                plugins.disabled_default_startups = ["rmqtt-http-api"]
                listener.tcp.external.addr = "127.0.0.1:{port}"
                listener.tcp.external.allow_anonymous = true
                listener.tcp.external.nodelay = true
                listener.tcp.external.max_inflight = 128
                listener.tcp.external.max_mqueue_len = 100000
            """,
            "rmqtt-cluster-raft.toml": """
                laddr = "127.0.0.1:{raft_port}"
                node_grpc_addrs = {rpc_addresses}
                raft_peer_addrs = {raft_addresses}
                leader_id = 1
            """,
        },
        nodes=3,
    ),
}


class Broker:
    """A running broker: one node or several."""

    def __init__(
        self, name: str, processes: list[subprocess.Popen[str]], pids: list[int], addresses: list[str]
    ) -> None:
        self.name, self.processes, self.pids, self.addresses = name, processes, pids, addresses
        #: The authority of its certificate, if clients encrypt.
        self.ca: Path | None = None

    def cpu_s(self) -> float:
        """CPU time of all nodes."""
        return sum(self.cpu_of_each_s())

    def cpu_of_each_s(self) -> list[float]:
        # Linux derives the number of a process's clock from the process's id.
        return [time.clock_gettime(~pid << 3 | 2) for pid in self.pids]

    def resident_b(self) -> int:
        sizes = re.findall(r"^VmRSS:\s+(\d+) kB", Path(f"/proc/{self.pids[0]}/status").read_text(), re.MULTILINE)
        return int(sizes[0]) * 1024

    def stop(self) -> None:
        for process in self.processes:
            process.send_signal(signal.SIGTERM)
        for process in self.processes:
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def find(name: str) -> str:
    """The program of a peer that can be installed; installs it if need be."""
    places = os.pathsep.join([str(TOOLS / "bin"), os.environ.get("PATH", ""), "/usr/sbin", "/usr/local/sbin"])
    if not shutil.which(name, path=places):
        subprocess.run([ROOT / "scripts" / "test-tools", "peer", name], check=True)
    return shutil.which(name, path=places) or sys.exit(f"bench-peers: {name} was installed, but is not in {places}")


def version(program: str) -> str:
    """What a program says of itself; mosquitto does so when it does not know an option."""
    try:
        said = subprocess.run([program, "--version"], capture_output=True, text=True, check=False, timeout=2)
    except subprocess.TimeoutExpired:
        # It has ignored the option, and serves.
        return "of unknown version"
    found = re.search(r"\d+\.\d+\.\d+", said.stdout + said.stderr)
    return found[0] if found else "of unknown version"


def start_rookery(program: Path, folder: Path, nodes: int, settings: Sequence[str] = ()) -> Broker:
    return _start_dev(program, folder, nodes, "mqtt", settings)


def _start_dev(program: Path, folder: Path, nodes: int, listener: str, settings: Sequence[str] = ()) -> Broker:
    command = [str(program), "dev", "-o", "json", "--nodes", str(nodes), "--data-dir", str(folder / "data")]
    for option in ("--mqtt-port", "--ws-port", "--api-port", "--peer-port"):
        command += [option, "0"]
    for setting in settings:
        command += ["--set", setting]
    with open(folder / "log", "ab") as log:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
    line = process.stdout.readline() if process.stdout else ""
    if not line:
        sys.exit(f"bench-peers: rookery did not start:\n{(folder / 'log').read_text()}")
    started = json.loads(line)["nodes"]
    return Broker("rookery", [process], [node["pid"] for node in started], [node[listener] for node in started])


def start_transport(scheme: str, program: Path, folder: Path) -> Broker:
    """A node of Rookery whose clients use this transport."""
    section = {"mqtts": "tls", "wss": "wss"}.get(scheme)
    if not section:
        broker = _start_dev(program, folder, 1, scheme)
        address = broker.addresses[0]
    else:
        [port] = _free_ports(1)
        address, ca, key = f"127.0.0.1:{port}", folder / "cert.pem", folder / "key.pem"
        self_signed = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
        named = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
        files = ["-out", str(ca), "-keyout", str(key)]
        subprocess.run([*self_signed.split(), *named, *files], check=True, capture_output=True)
        listener = {"bind": address, "cert_file": ca, "key_file": key}
        settings = [f"listeners.{section}.{name}={value}" for name, value in listener.items()]
        broker = _start_dev(program, folder, 1, "mqtt", settings)
        broker.ca = ca
    broker.name, broker.addresses = scheme, [f"{scheme}://{address}"]
    return broker


def start_peer(name: str, peer: Peer, program: str, folder: Path) -> Broker:
    """Starts all nodes of a peer; `program` replaces the first word of its command."""
    numbers = range(1, peer.nodes + 1)
    free = _free_ports(3 * peer.nodes)
    ports, rpc_ports, raft_ports = free[::3], free[1::3], free[2::3]
    processes = []
    for node, port, rpc_port, raft_port in zip(numbers, ports, rpc_ports, raft_ports):
        own = folder / str(node)
        own.mkdir()
        names = {
            "folder": own,
            "node": node,
            "port": port,
            "rpc_port": rpc_port,
            "raft_port": raft_port,
            "rpc_addresses": [f"{number}@127.0.0.1:{other}" for number, other in zip(numbers, rpc_ports)],
            "raft_addresses": [f"{number}@127.0.0.1:{other}" for number, other in zip(numbers, raft_ports)],
        }
        for file, text in peer.files.items():
            (own / file).write_text(text.format(**names))
        words = [word.format(**names) for word in shlex.split(peer.command)]
        with open(own / "out", "ab") as out:
            processes.append(subprocess.Popen([program, *words[1:]], cwd=own, stdout=out, stderr=out, text=True))
    broker = Broker(name, processes, [process.pid for process in processes], [f"127.0.0.1:{port}" for port in ports])
    try:
        for process, port in zip(processes, ports):
            _wait_for(name, process, port, folder)
    except SystemExit:
        broker.stop()
        raise
    return broker


def _free_ports(count: int) -> list[int]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


def _wait_for(name: str, process: subprocess.Popen[str], port: int, folder: Path) -> None:
    """Waits until the port is open."""
    end = time.monotonic() + START_TIMEOUT_S
    while True:
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
            return
        except OSError:
            if process.poll() is not None or time.monotonic() > end:
                said = "".join(path.read_text(errors="replace") for path in folder.glob("*/out"))
                sys.exit(f"bench-peers: {name} did not start:\n{said}")
            time.sleep(0.02)
