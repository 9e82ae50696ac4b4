"""Real gRPC calls through etcd's Go resolver, to instances with metadata."""

import re
import subprocess
from pathlib import Path

from harness import wait_for

from . import tools
from .deployment import CATALOG, PASSWORD, USER, Site

# The older resolver passes a record's `Metadata` on, and that version of gRPC panics if it is an object.
MODULES = {
    "3.5.21": "go.etcd.io/etcd/client/v3 v3.5.21\ngoogle.golang.org/grpc v1.71.1",
    "3.7.5": "go.etcd.io/etcd/client/v3 v3.7.5",
}


def build(version: str) -> Path:
    module = tools.HOME / f"grpc-{version}"
    module.mkdir(parents=True, exist_ok=True)
    (module / "go.mod").write_text(f"module client\ngo 1.27\nrequire (\n{MODULES[version]}\n)\n")
    command = [tools.conda("go"), "build", "-mod=mod", "-buildvcs=false", "-o", "client"]
    subprocess.run([*command, Path(__file__).with_name("grpc_client.go")], cwd=module, check=True)
    return module / "client"


def call_through(site: Site, version: str) -> None:
    client = site.spawn(version, build(version), ",".join(site.addresses), f"etcd:///{CATALOG}web", USER, PASSWORD,
                        *site.urls)
    instances = [site.spawn("register", site.quorractl, "catalog", "register", "web", address, "--meta=zone=a")
                 for address in site.addresses]

    def answering() -> set[str]:
        assert client.poll() is None, f"the client with the resolver {version} has crashed"
        return set("".join(re.findall("answered:(.*)", site.read(f"{version}.log"))[-1:]).split())

    wait_for("all instances to answer", lambda: answering() == set(site.addresses))
    # Its server keeps running, so only the resolver can drop it.
    instances[0].terminate()
    wait_for("the deregistered instance to get no calls", lambda: answering() == set(site.addresses[1:]))
    for process in client, *instances:
        process.terminate()
        process.wait(60)


def run(site: Site) -> str:
    for version in MODULES:
        call_through(site, version)
    return f"calls reached 3 instances and then 2, through the resolvers {' and '.join(MODULES)}"
