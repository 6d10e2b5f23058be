"""Renders the chart with many values and checks the output with Helm's linter, the schemas of several Kubernetes
versions and checkov. Needs neither root nor a network.

    lint.py CHECKOV
"""

import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import helm_python as helm
import yaml

import values_table
from lab import rules

CHART = Path(__file__).parents[2] / "helm"
# The oldest version that Chart.yaml allows, a common one, and the newest.
VERSIONS = ["1.27", "1.33", "1.37"]
# Invalid values, with a word that the error must contain.
REFUSED: list[tuple[dict, str]] = [
    ({"replicas": 2}, "replicas"),
    ({"replicas": "three"}, "replicas"),
    ({"replica": 3}, "replica"),
    ({"proxyProtocol": {"enabled": True}}, "trusted"),
    ({"tls": {"enabled": True}}, "existingSecret"),
    ({"ingress": {"enabled": True}, "listeners": {"ws": False}}, "listeners.ws"),
    ({"bindAddress": "::"}, "bindAddress"),
    ({"listeners": {"tcp": False, "ws": False}}, "no client could connect"),
    ({"tls": {"enabled": True, "existingSecret": "a", "requireClientCertificate": True}}, "tls.clientCaSecret"),
    ({"auth": {"users": ["alice"]}}, "auth.usersSecret"),
    ({"auth": {"rules": ["user alice may publish"]}}, "rules"),
    ({"backup": {"schedules": {"night": "daily"}}}, "schedules"),
    ({"recover": "yes"}, "recover"),
    ({"recover": "rookery-3"}, "not a node of this release"),
    ({"backup": {"schedules": {"every-night-at-two-and-once-more-at-noon": "0 2,12 * * *"}}}, "too long a name"),
]
POD = "StatefulSet rookery spec template spec"
TEST = "Job rookery-test spec template spec"
BACKUP = "CronJob rookery-backup-night spec jobTemplate spec template spec"
JOB = "Job rookery-first-user spec template"
RECOVER = "Job rookery-2-recover spec template spec"
DRY_RUN = "Job rookery-0-dry-run spec template spec"
ENV = f"{POD} containers rookery env"
PROXY = {"proxyProtocol": {"enabled": True, "trusted": ["10.0.0.0/8"]}}
SECRET = "{apiVersion: v1, kind: Secret, metadata: {name: '{{ .Release.Name }}-more'}, stringData: {a: b}}"
RULES = 'allow user "rookery" any #\ndeny any x\n'
BACKUPS = {"schedules": {"night": "30 2 * * *"}}
ISSUER = {"enabled": True, "certManager": {"issuerRef": {"name": "ours"}}}
TLS_ALONE = {"listeners": {"tcp": False}, "tls": ISSUER}
# What values lead to: the path of a part of an object, and its value. None: it does not exist.
MEANINGS: list[tuple[dict | str, str, object]] = [
    ({"service": {"type": "LoadBalancer"}}, "Service rookery spec externalTrafficPolicy", "Local"),
    ({"service": {"ports": {"mqtt": 2883}}}, "Service rookery spec ports mqtt port", 2883),
    ({"service": {"nodePorts": {"mqtt": 30883}}}, "Service rookery spec ports mqtt nodePort", 30883),
    ("production", "Certificate rookery spec dnsNames", ["mqtt.example.org"]),
    ({}, "Job rookery-first-user metadata annotations helm.sh/hook", "post-install,post-upgrade"),
    ("production", "ServiceMonitor rookery spec endpoints 0 relabelings 0 replacement", "mqtt/rookery"),
    ("production", "ServiceMonitor rookery spec endpoints 0 relabelings 1 targetLabel", "instance"),
    ("production", "ServiceMonitor rookery spec endpoints 0 scrapeTimeout", "10s"),
    ("production", f"{POD} topologySpreadConstraints 0 topologyKey", "example.org/rack"),
    ("production", f"{ENV} ROOKERY__LISTENERS__WSS__BIND value", ""),
    ("openshift", f"{ENV} ROOKERY__CLUSTER__BIND value", "[::]:17883"),
    ("openshift", f"{ENV} ROOKERY__LISTENERS__TCP__BIND value", "[::]:1883"),
    ("openshift", f"{POD} securityContext runAsUser", None),
    ("openshift", f"{POD} securityContext runAsNonRoot", True),
    ("openshift", f"{POD} initContainers wait-for-mesh image", "mesh"),
    ("openshift", f"{POD} containers log-shipper image", "shipper"),
    ("openshift", f"{JOB} spec securityContext runAsUser", None),
    ("openshift", f"{JOB} metadata labels example.org/team", "iot"),
    ("openshift", f"{JOB} metadata annotations sidecar.istio.io/inject", "false"),
    ({"image": {"registry": "example.org"}}, f"{POD} containers rookery image", "example.org/rookery:0.1.0"),
    ({"commonLabels": {"team": "iot"}}, "Service rookery metadata labels team", "iot"),
    ({"commonLabels": {"team": "iot"}}, "StatefulSet rookery spec template metadata labels team", "iot"),
    ({"commonLabels": {"team": "iot"}}, "StatefulSet rookery spec selector matchLabels team", None),
    ({"commonLabels": {"helm.sh/chart": "x"}}, "Service rookery metadata labels helm.sh/chart", "rookery-0.1.0"),
    ({"extraObjects": [SECRET]}, "Secret rookery-more stringData a", "b"),
    ({"auth": {"rules": ["deny any x"]}}, "ConfigMap rookery data rules.txt", RULES),
    ({"backup": BACKUPS}, f"{BACKUP} containers rookery args 1", "check"),
    ({"backup": BACKUPS}, f"{BACKUP} volumes backups persistentVolumeClaim claimName", "rookery-backups"),
    ({"backup": BACKUPS | {"containers": [{"name": "copy"}]}}, f"{BACKUP} containers 0 name", "copy"),
    ({"backup": BACKUPS | {"containers": [{"name": "copy"}]}}, f"{BACKUP} initContainers step-2 args 1", "check"),
    ({"recover": "rookery-2"}, "StatefulSet rookery spec replicas", 0),
    ({"recover": "rookery-2"}, "StatefulSet rookery spec persistentVolumeClaimRetentionPolicy whenScaled", "Retain"),
    ({"recover": "rookery-2"}, f"{RECOVER} containers rookery args 4", "--yes"),
    ({"recover": "rookery-2"}, f"{RECOVER} containers rookery env ROOKERY__NODE__NAME value", "rookery-2"),
    ({"recover": "rookery-2"}, f"{RECOVER} volumes data persistentVolumeClaim claimName", "data-rookery-2"),
    ("recover", "Job rookery-4-recover spec template spec volumes tls secret secretName", "rookery-tls"),
    ("recover", f"{ENV} ROOKERY__CLUSTER__EXPECT value", "4"),
    ({"recover": "dry-run"}, f"{DRY_RUN} containers rookery args 4", "--dry-run"),
    # There is a suitable test for all listeners.
    ({}, f"{TEST} initContainers step-2 args 2", "--url=mqtt://rookery-0.rookery-peers.mqtt.svc:1883"),
    (TLS_ALONE, f"{TEST} initContainers step-2 args 2", "--url=mqtts://rookery.mqtt.svc:8883"),
    ("production", f"{TEST} containers rookery args 1", "status"),
    ("proxied", f"{TEST} containers rookery args 1", "status"),
    (PROXY, f"{ENV} ROOKERY__LISTENERS__WS__PROXY_PROTOCOL value", "true"),
    (PROXY | {"ingress": {"enabled": True}}, f"{ENV} ROOKERY__LISTENERS__WS__PROXY_PROTOCOL", None),
    (PROXY | {"ingress": {"enabled": True}}, f"{ENV} ROOKERY__LISTENERS__TCP__PROXY_PROTOCOL value", "true"),
]


