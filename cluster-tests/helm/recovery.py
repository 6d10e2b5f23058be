"""Loses most nodes of an installed chart with their volumes, and makes a new cluster from the data of the last one, as
in docs/how-to/recover.md. The last node is not a seed of the chart, so the first pods could form their own cluster.

    recovery.py BINARY FOLDER

scripts/test-helm starts it as root in its own namespaces.
"""

import helm_python as helm

from install import CHART, LOGIN, NAMESPACE, PATIENCE_S, RELEASE, Failed, Installation, eventually, expect, main, step
from lab.store import Key

NODES = 5
LAST = NODES - 1
MESSAGES = 10
SESSION = ["--client-id=hall", "--session-expiry=1h", "--qos=1"]


class Recovery(Installation):
    def run(self) -> None:
        self._cluster.start()
        with helm.Config(kubeconfig_path=str(self._cluster.kubeconfig), namespace=NAMESPACE) as self._helm:
            self._play()

    def _play(self) -> None:
        with step(f"install {NODES} nodes, with retained messages and a session"):
            self._values["replicas"] = NODES
            self._install()
            self._expect_nodes(NODES)
            self._fill()
        with step("refuse to recover a node while others serve"):
            self._expect_refusal(f"{RELEASE}-{LAST}", f"{NODES} of its nodes are ready")
        with step("lose all machines but the last"):
            for ordinal in range(LAST):
                self._cluster.lose_machine(NAMESPACE, f"{RELEASE}-{ordinal}")
            eventually("the last node does not serve", lambda: not self._node(LAST).is_ready)
        with step("check its data with a dry run"):
            self._set_recover("dry-run")
            said = self._log_of_job(f"{RELEASE}-{LAST}-dry-run")
            expect(f"retained  {MESSAGES}\n" in said, said)
        with step("name a lost node, whose job never starts"):
            self._set_recover(f"{RELEASE}-0")
            self._expect_refusal("", f"{RELEASE}-0 is no cluster of its own yet")
        with step("recover the last node; a second time changes nothing"):
            self._recover()
        with step("start the nodes after deleting the lost volumes"):
            claims = " ".join(f"data-{RELEASE}-{ordinal}" for ordinal in range(LAST))
            self._expect_refusal("", f"delete pvc {claims} --wait=false")
            self._delete_the_lost()
            self._set_recover("")
            self._expect_nodes(NODES)
        with step("replace the volume of the recovered node"):
            before = self._node(LAST)
            self._cluster.store.delete(Key("persistentvolumeclaims", NAMESPACE, f"data-{before.name}"))
            self._cluster.store.delete(before.key)
            eventually("another pod is there", lambda: self._cluster.kubelet.successor(before))
            self._expect_nodes(NODES)
        with step("check that no data is missing"):
            self._expect_all()
        with step("a later upgrade replaces no pod, and refuses a forgotten value"):
            template = self._template()
            self._set_recover("")
            expect(self._template() == template, "the pod template has changed")
            self._expect_refusal(f"{RELEASE}-{LAST}", "was recovered before")
        with step("refuse to recover when installing again"):
            self._uninstall()
            self._values["recover"] = f"{RELEASE}-{LAST}"
            try:
                self._install()
                raise Failed("it was installed")
            except helm.HelmError as error:
                expect("volumes of an earlier installation" in str(error), f"refused for another reason: {error}")

    def _fill(self) -> None:
        """Creates retained messages, and a session on the last node with queued messages."""
        for number in range(MESSAGES):
            self._publish("--retain", f"kept/{number}", f"kept {number}")
        # It exits after one message: the retained one.
        self._execute(LAST, ["mqtt", "sub", *LOGIN, *SESSION, "--count=1", "queued/#", "kept/0"])
        for number in range(MESSAGES):
            self._publish(f"queued/{number}", f"queued {number}")

    def _publish(self, *arguments: str) -> None:
        self._execute(0, ["mqtt", "pub", "--qos=1", *LOGIN, *arguments])

    def _expect_all(self) -> None:
        for ordinal, options, topic in ((0, [], "kept"), (1, SESSION, "queued")):
            wanted = [f"--count={MESSAGES}", "--within=10s", f"{topic}/#"]
            said = self._execute(ordinal, ["mqtt", "sub", *LOGIN, *options, *wanted])
            expected = [f"{topic}/{number} {topic} {number}" for number in range(MESSAGES)]
            expect(sorted(said.splitlines()) == expected, f"the subscriber printed {said}")

    def _set_recover(self, value: str) -> None:
        """Runs `helm upgrade` without --wait, which would wait for the lost pods."""
        self._values["recover"] = value
        self._helm.upgrade(CHART, RELEASE, self._values, wait="hookOnly", timeout=PATIENCE_S)

    def _expect_refusal(self, value: str, reason: str) -> None:
        before = self._values.get("recover", "")
        try:
            self._set_recover(value)
            raise Failed(f"recover={value} was accepted")
        except helm.HelmError as error:
            expect(reason in str(error), f"refused for another reason: {error}")
        finally:
            self._values["recover"] = before

    def _recover(self) -> None:
        name = f"{RELEASE}-{LAST}"
        job = Key("jobs", NAMESPACE, f"{name}-recover")
        self._set_recover(name)
        said = self._log_of_job(job.name)
        expect(f"{name} is a cluster of its own now" in said, said)
        before = self._cluster.store[job]
        self._set_recover(name)
        expect(self._cluster.store[job]["metadata"]["uid"] == before["metadata"]["uid"], "the job was replaced")

    def _log_of_job(self, name: str) -> str:
        """Waits for a job and returns its output."""
        job = Key("jobs", NAMESPACE, name)
        eventually(f"{name} is done", lambda: self._cluster.store[job].get("status", {}).get("succeeded"))
        return self._cluster.pod(NAMESPACE, f"{name}-0").container.printed().decode()

    def _delete_the_lost(self) -> None:
        store = self._cluster.store
        for ordinal in range(LAST):
            store.delete(Key("persistentvolumeclaims", NAMESPACE, f"data-{RELEASE}-{ordinal}"))
            # By force: nothing will report the end of the pod.
            store.remove(Key("pods", NAMESPACE, f"{RELEASE}-{ordinal}"))

    def _template(self) -> dict:
        return self._cluster.store[Key("statefulsets", NAMESPACE, RELEASE)]["spec"]["template"]


if __name__ == "__main__":
    main(Recovery)
