"""Renders the chart with many values, with Helm 3 and 4, and checks the output with `helm lint` and the schemas of
several Kubernetes versions. Needs neither root nor a cluster.

    lint.py            everything but checkov, which is slow
    lint.py CHECKOV    only checkov, with this executable
"""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import yaml

import validation
import values_table
from chart import CHART, HELMS, Refused, lint, render, values_files

# The oldest version that Chart.yaml allows, a common one, and the newest.
VERSIONS = ["1.27", "1.33", "1.37"]
# Values that earlier versions of the chart did not have.
ADDED_LATER = [
    "commonLabels", "recover", "backup", "test", "extraObjects", "configCheck", "dashboard", "image.registry",
    "auth.users", "auth.usersSecret", "auth.rules", "api.service", "drain.delaySeconds", "streams", "queues",
    "rebalance", "definitions", "archive", "allowPlaintext",
]
# Rules of checkov that do not apply to an object, by its name without the hash.
EXEMPT = {
    "rookery-init-secrets": ["CKV_K8S_38=it needs its token to create the Secrets"],
    "rookery-rebalance": ["CKV_K8S_38=it needs its token to watch the rollout"],
    "rookery-test": ["CKV_K8S_8=it runs to completion", "CKV_K8S_9=it runs to completion"],
}
# Invalid values, with a word that the error must contain.
REFUSED: list[tuple[dict, str]] = [
    ({"replicas": 2}, "replicas"),
    ({"replicas": "three"}, "replicas"),
    ({"replica": 3}, "replica"),
    ({"proxyProtocol": {"enabled": True}}, "trusted"),
    ({"tls": {"enabled": True}}, "existingSecret"),
    ({"ingress": {"enabled": True, "tlsSecret": "a"}, "listeners": {"ws": False}}, "listeners.ws"),
    ({"service": {"type": "LoadBalancer"}}, "allowPlaintext"),
    ({"service": {"type": "NodePort"}, "tls": {"enabled": True, "existingSecret": "a"}}, "listeners.tcp=false"),
    ({"ingress": {"enabled": True}}, "ingress.tlsSecret"),
    ({"dashboard": {"ingress": {"enabled": True, "host": "a.example.org"}}}, "dashboard.ingress.tlsSecret"),
    ({"bindAddress": "::"}, "bindAddress"),
    ({"listeners": {"tcp": False, "ws": False}}, "no client could connect"),
    ({"tls": {"enabled": True, "existingSecret": "a", "requireClientCertificate": True}}, "tls.clientCaSecret"),
    ({"auth": {"users": ["alice"]}}, "auth.usersSecret"),
    ({"auth": {"rules": ["user alice may publish"]}}, "rules"),
    ({"backup": {"schedules": {"night": "daily"}}}, "schedules"),
    ({"archive": {"url": "https://b/p"}}, "url"),
    ({"archive": {"standby": True}}, "archive.url"),
    ({"archive": {"url": "s3://b", "standby": True}, "backup": {"restore": "night"}}, "backup.restore"),
    ({"recover": "yes"}, "recover"),
    ({"recover": "rookery-3"}, "not a node of this release"),
    ({"backup": {"schedules": {"every-night-at-two-and-once-more-at-noon": "0 2,12 * * *"}}}, "is too long"),
    ({"backup": {"keep": 0}}, "keep"),
    ({"drain": {"delaySeconds": -1}}, "delaySeconds"),
    ({"rebalance": {"tolerancePercent": 0}}, "tolerancePercent"),
    ({"dashboard": {"ingress": {"enabled": True}}}, "dashboard.ingress.host"),
    ({"streams": {"a/b": {"filters": ["a"]}}}, "a/b"),
    ({"streams": {"a": {"maxAge": "1d"}}}, "filters"),
    ({"streams": {"a": {"filters": ["a/#/b"]}}}, "filters"),
    ({"streams": {"a": {"filters": ["$SYS/#"]}}}, "filters"),
    ({"streams": {"a": {"filters": ["a"], "maxAge": 7}}}, "maxAge"),
    # It must not become the default, which deletes messages.
    ({"streams": {"a": {"filters": ["a"], "maxAge": None}}}, "maxAge"),
    ({"streams": {"a": {"filters": ["a"], "maxBytes": "lots"}}}, "maxBytes"),
    ({"streams": {"a": {"filters": ["a"], "prefetch": 1}}}, "prefetch"),
    ({"queues": {"a": {"filters": []}}}, "filters"),
    ({"queues": {"a": {"filters": ["a"], "maxAttempts": 0}}}, "maxAttempts"),
    ({"queues": {"a": {"filters": ["a"], "ackTimeout": "0s"}}}, "ackTimeout"),
    ({"queues": {"a": {"filters": ["a"], "orderBy": "level:0"}}}, "orderBy"),
    ({"queues": {"a": {"filters": ["a"], "explicitAck": "false"}}}, "explicitAck"),
    ({"queues": {"a": {"filters": ["a"], "dedupWindow": 120}}}, "dedupWindow"),
    ({"streams": {"a": {"filters": ["a"], "maxPerTopic": 0}}}, "maxPerTopic"),
    ({"streams": {"a": {"filters": ["a"]}}, "definitions": {"file": "[users]"}}, "cannot be combined"),
]
POD = "StatefulSet rookery spec template spec"
TEST = "Pod rookery-test spec"
BACKUP = "CronJob rookery-backup-night spec jobTemplate spec template spec"
JOB = "Job rookery-first-user spec template"
STREAMS = "Job rookery-streams spec template spec containers rookery args"
DEFINITIONS = "ConfigMap rookery data definitions.toml"
REBALANCE = "Job rookery-rebalance spec template spec containers rookery args"
RECOVER = "Job rookery-2-recover spec template spec"
DRY_RUN = "Job rookery-0-dry-run spec template spec"
ENV = f"{POD} containers rookery env"
DRAIN = f"{POD} containers rookery lifecycle preStop exec command"
DASHBOARD = "Ingress rookery-dashboard"
PROXY = {"proxyProtocol": {"enabled": True, "trusted": ["10.0.0.0/8"]}}
PLAINTEXT = {"allowPlaintext": True}
BALANCED = PLAINTEXT | {"service": {"type": "LoadBalancer"}}
INGRESS = {"ingress": {"enabled": True, "tlsSecret": "a"}}
FORWARDED = {"ingress": INGRESS["ingress"] | {"trustedProxies": ["10.1.0.0/24", "fd00::/8"]}}
SECRET = "{apiVersion: v1, kind: Secret, metadata: {name: '{{ .Release.Name }}-more'}, stringData: {a: b}}"
RULES = ['allow user "rookery" any #', "deny any x"]
BACKUPS = {"schedules": {"night": "30 2 * * *"}}
CHAT = {"streams": {"chat": {"filters": ["--help", "$$/$(A) `b`"], "maxBytes": 10**10}}}
ORDERED = {"filters": ["a"], "orderBy": "level:2"}
ISSUER = {"enabled": True, "certManager": {"issuerRef": {"name": "ours"}}}
TLS_ALONE = {"listeners": {"tcp": False}, "tls": ISSUER}
ANNOTATED = {"ingress": {"enabled": True, "host": "a.example.org", "annotations": {"a": "b"}}}
ARCHIVE = {"archive": {"url": "az://c/p", "existingSecret": "bucket", "workloadIdentity": True}}
STANDBY = CHAT | {"archive": {"url": "gs://b/p", "standby": True}, "backup": BACKUPS, "rebalance": {"enabled": True}}
# What values lead to: the path of a part of an object, and its value. None: it does not exist. A path continues into
# strings that contain JSON or TOML, such as the commands of a job.
MEANINGS: list[tuple[dict | str, str, object]] = [
    (BALANCED, "Service rookery spec externalTrafficPolicy", "Local"),
    (BALANCED | INGRESS, "Service rookery spec ports ws port", 8083),
    ("production", "Service rookery spec ports ws", None),
    ("production", "Ingress rookery spec rules 0 http paths 0 backend service name", "rookery-ws"),
    ("production", "Service rookery-ws spec ports ws targetPort", "ws"),
    ("production", "ServiceMonitor rookery spec endpoints 0 authorization credentials name", "rookery-metrics"),
    ("production", f"{POD} volumes metrics secret secretName", "rookery-metrics"),
    ("production", "Job rookery-init-secrets spec template spec containers rookery args -1 2", "--metrics=rookery-metrics"),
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
    ({"image": {"registry": "example.org"}}, f"{POD} containers rookery image", "example.org/rookery:0.4.0"),
    ({"commonLabels": {"team": "iot"}}, "Service rookery metadata labels team", "iot"),
    ({"commonLabels": {"team": "iot"}}, "StatefulSet rookery spec template metadata labels team", "iot"),
    ({"commonLabels": {"team": "iot"}}, "StatefulSet rookery spec selector matchLabels team", None),
    ({"commonLabels": {"helm.sh/chart": "x"}}, "Service rookery metadata labels helm.sh/chart", "rookery-0.4.0"),
    ({"extraObjects": [SECRET]}, "Secret rookery-more stringData a", "b"),
    ({"auth": {"rules": ["deny any x"]}}, "ConfigMap rookery data auth.json rules", RULES),
    (CHAT, f"{STREAMS} 3", "--retry-for=480s"),
    (CHAT | {"definitions": {"prune": True}}, f"{STREAMS} 4 5", "--discard-messages"),
    (CHAT, f"{DEFINITIONS} streams chat", {"filters": ["--help", "$$/$(A) `b`"], "max_bytes": 10**10}),
    ("production", f"{DEFINITIONS} queues jobs ack_timeout", "2m"),
    ("production", f"{DEFINITIONS} queues jobs max_messages", 1000000),
    ({"queues": {"a": ORDERED | {"explicitAck": True}}}, f"{DEFINITIONS} queues a explicit_ack", True),
    ({"queues": {"a": ORDERED | {"explicitAck": False}}}, f"{DEFINITIONS} queues a order_by", "level:2"),
    ({"streams": {"a.b": {"filters": ["a"], "maxPerTopic": 1}}}, f"{DEFINITIONS} streams a.b max_per_topic", 1),
    ("definitions", f"{DEFINITIONS} streams chat filters", ["chat/#"]),
    ("definitions", f"{STREAMS} 4 -1", "--prune"),
    ("definitions", "Job rookery-streams spec template spec volumes definitions secret secretName", "mqtt-users"),
    ({}, REBALANCE, "one of 0 objects"),
    ({"rebalance": {"enabled": True}, "recover": "rookery-2"}, REBALANCE, "one of 0 objects"),
    ("production", "Job rookery-rebalance metadata annotations helm.sh/hook", "post-upgrade"),
    ("production", "Job rookery-rebalance spec ttlSecondsAfterFinished", 15),
    ("production", "Role rookery-rebalance rules 0 resourceNames", ["rookery"]),
    ("production", f"{REBALANCE} 3", "--ignore-failure"),
    ("production", f"{REBALANCE} 4 1", "await-rollout"),
    ("production", f"{REBALANCE} 5 3", "--nodes=5"),
    ("production", f"{REBALANCE} 6 2", "--rate=1000000"),
    ({"rebalance": {"enabled": True, "failOnError": True, "delaySeconds": 0}}, f"{REBALANCE} 3 4", "--delay=0s"),
    ({"streams": {"chat": None}}, STREAMS, "one of 0 objects"),
    (CHAT | {"recover": "rookery-2"}, STREAMS, "one of 0 objects"),
    ({"backup": BACKUPS}, f"{BACKUP} containers rookery args 3 2", "--keep=5"),
    ({"backup": BACKUPS}, f"{BACKUP} containers rookery args 4 1", "check"),
    ({"backup": BACKUPS}, f"{BACKUP} volumes backups persistentVolumeClaim claimName", "rookery-backups"),
    ({"backup": BACKUPS | {"containers": [{"name": "copy"}]}}, f"{BACKUP} containers 0 name", "copy"),
    ({"backup": BACKUPS | {"containers": [{"name": "copy"}]}}, f"{BACKUP} initContainers rookery args 4 1", "check"),
    (ARCHIVE, f"{POD} volumes archive-credentials secret secretName", "bucket"),
    (ARCHIVE, f"{ENV} ROOKERY__ARCHIVE__WORKLOAD_IDENTITY value", "true"),
    (ARCHIVE, f"{POD} containers rookery readinessProbe httpGet path", "/readyz"),
    (STANDBY, f"{POD} containers rookery readinessProbe httpGet path", "/readyz?standby=true"),
    (STANDBY, f"{ENV} ROOKERY__ARCHIVE__STANDBY value", "true"),
    (STANDBY, "CronJob rookery-backup-night spec suspend", True),
    (STANDBY, f"{TEST} containers rookery args -1 1", "readiness"),
    *((STANDBY, job, "one of 0 objects") for job in (JOB, STREAMS, REBALANCE)),
    ({"recover": "rookery-2"}, "StatefulSet rookery spec replicas", 0),
    ({"recover": "rookery-2"}, "StatefulSet rookery spec persistentVolumeClaimRetentionPolicy whenScaled", "Retain"),
    ({"recover": "rookery-2"}, f"{RECOVER} containers rookery args 4", "--yes"),
    ({"recover": "rookery-2"}, f"{RECOVER} containers rookery env ROOKERY__NODE__NAME value", "rookery-2"),
    ({"recover": "rookery-2"}, f"{RECOVER} volumes data persistentVolumeClaim claimName", "data-rookery-2"),
    ("recover", "Job rookery-4-recover spec template spec volumes tls secret secretName", "rookery-tls"),
    ("recover", f"{ENV} ROOKERY__CLUSTER__EXPECT value", "4"),
    ({"recover": "dry-run"}, f"{DRY_RUN} containers rookery args 4", "--dry-run"),
    ({}, "StatefulSet rookery spec persistentVolumeClaimRetentionPolicy whenScaled", "Retain"),
    ({}, f"{DRAIN} 3", "--delay=0s"),
    (BALANCED, f"{DRAIN} 3", "--delay=15s"),
    (BALANCED | {"drain": {"delaySeconds": 0}}, f"{DRAIN} 3", "--delay=0s"),
    ({"drain": {"delaySeconds": 40}}, f"{POD} terminationGracePeriodSeconds", 160),
    ("production", f"{DASHBOARD} spec ingressClassName", "nginx"),
    ("production", f"{DASHBOARD} spec tls 0", {"hosts": ["rookery.example.org"], "secretName": "dashboard"}),
    (PLAINTEXT | {"dashboard": ANNOTATED}, f"{DASHBOARD} metadata annotations a", "b"),
    (PLAINTEXT | {"dashboard": ANNOTATED}, f"{DASHBOARD} spec tls", None),
    # There is a suitable test for all listeners.
    ({}, f"{TEST} containers rookery args -3 2", "--url=mqtt://rookery-0.rookery-peers.mqtt.svc:1883"),
    (TLS_ALONE, f"{TEST} containers rookery args -3 2", "--url=mqtts://rookery.mqtt.svc:8883"),
    ("production", f"{TEST} containers rookery args -1 1", "status"),
    ("proxied", f"{TEST} containers rookery args -1 1", "status"),
    (PROXY, f"{ENV} ROOKERY__LISTENERS__WS__PROXY_PROTOCOL value", "true"),
    (PROXY | INGRESS, f"{ENV} ROOKERY__LISTENERS__WS__PROXY_PROTOCOL", None),
    (PROXY | INGRESS, f"{ENV} ROOKERY__LISTENERS__TCP__PROXY_PROTOCOL value", "true"),
    (INGRESS, f"{ENV} ROOKERY__LISTENERS__WS__FORWARDED_HEADER", None),
    (FORWARDED, f"{ENV} ROOKERY__LISTENERS__WS__FORWARDED_HEADER value", "x-forwarded-for"),
    (FORWARDED, f"{ENV} ROOKERY__LISTENERS__WS__FORWARDED_TRUSTED value", "10.1.0.0/24,fd00::/8"),
]


