"""The Corefile of docs/service-discovery.md, against a cluster of `quorractl init`."""

import re
import shutil
import subprocess
import time

from harness import ROOT, free_ports, wait_for

from . import tools
from .deployment import CATALOG, Site

# Longer than a record's TTL and CoreDNS's timeout together.
OUTAGE_SECONDS = 14


def corefile(site: Site) -> str:
    if site.is_etcd:
        return "skipped, because init sets up Quorra"
    if not shutil.which("coredns") and not shutil.which("micromamba"):
        return "\nskipped: the Corefile, because neither coredns nor micromamba is installed"
    site.stop_members()
    port, outer, inner = free_ports(3)
    site.variables = {name: value for name, value in site.variables.items() if not name.startswith("ETCD")}
    site.run("init", *(f"m{n}=127.0.53.{n}:{port}" for n in (1, 2, 3)))
    members = [site.spawn(f"m{n}", "env", "-C", f"cluster/members/m{n}", site.server, "--config-file=quorra.yaml")
               for n in (1, 2, 3)]
    admin = ["bash", "-c", '. cluster/admin.env && exec "$@"', "-", site.quorractl]
    for line in ("endpoint health", "auth enable --create-root --user root --password-file cluster/root.password",
                 "role add dns", f"role grant-permission dns read {CATALOG} --prefix", "user add dns --no-password",
                 "user grant-role dns dns", "cert client dns"):
        wait_for(line, lambda line=line: site.spawn("admin", *admin, *line.split()).wait() == 0)
    text = re.findall(r"(?s)```text\n(svc\.internal .*?)```", (ROOT / "docs/service-discovery.md").read_text())[0]
    text = re.sub(r"10\.0\.0\.(\d):2379", rf"127.0.53.\1:{port}", text.replace(":1053", f":{inner}"))
    site.write("Corefile", text.replace("svc.internal {", f"svc.internal:{outer} {{\nbind 127.0.0.1"))
    site.spawn("coredns", tools.conda("coredns"))
    dig = [*tools.debian("dig", "bind9-dnsutils"), "@127.0.0.1", "-p", str(outer), "+tries=1"]

    def look_up(*question: str) -> str:
        return subprocess.run([*dig, *question], capture_output=True, text=True).stdout

    def has_answers() -> bool:
        found = look_up("web.svc.internal", "A") + look_up("_web._tcp.svc.internal", "SRV")
        return all(re.search(it, found) for it in (r"\nweb\..*A\s10.0.0.7", r"\n_web\._tcp\..*SRV\s.* 80 10-0-0-7-80"))

    wait_for("CoreDNS", lambda: "NXDOMAIN" in look_up("web.svc.internal"))
    site.spawn("web", *admin, "catalog", "register", "web", "10.0.0.7:80", "--meta=zone=a")
    wait_for("both names", has_answers)
    # The certificate of `dns` is a user of the HTTP API only with the flag that init has set.
    curl = ["curl", "-s", "--cacert", "ca.crt", "--cert", "clients/dns.crt", "--key", "clients/dns.key",
            f"https://127.0.53.1:{port}/services/web"]

    def fetch() -> str:
        return subprocess.run(curl, cwd=site.home / "cluster", env=site.variables, capture_output=True,
                              text=True).stdout

    assert "10.0.0.7:80" in fetch()
    for member in members:
        member.kill()
    for _ in range(OUTAGE_SECONDS):
        time.sleep(1)
        assert has_answers(), "a name has failed during the outage"
    for n in 1, 2:
        settings = f"cluster/members/m{n}/quorra.yaml"
        site.write(settings, re.sub(r"http-api-cert-auth.*", "", site.read(settings)))
        site.spawn(f"m{n}", "env", "-C", f"cluster/members/m{n}", site.server, "--config-file=quorra.yaml")
    wait_for("the certificate to be ignored", lambda: "only with --http-api-cert-auth" in fetch())
    return f"A and SRV names resolve, also through an outage of {OUTAGE_SECONDS} s"
