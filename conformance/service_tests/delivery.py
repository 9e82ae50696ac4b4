"""Releases by a limited user, and long-running commands whose credentials are replaced."""

import json
import subprocess

import pki
from harness import wait_for

from .deployment import CATALOG, PASSWORD, TTL_SECONDS, USER, Site


def releases(site: Site) -> str:
    for name, text in ("base/level", "info\n"), ("base/.quorraignore", "secret\n"), ("prod/level", "warn\n"):
        site.write(name, text)
    sources = "base", "prod", "/app/", "--prune", "--validate", "-w", "json"
    review = json.loads(site.run("config", "diff", *sources, code=1))
    site.run("put", "/app/secret", "s")
    site.as_root("compaction", str(review["revision"] + 1))
    apply = "config", "apply", *sources, f"--if-plan={review['plan']}", "--message=first"
    site.run(*apply, code=1)
    site.as_root("role", "grant-permission", USER, "read", "quorra-releases:/app/", "--prefix")
    site.run(*apply, code=1)
    site.as_root("role", "grant-permission", USER, "readwrite", "quorra-releases:/app/", "--prefix")
    revision = json.loads(site.run(*apply))["revision"]
    assert revision == review["revision"] + 2, "a refused apply has written"
    assert site.run("config", "exec", "--prefix=/app/", "--", "printenv", "LEVEL", "SECRET") == "warn\ns\n"
    for number in range(4000):
        site.write(f"prod/{number}", "x")
    site.run("config", "apply", *sources, "--message=large")
    log = json.loads(site.run("config", "log", "/app/", "-w", "json"))["releases"]
    found = [(it["revision"], it["author"], it["message"], it["created"]) for it in log]
    assert found == [(revision + 1, USER, "large", 4000), (revision, USER, "first", 1)], found
    return "a review outlasted a compaction, and each release took one revision"


class Clients:
    """`register`, `render` and `exec`, with the same credentials."""

    def __init__(self, site: Site, name: str, *credentials: str) -> None:
        self.site, self.name, self.round = site, name, 0
        site.as_root("put", f"/app/{name}/round", "0")
        program = "env", "-u", "ETCDCTL_USER", site.quorractl, *credentials
        source = f"--prefix=/app/{name}/", "--watch"
        self.processes = [site.spawn(name, *program, *arguments) for arguments in [
            ("catalog", "register", name, site.addresses[0], f"--ttl={TTL_SECONDS}s"),
            ("config", "render", *source, f"--to={name}-files"),
            ("config", "exec", *source, "--", "sh", "-c", f'printf "$ROUND" >{name}-variable; exec sleep 600'),
        ]]
        self.check()

    def check(self) -> None:
        """Each must react to a change, which takes a new request."""
        site, records = self.site, f"{CATALOG}{self.name}/"
        self.round += 1
        site.as_root("put", f"/app/{self.name}/round", str(self.round))
        site.as_root("del", "--prefix", records)
        wait_for("the record", lambda: site.as_root("get", "--prefix", records))
        for file in f"{self.name}-files/round", f"{self.name}-variable":
            wait_for(file, lambda file=file: site.read(file) == str(self.round))
        assert all(it.poll() is None for it in self.processes)


def replace_password(site: Site) -> None:
    def change(password: str) -> None:
        command = [site.quorractl, f"--user=root:{PASSWORD}", "user", "passwd", USER, "--interactive=false"]
        subprocess.run(command, env=site.variables, input=password, text=True, check=True, stdout=subprocess.DEVNULL)

    site.write("password", PASSWORD)
    clients = Clients(site, "password", f"--user={USER}", "--password-file=password")
    change("second")
    site.write("password", "second\n")
    clients.check()
    # Now the file is ahead of the cluster. Setting the same password again forces a login meanwhile.
    site.write("password", "third\n")
    for password in "second", "third":
        change(password)
        clients.check()


def replace_certificate(site: Site) -> None:
    """A certificate names the user, so the open connections stop working when the old user is deleted."""
    authority = pki.Certificate([pki.basic_constraints()], key_instance=2)

    def issue(file: str, user: str, key: int) -> tuple[str, str]:
        issued = pki.Certificate([], issuer=authority, subject=pki.distinguished_name(user), key_instance=key)
        site.write(f"{file}.crt", issued.pem.decode())
        site.write(f"{file}.key", issued.key.decode())
        return str(site.home / f"{file}.crt"), str(site.home / f"{file}.key")

    for user in "old", "new":
        site.as_root("user", "add", user, "--no-password")
        site.as_root("user", "grant-role", user, USER)
    site.write("clients.crt", authority.pem.decode() + site.read("ca.crt"))
    site.variables["ETCDCTL_CERT"], site.variables["ETCDCTL_KEY"] = root = issue("root", "root", 3)
    site.stop_members()
    for node in site.nodes:
        node.context.load_cert_chain(*root)
    site.start_members("--client-cert-auth", f"--trusted-ca-file={site.home}/clients.crt")
    issue("client", "old", 4)
    clients = Clients(site, "certificate", "--cert=client.crt", "--key=client.key")
    site.write("client.crt", "half written")
    clients.check()
    issue("client", "new", 5)
    site.as_root("user", "delete", "old")
    clients.check()


def rotation(site: Site) -> str:
    replace_password(site)
    replace_certificate(site)
    return "register, render and exec followed a new password and a new certificate"