def findings(values: dict) -> list[str]:
    found = [f"{helm} lint: {output}" for helm in HELMS if (output := lint(values, helm))]
    # Also fails if rendering is not deterministic, which GitOps tools rely on.
    if render(values, helm="helm3") != render(values):
        found.append("Helm 3 and Helm 4 render different objects")
    seen = set()
    for value in render(values):
        name = f"{value['kind']} {value['metadata']['name']}"
        if name in seen:
            found.append(f"{name} occurs twice")
        seen.add(name)
        problems = ((version, validation.problem(value, version)) for version in VERSIONS)
        found += [f"{name}: Kubernetes {version}: {problem}" for version, problem in problems if problem]
    print(f"  {len(seen)} objects, Kubernetes {', '.join(VERSIONS)}")
    return found


def refusals(helm: str) -> list[str]:
    found = []
    for values, word in REFUSED:
        try:
            render(values, helm=helm)
            found.append(f"{values} was not refused")
        except Refused as error:
            if word not in str(error):
                found.append(f"{values} was refused for another reason: {error}")
    return found


def meanings() -> list[str]:
    found = []
    for values, way, expected in MEANINGS:
        objects = render(values_files()[values] if isinstance(values, str) else values)
        if (part := select(objects, way)) != expected:
            found.append(f"{values}: {way} is {part!r} instead of {expected!r}")
    return found


