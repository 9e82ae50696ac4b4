"""A stand-in for the kubelet: runs the pods of a real API server as processes.

Each pod has its own network namespace and a new address, and its DNS name is in /etc/hosts. Mount paths in variables
are replaced with directories. Images, security contexts and resource limits are ignored. The caller must be root in
its own network and mount namespaces.
"""

import base64
import contextlib
import http.client
import ipaddress
import itertools
import json
import re
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

from harness import FAILURES, Json, wait_for

API, TOKEN = "https://127.0.0.1:6443", "conformance"
NETWORK = ipaddress.ip_network("10.77.0.0/16")
GROUPS = {"statefulsets": "apis/apps/v1", "jobs": "apis/batch/v1", "poddisruptionbudgets": "apis/policy/v1"}


class Api:
    """The resources of the namespace `default`."""

    def __init__(self, certificate: Path) -> None:
        self.context = ssl.create_default_context(cafile=certificate)

    def call(self, path: str, method: str = "GET", body: object = None) -> Json:
        media = "application/merge-patch+json" if method == "PATCH" else "application/json"
        if "fieldManager=" in path:
            media = "application/apply-patch+yaml"
        group = GROUPS.get(path.split("/")[0], "api/v1")
        request = urllib.request.Request(
            f"{API}/{group}/namespaces/default/{path}", None if body is None else json.dumps(body).encode(),
            {"Authorization": f"Bearer {TOKEN}", "Content-Type": media}, method=method)
        with urllib.request.urlopen(request, timeout=30, context=self.context) as response:
            return json.load(response)


def ip(arguments: str, *prefix: str) -> None:
    subprocess.run([*prefix, "ip", *arguments.split()], check=True)


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], text)


class Pod:
    """A pod with one container, and init containers."""

    def __init__(self, api: Api, description: Json, number: int, home: Path) -> None:
        self.api, self.spec, self.name = api, description["spec"], description["metadata"]["name"]
        (self.container,) = self.spec["containers"]
        self.address, self.home = str(NETWORK[number]), home
        self.process: subprocess.Popen[bytes] | None = None
        self.started, self.status = 0.0, {}
        self.init_containers: list[Json] = list(self.spec.get("initContainers", []))
        self.sandbox = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        own, its = (Path(f"/proc/{it}/ns/net") for it in ("self", self.sandbox.pid))
        wait_for("a network namespace", lambda: own.readlink() != its.readlink())
        self.enter = ["nsenter", f"--net={its}"]
        ip(f"link add name pod{number} type veth peer name eth0 netns {self.sandbox.pid}")
        ip(f"link set pod{number} master pods up")
        for arguments in "link set lo up", f"address add {self.address}/16 dev eth0", "link set eth0 up":
            ip(arguments, *self.enter)

    def volume(self, name: str) -> Path:
        (volume,) = (it for it in self.spec["volumes"] if it["name"] == name)
        if "secret" in volume:
            source = self.api.call("secrets/" + volume["secret"]["secretName"])
        else:
            source = self.api.call("persistentvolumeclaims/" + volume["persistentVolumeClaim"]["claimName"])
        directory = self.home / source["metadata"]["uid"]
        if not directory.exists():
            directory.mkdir()
            for key, content in source.get("data", {}).items():
                (directory / key).write_bytes(base64.b64decode(content))
        return directory

    def variables(self, container: Json) -> dict[str, str]:
        found: dict[str, str] = {}
        for source in container.get("envFrom", []):
            found |= self.api.call("configmaps/" + source["configMapRef"]["name"])["data"]
        mounts = {it["mountPath"]: self.volume(it["name"]) for it in container.get("volumeMounts", [])}
        for it in container["env"]:
            value = it.get("value") or {"metadata.name": self.name}[it["valueFrom"]["fieldRef"]["fieldPath"]]
            for path, directory in mounts.items():
                if value.startswith(path + "/"):
                    value = f"{directory}{value.removeprefix(path)}"
            found[it["name"]] = expand(value, found)
        return found

    def command(self, programs: Path, program: str, *arguments: str, container: Json | None = None) -> list[str]:
        """A command line that runs inside this pod."""
        variables = self.variables(container or self.container)
        expanded = (expand(it, variables) for it in arguments)
        return [*self.enter, "env", "-i", *map("=".join, variables.items()), str(programs / program), *expanded]

    def passes(self, kind: str) -> bool:
        probe = self.container[f"{kind}Probe"]["httpGet"]
        (port,) = (it["containerPort"] for it in self.container["ports"] if it["name"] == probe["port"])
        connection = http.client.HTTPConnection(self.address, port, timeout=1)
        with contextlib.suppress(*FAILURES), contextlib.closing(connection):
            connection.request("GET", probe["path"])
            return connection.getresponse().status == 200
        return False

    def step(self, programs: Path) -> None:
        """Starts the next container unless one runs, and reports the state. An init container may await other pods."""
        code = self.process.poll() if self.process else -1
        if code == 0 and self.init_containers:
            self.init_containers.pop(0)
            self.process, self.started, code = None, 0.0, -1
        is_done = code == 0 and self.spec["restartPolicy"] != "Always"
        if code is not None and not is_done and time.monotonic() > self.started + 2:
            with (self.home / f"{self.name}.log").open("a") as log:
                container = next(iter(self.init_containers), self.container)
                command = self.command(programs, *container["command"], container=container)
                self.process, self.started = subprocess.Popen(command, stdout=log, stderr=log), time.monotonic()
        kinds = [kind for kind in ("startup", "liveness", "readiness") if f"{kind}Probe" in self.container]
        is_ready = code is None and not self.init_containers and all(map(self.passes, kinds))
        self.report("Succeeded" if is_done else "Running", is_ready=is_ready)

    def report(self, phase: str, *, is_ready: bool) -> None:
        status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        if status != self.status:
            self.api.call(f"pods/{self.name}/status", "PATCH", {"status": status})
            self.status = status

    def is_ready(self) -> bool:
        return self.status.get("conditions") == [{"type": "Ready", "status": "True"}]

    def stop(self) -> None:
        for process in filter(None, [self.process, self.sandbox]):
            process.terminate()
            process.wait(self.spec["terminationGracePeriodSeconds"])


