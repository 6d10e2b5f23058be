"""With default values besides a stream and a work queue, a deleted pod loses no acknowledged message."""

import configurations
from harness.checks import expect, expect_equal, step
from harness.commands import binary
from harness.load import under_load
from harness.release import Release

# Text that the CLI, Kubernetes or a shell could interpret.
FILTERS = ["chat/#", "--help", "$$/$(KUBERNETES_SERVICE_HOST) `id`, 'a'"]
VALUES = {
    "streams": {"chat": {"filters": FILTERS, "maxAge": "1h"}},
    "queues": {"jobs": {"filters": ["jobs/#"], "maxMessages": 1000000}},
}


def run(release: Release) -> None:
    with step("check the configurations that the chart generates"):
        problems = configurations.problems(binary(), release.folder)
        expect(not problems, "\n".join(problems))
    with step("install"):
        release.values = VALUES
        release.install()
        release.expect_nodes(3)
    with step("check the stream and the work queue"):
        (stream,) = release.query("stream", "ls")
        expect_equal("the stream", (stream["filters"], stream["max_age_ms"]), (FILTERS, 3_600_000))
        (queue,) = release.query("queue", "ls")
        expect_equal("the queue", (queue["filters"], queue["max_messages"]), (["jobs/#"], 1_000_000))
    with under_load(release), step("delete a pod"):
        release.replace_pod("rookery-1")
        release.expect_nodes(3)