def select(objects: list[dict], way: str) -> object:
    kind, name, *steps = way.split()
    # The name of a job may end with a hash of its content.
    named = re.compile(rf"{name}(-[0-9a-f]{{8}})?")
    matches = [value for value in objects if value["kind"] == kind and named.fullmatch(value["metadata"]["name"])]
    if len(matches) != 1:
        return f"one of {len(matches)} objects"
    part: Any = matches[0]
    for step in steps:
        if isinstance(part, str):
            part = json.loads(part)
        if isinstance(part, list):
            by_name = {entry.get("name"): entry for entry in part if isinstance(entry, dict)}
            part = {str(index): part[index] for index in range(-len(part), len(part))} | by_name
        if (part := part.get(step)) is None:
            break
        if step.endswith(".toml"):
            # A float would otherwise compare equal to the expected integer.
            part = tomllib.loads(part, parse_float=str)
    return part


def job_containers() -> list[str]:
    """Each container adds seconds to a job, so their number must not grow with the number of users."""
    users = [f"user-{number}" for number in range(100)]
    found = []
    for value in render({"auth": {"users": users, "usersSecret": "users"}, "backup": BACKUPS | {"restore": "night"}}):
        if value["kind"] in ("CronJob", "Job", "Pod"):
            spec = value["spec"].get("jobTemplate", value)["spec"]
            pod = spec["template"]["spec"] if "template" in spec else spec
            names = [container["name"] for container in pod.get("initContainers", []) + pod["containers"]]
            if names != ["rookery"]:
                found.append(f"{value['metadata']['name']} has the containers {names}")
    return found


