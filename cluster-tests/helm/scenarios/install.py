"""What a new installation offers: its notes, metrics, `helm test`, and checks of later values."""

import http.client
import re
import shlex
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

from harness.checks import TIMEOUT_S, eventually, expect, expect_equal, step
from harness.commands import refused, run_client, self_signed_certificate
from harness.release import Release


def run(release: Release) -> None:
    with step("install three nodes"):
        define_resource(release, "monitoring.coreos.com", "ServiceMonitor")
        define_resource(release, "cert-manager.io", "Certificate")
        notes = release.install("--wait", metrics={"serviceMonitor": True})
        release.expect_nodes(3)
    with step("send a first message as the notes say"):
        send_first_message(release, notes)
    with step("helm test"):
        release.helm("test")
    with step("scrape every node as the ServiceMonitor says"):
        scrape(release)
    with step("refuse values that cannot be rolled out"):
        with refused("persistence.size cannot be changed by an upgrade: leave it at 10Gi"):
            release.upgrade(persistence={"size": "20Gi"})
        release.put_secret("half", {"api-token": "a" * 32, "password": "secret"})
        with refused("existingSecret: the secret half has no key join-secret"):
            release.upgrade(existingSecret="half")
        # The same size in another unit.
        release.upgrade("--dry-run=server", "--set=persistence.size=10240Mi")
    with step("helm test with TLS listeners only"):
        test_over_tls(release)


def define_resource(release: Release, group: str, kind: str) -> None:
    """Defines a custom resource without its operator. lint.py validates the fields."""
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    release.apply({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    })
    eventually(f"the API server serves {plural}", lambda: release.items(plural) == [])


def send_first_message(release: Release, notes: str) -> None:
    subscribe, publish = (shlex.split(line) for line in re.findall(r"kubectl .* rookery mqtt .*", notes))
    # The message is not retained, so it is repeated until the subscriber has one.
    with ThreadPoolExecutor() as pool:
        received = pool.submit(run_client, *subscribe, "--count=1", "--within=60s")
        while not received.done():
            run_client(*publish)
    expect_equal("output of the subscriber", received.result(), "hello/world it works\n")


def scrape(release: Release) -> None:
    """Scrapes like Prometheus: by pod IP, trusting only the configured CA."""
    (endpoint,) = release.get("servicemonitor", "rookery")["spec"]["endpoints"]
    expect_equal("scheme", endpoint["scheme"], "https")
    ports = release.get("service", "rookery-api")["spec"]["ports"]
    (port,) = (port["port"] for port in ports if port["name"] == endpoint["port"])
    tls = endpoint["tlsConfig"]
    context = ssl.create_default_context(cadata=release.secret(tls["ca"]["secret"]["name"], tls["ca"]["secret"]["key"]))
    for ordinal in range(3):
        tcp = socket.create_connection((release.address(f"rookery-{ordinal}"), port), TIMEOUT_S)
        node = http.client.HTTPConnection(tls["serverName"])
        node.sock = context.wrap_socket(tcp, server_hostname=tls["serverName"])
        node.request("GET", endpoint["path"])
        response = node.getresponse()
        text = response.read().decode()
        expect(response.status == 200 and "rookery_leader" in text, f"the response is {response.status}: {text}")
        node.close()


def test_over_tls(release: Release) -> None:
    host = f"rookery.{release.name}.svc"
    # cert-manager would create this Secret.
    self_signed_certificate(release.folder, host)
    files = {name: (release.folder / name).read_text() for name in ("tls.key", "tls.crt", "ca.crt")}
    release.put_secret("rookery-tls", files)
    tls = {"enabled": True, "certManager": {"issuerRef": {"name": "ours"}}}
    release.upgrade(listeners={"tcp": False, "ws": False}, tls=tls)
    release.expect_nodes(3)
    release.helm("test")
    release.upgrade(test={"url": f"wss://{host}:8084/mqtt", "caSecret": "rookery-tls"})
    release.helm("test")
