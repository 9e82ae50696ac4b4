"""A stand-in for Argo CD: renders a chart with `helm template`, and applies it between its hooks."""

import contextlib
import subprocess
import urllib.error
from pathlib import Path

import yaml
from harness import Json, wait_for
from pods import Api

PRE_SYNC, POST_SYNC = {"pre-install", "pre-upgrade"}, {"post-install", "post-upgrade"}


def annotation(resource: Json, name: str) -> str:
    return resource["metadata"].get("annotations", {}).get(f"helm.sh/{name}", "")


def path(resource: Json) -> str:
    return f"{resource['kind'].lower()}s/{resource['metadata']['name']}"


class Application:
    """One rendering. A sync is pre_sync, apply, and post_sync when all pods are ready."""

    def __init__(self, api: Api, name: str, chart: Path, values: str) -> None:
        rendered = subprocess.check_output(["helm", "template", name, chart, "--set", values])
        self.api, self.resources = api, list(filter(None, yaml.safe_load_all(rendered)))

    def pre_sync(self, seconds: float = 120) -> None:
        self.run_hooks(PRE_SYNC, seconds)

    def apply(self) -> None:
        for resource in self.resources:
            if not annotation(resource, "hook"):
                self.api.call(f"{path(resource)}?fieldManager=argo&force=true", "PATCH", resource)

    def post_sync(self) -> None:
        self.run_hooks(POST_SYNC, 120)

    def run_hooks(self, events: set[str], seconds: float) -> None:
        """Raises AssertionError if one does not succeed in time."""
        jobs = [it for it in self.resources if events & set(annotation(it, "hook").split(","))]
        for job in sorted(jobs, key=lambda it: int(annotation(it, "hook-weight"))):
            self.delete(job)
            self.api.call("jobs", "POST", job)
            try:
                wait_for(path(job), lambda job=job: self.api.call(path(job))["status"].get("succeeded"), seconds)
            finally:
                self.delete(job)

    def delete(self, resource: Json) -> None:
        with contextlib.suppress(urllib.error.HTTPError):
            self.api.call(path(resource), "DELETE", {"propagationPolicy": "Background"})