def earlier_values() -> list[str]:
    """`helm upgrade --reuse-values` from an earlier chart lacks the values that were added later."""
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    for name in ADDED_LATER:
        section, _, key = name.rpartition(".")
        del (defaults[section] if section else defaults)[key]
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(CHART, folder, dirs_exist_ok=True)
        (Path(folder) / "values.yaml").write_text(yaml.safe_dump(defaults))
        return [] if render({}) == render({}, Path(folder)) else ["without the new values, the objects differ"]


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
        skipped = EXEMPT.get(value["metadata"]["name"].rpartition("-")[0], [])
        annotations = value["metadata"].setdefault("annotations", {})
        annotations |= {f"checkov.io/skip{number}": rule for number, rule in enumerate(skipped, 1)}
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
    checks |= {f"invalid values: {helm}": partial(refusals, helm) for helm in HELMS}
    checks["effects of values"] = meanings
    checks["containers of jobs"] = job_containers
    checks["values of an earlier chart"] = earlier_values
    checks["the version"] = versions
    checks["the table in helm/README.md"] = values_table.differences
    if sys.argv[1:]:
        checks = {"checkov": partial(best_practices, sys.argv[1])}
    failed = False
    for name, check in checks.items():
        print(name, flush=True)
        for finding in check():
            failed = True
            print(f"  FAILED: {finding}")
    sys.exit(failed)


if __name__ == "__main__":
    main()