def render(values: dict, path: Path = CHART) -> list[dict]:
    """Renders all objects. Raises `helm.HelmError`."""
    with helm.Chart.load(str(path)) as chart:
        chart.validate_schema(values)
        files = chart.render(values, name="rookery", namespace="mqtt")
    manifests = [text for name, text in sorted(files.items()) if not name.endswith(".txt")]
    return [value for text in manifests for value in yaml.safe_load_all(text) if value]


def values_files() -> dict[str, dict]:
    """The values to test the chart with, by name."""
    files = sorted((CHART / "ci").glob("*.yaml"))
    return {"defaults": {}} | {file.stem: yaml.safe_load(file.read_text()) for file in files}


def findings(values: dict) -> list[str]:
    linted = helm.lint(str(CHART), values, strict=True)
    found = [f"{m['path']}: {m['error']}" for m in linted["messages"] if m["severity"] >= 2] + linted["errors"]
    seen = set()
    for value in render(values):
        name = f"{value['kind']} {value['metadata']['name']}"
        if name in seen:
            found.append(f"{name} occurs twice")
        seen.add(name)
        problems = ((version, rules.problem(value, version)) for version in VERSIONS)
        found += [f"{name}: Kubernetes {version}: {problem}" for version, problem in problems if problem]
    print(f"  {len(seen)} objects, Kubernetes {', '.join(VERSIONS)}")
    return found