class Kubelet(threading.Thread):
    def __init__(self, api: Api, programs: Path, home: Path) -> None:
        super().__init__(daemon=True)
        self.api, self.programs, self.home = api, programs, home
        self.pods: dict[str, Pod] = {}
        # The names of pods that do not run, as if their node were down or none had room for them.
        self.held: set[str] = set()
        self.numbers = itertools.count(2)
        ip("link add name pods type bridge")
        ip(f"address add {NETWORK[1]}/16 dev pods")
        ip("link set pods up")
        for name in "hosts", "resolv.conf":
            (home / name).touch()
            subprocess.run(["mount", "--bind", home / name, f"/etc/{name}"], check=True)

    def members(self) -> dict[str, Pod]:
        """The pods that have a DNS name."""
        return {pod.name: pod for pod in list(self.pods.values()) if "subdomain" in pod.spec}

    def publish_names(self) -> None:
        pods = self.members().values()
        lines = (f"{it.address} {it.name}.{it.spec['subdomain']}.default.svc.cluster.local\n" for it in pods)
        # One write of a fixed length, so that no reader finds the file empty.
        with (self.home / "hosts").open("r+") as hosts:
            hosts.write("".join(lines).ljust(1000, "\n"))

    def run(self) -> None:
        while True:
            listed = {it["metadata"]["uid"]: it for it in self.api.call("pods")["items"]}
            wanted = {uid: it for uid, it in listed.items() if it["metadata"]["name"] not in self.held}
            for uid in self.pods.keys() - wanted.keys():
                self.pods[uid].stop()
                if uid in listed:
                    with contextlib.suppress(urllib.error.HTTPError):
                        self.pods[uid].report("Running", is_ready=False)
                del self.pods[uid]
            for uid in wanted.keys() - self.pods.keys():
                self.pods[uid] = Pod(self.api, wanted[uid], next(self.numbers), self.home)
            self.publish_names()
            for pod in self.pods.values():
                # The pod or its volume may have been deleted meanwhile.
                with contextlib.suppress(urllib.error.HTTPError):
                    pod.step(self.programs)
            time.sleep(0.3)
