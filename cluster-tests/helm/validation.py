"""Validates objects for Kubernetes versions and custom resources that the test cluster does not have."""

import json
from pathlib import Path

import jsonschema
import kubernetes_validate

# Custom resources, with the fields that the chart uses.
CUSTOM_RESOURCES = json.loads(Path(__file__).with_name("custom-resources.json").read_text())


def problem(value: dict, version: str) -> str | None:
    """Why this version of Kubernetes would refuse the object."""
    return _against_schema(value, version) or _in_itself(value)


def _against_schema(value: dict, version: str) -> str | None:
    value = {key: part for key, part in value.items() if key != "status"}
    try:
        if value.get("kind") in CUSTOM_RESOURCES:
            jsonschema.validate(value, CUSTOM_RESOURCES[value["kind"]])
        else:
            kubernetes_validate.validate(value, version, strict=True)
    except (jsonschema.ValidationError, kubernetes_validate.ValidationError) as error:
        return f"{'.'.join(map(str, error.path))}: {error.message}"
    except kubernetes_validate.SchemaNotFoundError:
        return f"Kubernetes {version} has no {value.get('apiVersion')} {value.get('kind')}"
    return None


def _in_itself(value: dict) -> str | None:
    spec = value.get("spec", {})
    template = spec.get("template", {})
    if value["kind"] == "StatefulSet":
        labels = template["metadata"].get("labels", {})
        if not spec["selector"]["matchLabels"].items() <= labels.items():
            return "spec.selector does not match the template's labels"
    pod = value["spec"] if value["kind"] == "Pod" else template.get("spec")
    if pod is None:
        return None
    volumes = {volume["name"] for volume in pod.get("volumes", [])}
    volumes |= {claim["metadata"]["name"] for claim in spec.get("volumeClaimTemplates", [])}
    for container in pod.get("initContainers", []) + pod["containers"]:
        names = [entry["name"] for entry in container.get("env", [])]
        if len(names) != len(set(names)):
            return f"{container['name']} sets a variable twice"
        for mount in container.get("volumeMounts", []):
            if mount["name"] not in volumes:
                return f"{container['name']} mounts {mount['name']}, which is not a volume"
    return None