def refusals() -> list[str]:
    found = []
    for values, word in REFUSED:
        try:
            render(values)
            found.append(f"{values} was not refused")
        except helm.HelmError as error:
            if word not in str(error):
                found.append(f"{values} was refused for another reason: {error}")
    return found


def meanings() -> list[str]:
    found = []
    for values, way, expected in MEANINGS:
        kind, name, *steps = way.split()
        objects = render(values_files()[values] if isinstance(values, str) else values)
        part: Any = next(value for value in objects if (value["kind"], value["metadata"]["name"]) == (kind, name))
        for step in steps:
            if isinstance(part, list):
                part = dict(enumerate(part)) | {entry.get("name"): entry for entry in part if isinstance(entry, dict)}
            part = part.get(int(step) if step.isdigit() else step)
            if part is None:
                break
        if part != expected:
            found.append(f"{values}: {way} is {part!r} instead of {expected!r}")
    return found


def earlier_values() -> list[str]:
    """`helm upgrade --reuse-values` from an earlier chart lacks the values that were added later."""
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    for name in ("commonLabels", "recover", "backup", "test", "extraObjects"):
        del defaults[name]
    del defaults["image"]["registry"]
    for name in ("users", "usersSecret", "rules"):
        del defaults["auth"][name]
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(CHART, folder, dirs_exist_ok=True)
        (Path(folder) / "values.yaml").write_text(yaml.safe_dump(defaults))
        objects = {chart: render({}, chart) for chart in (CHART, Path(folder))}
    now, then = ([value for value in made if value["kind"] != "Secret"] for made in objects.values())
    return [] if now == then else ["without the new values, the objects differ"]


def versions() -> list[str]:
    """Checks that the chart installs the version it is released with."""
    (program,) = re.findall(r'^version = "(.*)"$', (CHART.parent / "Cargo.toml").read_text(), re.MULTILINE)
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
    return [] if chart == program else [f"appVersion is {chart}, but the program's version is {program}"]


def best_practices(checkov: str) -> list[str]:
    """Checks the default values with an image digest, which the chart cannot know."""
    objects = render({"image": {"digest": "sha256:" + "0" * 64}})
    for value in objects:
        value["metadata"]["namespace"] = "mqtt"  # Where Helm puts them.
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        yaml.safe_dump_all(objects, file)
        file.flush()
        options = ["--framework", "kubernetes", "--compact", "--quiet", "--skip-download"]
        checked = subprocess.run([checkov, *options, "--file", file.name], capture_output=True, text=True, check=False)
    return [checked.stdout + checked.stderr] if checked.returncode else []


def main() -> None:
    checks: dict[str, Callable[[], list[str]]] = {
        f"values: {name}": partial(findings, values) for name, values in values_files().items()
    }
    checks["invalid values"] = refusals
    checks["effects of values"] = meanings
    checks["values of an earlier chart"] = earlier_values
    checks["the version"] = versions
    checks["the table in docs/how-to/helm.md"] = values_table.differences
    checks["checkov"] = lambda: best_practices(sys.argv[1])
    failed = False
    for name, check in checks.items():
        print(name, flush=True)
        for finding in check():
            failed = True
            print(f"  FAILED: {finding}")
    sys.exit(failed)


if __name__ == "__main__":
    main()
