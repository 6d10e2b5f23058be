"""Installs the chart with Helm into a simulated cluster (`lab`) whose pods are real nodes. Then it simulates the
actions of operators and accidents, while clients publish, subscribe and check what arrives.

    install.py BINARY FOLDER

scripts/test-helm starts it as root in its own namespaces.
"""

import base64
import http.client
import json
import logging
import re
import shlex
import signal
import socket
import ssl
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import helm_python as helm

import configurations
from lab.cluster import Cluster
from lab.pod import Pod
from lab.store import Key

CHART = str(Path(__file__).parents[2] / "helm")
NAMESPACE, RELEASE = "mqtt", "rookery"
KUBERNETES = "1.33"
# The longest time that any step may take, seconds.
PATIENCE_S = 60
# Short times, so that a pod is replaced within seconds.
VALUES = {"minReadySeconds": 1, "drain": {"timeoutSeconds": 20}, "metrics": {"serviceMonitor": True}}
LOGIN = ["--username=rookery", "--password-file=/run/secrets/rookery/password"]
LOG_LINES = 40


class Failed(Exception):
    """A check that failed."""


class Installation:
    def __init__(self, binary: str, folder: Path):
        self._binary = binary
        self._folder = folder
        self._cluster = Cluster(folder, binary, KUBERNETES)
        self._values = dict(VALUES)
        self._helm: helm.Config

    def run(self) -> None:
        with step("check the generated configurations"):
            problems = configurations.problems(self._binary, self._folder)
            expect(not problems, "\n".join(problems))
        self._cluster.start()
        with helm.Config(kubeconfig_path=str(self._cluster.kubeconfig), namespace=NAMESPACE) as self._helm:
            with step("install three nodes"):
                self._install()
                self._expect_nodes(3)
            with step("follow the notes"):
                self._follow_notes()
            with step("helm test: publish on one node, subscribe on another"):
                self._helm.test(RELEASE)
            with step("scrape every node, as the ServiceMonitor says"):
                self._scrape()
            with step("refuse to scale down where it would cost the quorum"):
                self._scale_down_without_a_node()
            with step("refuse values that cannot be rolled out"):
                self._refuse()
            with step("create the users and rules of the values"):
                self._make_users()
            with step("back up as scheduled"):
                self._back_up()
            load = self._start_load()
            with step("delete a pod"):
                self._delete_pod()
            with step("kill -9 a node"):
                self._kill_node()
            with step("lose a volume"):
                self._lose_volume()
            with step("scale to five"):
                self._upgrade(replicas=5)
                self._expect_nodes(5)
            with step("scale back to three"):
                self._upgrade(replicas=3)
                self._expect_nodes(3)
                self._expect_volumes(3)
            with step("replace all pods, one after another"):
                self._upgrade(config="[limits]\nmax_connections = 10000\n")
                self._expect_nodes(3)
            with step("check that no acknowledged message was lost"):
                self._check_load(load)
            with step("uninstall, install again, and check that all data is kept"):
                self._execute(0, ["mqtt", "pub", "--retain", "--qos=1", *LOGIN, "kept", "still here"])
                self._uninstall()
                self._expect_volumes(3)
                self._install()
                self._expect_nodes(3)
                said = self._execute(1, ["mqtt", "sub", "--count=1", "--within=10s", *LOGIN, "kept"])
                expect(said == "kept still here\n", f"the retained message is {said!r}")
            with step("helm test with TLS listeners only"):
                self._test_tls()

    def print_logs(self) -> None:
        for path in sorted(self._folder.glob("pods/*/log")):
            lines = path.read_text(errors="replace").splitlines()
            print(f"\n--- {path.parent.name}, the last of {len(lines)} lines", *lines[-LOG_LINES:], sep="\n")

    def _install(self) -> None:
        options = {"namespace": NAMESPACE, "create_namespace": True, "wait": "watcher", "timeout": PATIENCE_S}
        self._helm.install(CHART, RELEASE, self._values, **options)

    def _upgrade(self, **values) -> None:
        self._values |= values
        self._helm.upgrade(CHART, RELEASE, self._values, wait="watcher", timeout=PATIENCE_S)

    def _uninstall(self) -> None:
        self._helm.uninstall(RELEASE)
        eventually("all pods are gone", lambda: not self._cluster.store.list("pods"))

    def _node(self, ordinal: int) -> Pod:
        return self._cluster.pod(NAMESPACE, f"{RELEASE}-{ordinal}")

    def _execute(self, ordinal: int, arguments: list[str]) -> str:
        """Runs `rookery` in a pod and returns its output."""
        done = self._node(ordinal).container.execute(["rookery", *arguments], PATIENCE_S)
        expect(done.returncode == 0, f"rookery {shlex.join(arguments)}: {done.returncode}: {done.stderr}")
        return done.stdout

    def _expect_nodes(self, count: int) -> None:
        """Waits until these pods are one healthy cluster."""
        wait = ["--wait", f"--nodes={count}", f"--timeout={PATIENCE_S}s"]
        status = json.loads(self._execute(0, ["cluster", "status", *wait, "--output=json"]))
        names = sorted(member["name"] for member in status["members"])
        expect(names == [f"{RELEASE}-{n}" for n in range(count)], f"the members are {names}")

    def _expect_volumes(self, count: int) -> None:
        def are_there():
            claims = self._cluster.store.list("persistentvolumeclaims", NAMESPACE)
            names = [claim["metadata"]["name"] for claim in claims]
            return sorted(name for name in names if name.startswith("data-")) == [
                f"data-{RELEASE}-{n}" for n in range(count)
            ]

        eventually(f"there are {count} volumes", are_there)

    def _lose_volume(self) -> None:
        self._cluster.store.delete(Key("persistentvolumeclaims", NAMESPACE, f"data-{RELEASE}-1"))
        self._delete_pod()

    def _delete_pod(self) -> None:
        before = self._node(1)
        self._cluster.store.delete(before.key)

        def is_replaced():
            pod = self._cluster.kubelet.successor(before)
            return pod and pod.is_ready

        eventually("another pod is ready in its place", is_replaced)
        self._expect_nodes(3)

    def _kill_node(self) -> None:
        pod = self._node(2)
        restarts = pod.restarts
        pod.container.send(signal.SIGKILL)
        eventually("it has started again", lambda: pod.restarts > restarts and pod.is_ready)
        self._expect_nodes(3)

    def _scale_down_without_a_node(self) -> None:
        pod = self._node(0)
        pod.container.send(signal.SIGSTOP)
        eventually("the pod is not ready", lambda: not pod.is_ready)
        try:
            self._upgrade(replicas=1)
            raise Failed("two of three nodes were removed while the third did not answer")
        except helm.HelmError as error:
            expect("decommission" in str(error), f"the upgrade failed for another reason: {error}")
        finally:
            self._values["replicas"] = 3
            pod.container.send(signal.SIGCONT)
        self._expect_nodes(3)

    def _refuse(self) -> None:
        self._put_secret("half", {"api-token": "a" * 32, "password": "secret"})
        refused: list[tuple[dict, str]] = [
            ({"persistence": {"size": "20Gi"}}, "persistence.size cannot be changed by an upgrade: leave it at 10Gi"),
            ({"existingSecret": "half"}, "existingSecret: the secret half has no key join-secret"),
        ]
        for values, reason in refused:
            before = dict(self._values)
            try:
                self._upgrade(**values)
                raise Failed(f"{values} were accepted")
            except helm.HelmError as error:
                expect(reason in str(error), f"{values} were refused for another reason: {error}")
            finally:
                self._values = before
        # The same size in another notation.
        values = self._values | {"persistence": {"size": "10240Mi"}}
        self._helm.upgrade(CHART, RELEASE, values, dry_run="server")

    def _make_users(self) -> None:
        self._put_secret("users", {"alice": "wonderland"})
        rules = ["allow user alice publish home/#"]
        self._upgrade(auth={"users": ["alice"], "usersSecret": "users", "rules": rules})
        allowed = ["acl", "check", "--user=alice", "publish", "home/lamp"]
        self._execute(0, allowed)
        said = self._execute(0, ["rules", "ls", "--output=json"])
        expect(json.loads(said)["rules"] == ["allow user rookery any #", *rules], said)
        said = self._execute(0, ["users", "ls", "--output=json"])
        expect("alice" in said, said)

    def _back_up(self) -> None:
        """Runs a backup like `kubectl create job --from=cronjob/rookery-backup-night now`."""
        self._upgrade(backup={"schedules": {"night": "30 2 * * *"}})
        store = self._cluster.store
        template = store[Key("cronjobs", NAMESPACE, f"{RELEASE}-backup-night")]["spec"]["jobTemplate"]
        key = Key("jobs", NAMESPACE, "now")
        store.put(key, {"apiVersion": "batch/v1", "kind": "Job", "spec": template["spec"],
                        "metadata": {"name": key.name, "namespace": NAMESPACE}})

        def has_ended():
            return store[key].get("status", {}).get("conditions")

        eventually("the backup is made", has_ended)
        log = (self._folder / "pods/now-0/log").read_text()
        expect(has_ended()[0]["type"] == "Complete" and "users     2" in log, f"the log is {log!r}")
        store.delete(key)

    def _test_tls(self) -> None:
        """Uses a secret like those that cert-manager creates."""
        host = f"{RELEASE}.{NAMESPACE}.svc"
        key, certificate = self._folder / "tls.key", self._folder / "tls.crt"
        subprocess.run(
            ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-noenc",
             "-subj", "/CN=rookery", "-addext", "basicConstraints=critical,CA:FALSE", "-addext",
             f"subjectAltName=DNS:{host}", "-keyout", key, "-out", certificate],
            check=True, capture_output=True,
        )
        public, secret = certificate.read_text(), f"{RELEASE}-tls"
        self._put_secret(secret, {"tls.key": key.read_text(), "tls.crt": public, "ca.crt": public})
        issuer = {"issuerRef": {"name": "ours"}}
        self._upgrade(listeners={"tcp": False, "ws": False}, tls={"enabled": True, "certManager": issuer})
        self._helm.test(RELEASE)
        # With a certificate that the chart does not manage.
        self._upgrade(test={"url": f"wss://{host}:8084/mqtt", "caSecret": secret})
        self._helm.test(RELEASE)

    def _put_secret(self, name: str, texts: dict[str, str]) -> None:
        data = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items()}
        self._cluster.store.put(Key("secrets", NAMESPACE, name), {
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": NAMESPACE}, "data": data,
        })

    def _follow_notes(self) -> None:
        """Runs the commands of NOTES.txt that send a first message."""
        with helm.Chart.load(CHART) as chart:
            files = chart.render(self._values, name=RELEASE, namespace=NAMESPACE)
        notes = next(text for name, text in files.items() if name.endswith("NOTES.txt"))
        commands = [shlex.split(line) for line in re.findall(r"exec (\S+ -c rookery -- rookery mqtt .*)", notes)]
        (subscriber, _, _, _, *subscribe), (publisher, _, _, _, *publish) = commands
        subscribed = self._cluster.pod(NAMESPACE, subscriber).container.start([*subscribe, "--count=1"])
        assert subscribed.stdout
        expect(subscribed.stdout.readline() == "subscribed\n", "no subscription")
        done = self._cluster.pod(NAMESPACE, publisher).container.execute(publish, PATIENCE_S)
        expect(done.returncode == 0, f"publishing failed: {done.stderr}")
        said = subscribed.communicate(timeout=PATIENCE_S)[0]
        expect(said == "hello/world it works\n", f"the subscriber printed {said!r}")

    def _scrape(self) -> None:
        """Scrapes like Prometheus: by the pods' addresses, trusting only the configured CA."""
        store = self._cluster.store
        (endpoint,) = store[Key("servicemonitors", NAMESPACE, RELEASE)]["spec"]["endpoints"]
        expect(endpoint["scheme"] == "https", "the ServiceMonitor does not use TLS")
        service = store[Key("services", NAMESPACE, f"{RELEASE}-api")]
        (port,) = (port["port"] for port in service["spec"]["ports"] if port["name"] == endpoint["port"])
        authority = endpoint["tlsConfig"]["ca"]["secret"]
        secret = store[Key("secrets", NAMESPACE, authority["name"])]
        context = ssl.create_default_context(cadata=base64.b64decode(secret["data"][authority["key"]]).decode())
        for ordinal in range(3):
            tcp = socket.create_connection((self._node(ordinal).address, port), PATIENCE_S)
            node = http.client.HTTPConnection("node")
            node.sock = context.wrap_socket(tcp, server_hostname=endpoint["tlsConfig"]["serverName"])
            node.request("GET", endpoint["path"])
            answer = node.getresponse()
            text = answer.read().decode()
            expect(answer.status == 200 and "rookery_leader" in text, f"the answer is {answer.status}: {text}")
            node.close()

    def _start_load(self) -> Pod:
        """Starts a pod with clients that record what is acknowledged and what arrives."""
        addresses = [f"{RELEASE}-{n}.{RELEASE}-peers.{NAMESPACE}.svc:1883" for n in range(3)]
        arguments = ["failover", "test", "--rate=60", "--output=json", *LOGIN, "--mqtt", *addresses]
        key = Key("pods", NAMESPACE, "load")
        volume = {"name": "secrets", "secret": {"secretName": RELEASE}}
        mount = {"name": "secrets", "mountPath": "/run/secrets/rookery"}
        container = {"name": "load", "image": "rookery", "args": arguments, "volumeMounts": [mount]}
        self._cluster.store.put(key, {
            "metadata": {"name": key.name, "namespace": NAMESPACE, "labels": {}},
            "spec": {"restartPolicy": "Never", "containers": [container], "volumes": [volume]},
        })

        log = self._folder / "pods" / key.name / "log"
        eventually("the load has started", lambda: log.exists() and "publishing to" in log.read_text())
        return self._cluster.pod(NAMESPACE, key.name)

    def _check_load(self, load: Pod) -> None:
        load.container.send(signal.SIGTERM)
        code = load.container.wait(PATIENCE_S)
        expect(code == 0, f"the load exited with {code}")
        report = json.loads((load.folder / "log").read_text().splitlines()[-1])
        print(f"({report['acknowledged']} messages)", end=" ", flush=True)
        self._cluster.store.delete(load.key)


@contextmanager
def step(name: str):
    print(f"{name} …", end=" ", flush=True)
    begin = time.monotonic()
    yield
    print(f"{time.monotonic() - begin:.1f} s", flush=True)


def expect(holds: bool, otherwise: str) -> None:
    if not holds:
        raise Failed(otherwise)


def eventually(what: str, holds) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        expect(time.monotonic() < deadline, f"not within {PATIENCE_S} s: {what}")
        time.sleep(0.1)


def main(kind: type[Installation]) -> None:
    binary, folder = sys.argv[1], Path(sys.argv[2])
    logging.basicConfig(filename=folder / "lab.log", level=logging.INFO, format="%(relativeCreated)6d %(message)s")
    installation = kind(binary, folder)
    try:
        installation.run()
    except Exception as error:  # noqa: BLE001 - the logs explain any failure
        print(f"FAILED: {error}")
        installation.print_logs()
        print("\n--- log of the lab", (folder / "lab.log").read_text(), sep="\n")
        sys.exit(1)


if __name__ == "__main__":
    main(Installation)
