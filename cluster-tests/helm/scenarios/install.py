"""What a new installation offers: its notes, dashboard, metrics, `helm test`, and checks of later values."""

import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

from harness.api import Api
from harness.checks import eventually, expect_equal, expect_in, step
from harness.commands import background, refused, run_client, self_signed_certificate
from harness.commands import run as run_command
from harness.release import Release


def run(release: Release) -> None:
    with step("install three nodes"):
        define_resource(release, "monitoring.coreos.com", "ServiceMonitor")
        define_resource(release, "cert-manager.io", "Certificate")
        notes = release.install("--wait", metrics={"serviceMonitor": True})
        release.expect_nodes(3)
    with step("send a first message as the notes say"):
        send_first_message(release, notes)
    with step("open the dashboard as the notes say"):
        open_dashboard(release, notes)
    with step("helm test --logs"):
        expect_in("it works", release.helm("test", "--logs"))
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
    with step("the Ingress of the dashboard leads to the dashboard"):
        follow_ingress(release)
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


def open_dashboard(release: Release, notes: str) -> None:
    (url,) = re.findall(r"https://localhost:\d+/", notes)
    (forward,) = re.findall(r"kubectl .* port-forward service/rookery-api .*", notes)
    (print_token,) = re.findall(r"kubectl .*api-token.*", notes)
    token = run_command("bash", "-o", "pipefail", "-c", print_token)
    output = release.folder / "port-forward.log"
    with background(*shlex.split(forward), output=output):
        eventually("the port is forwarded", lambda: "Forwarding from" in output.read_text())
        api = Api("127.0.0.1", urlsplit(url).port or 443, "localhost", release.secret("rookery-api-tls", "ca.crt"))
        expect_in("<html", api.get("/"))
        expect_in("rookery", api.get("/api/v1/users", token))


def follow_ingress(release: Release) -> None:
    """There is no ingress controller, so this does its part."""
    host = "rookery.example.org"
    release.upgrade(dashboard={"ingress": {"enabled": True, "host": host, "tlsSecret": "dashboard-tls"}})
    (rule,) = release.get("ingress", "rookery-dashboard")["spec"]["rules"]
    expect_equal("host", rule["host"], host)
    backends = {path["path"]: path["backend"]["service"] for path in rule["http"]["paths"]}
    for prefix, path in (("/", "/"), ("/api/v1", "/api/v1/users")):
        name = backends[prefix]["name"]
        address = release.get("service", name)["spec"]["clusterIP"]
        port = service_port(release, name, backends[prefix]["port"]["name"])
        api = Api(address, port, f"{name}.{release.name}.svc", release.secret("rookery-api-tls", "ca.crt"))
        api.get(path, release.secret("rookery", "api-token"))


def scrape(release: Release) -> None:
    """Scrapes like Prometheus: by pod IP, trusting only the configured CA."""
    (endpoint,) = release.get("servicemonitor", "rookery")["spec"]["endpoints"]
    expect_equal("scheme", endpoint["scheme"], "https")
    port, tls = service_port(release, "rookery-api", endpoint["port"]), endpoint["tlsConfig"]
    authority = release.secret(tls["ca"]["secret"]["name"], tls["ca"]["secret"]["key"])
    credentials = endpoint["authorization"]["credentials"]
    token = release.secret(credentials["name"], credentials["key"])
    for ordinal in range(3):
        api = Api(release.address(f"rookery-{ordinal}"), port, tls["serverName"], authority)
        metrics = api.get(endpoint["path"], token)
        expect_in("rookery_leader", metrics)
        expect_equal("omits names", "names are omitted" in metrics, False)


def service_port(release: Release, service: str, name: str) -> int:
    (port,) = (port["port"] for port in release.get("service", service)["spec"]["ports"] if port["name"] == name)
    return port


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
