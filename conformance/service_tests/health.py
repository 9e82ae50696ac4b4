"""Draining, and the consumers of the HTTP API."""

import json
import subprocess

from harness import encode, free_ports, wait_for

from . import consumers, tools
from .deployment import CATALOG, PASSWORD, USER, Site
from .scenarios import discovery, repeating

CHANGES = 1000
# The loop of docs/http-api.md, which moves on to the next member after an error.
LOOP = """revision=0
while true; do
  for url; do
    while next=$(curl -sf -u "$ETCDCTL_USER" --cacert ca.crt -o value -w '%header{x-revision}' \
        "$url/kv/app/counter?wait=$revision"); do
      revision=$next; echo "$(cat value)" >>seen
    done
  done
done"""


def http_sd(site: Site) -> str:
    def prometheus(site: Site) -> consumers.View:
        (port,) = free_ports(1)
        source = {"url": f"{site.urls[0]}/services?format=prometheus", "refresh_interval": "1s",
                  "basic_auth": {"username": USER, "password": PASSWORD}, "tls_config": {"ca_file": str(site.ca)}}
        site.write("prometheus.yml", json.dumps({"scrape_configs": [{"job_name": "all", "http_sd_configs": [source]}]}))
        site.spawn("prometheus", *tools.debian("prometheus"), f"--config.file={site.home}/prometheus.yml",
                   "--storage.tsdb.path=tsdb", f"--web.listen-address=127.0.0.1:{port}")
        return lambda: consumers.scraped(port)

    return "skipped, because etcd has no such route" if site.is_etcd else discovery(site, prometheus)


def wait_loop(site: Site) -> str:
    if site.is_etcd:
        return "skipped, because etcd has no such route"
    leader = site.leader()
    writer = next(node for node in site.nodes if node is not leader)
    writer.token = f"Basic {encode(f'{USER}:{PASSWORD}')}"
    site.spawn("loop", "sh", "-c", LOOP, "-", leader.url, *site.urls)
    for number in range(CHANGES + 1):
        wait_for("a put", lambda number=number: writer.json("PUT", "/kv/app/counter", str(number)))
        if number == CHANGES // 2:
            wait_for("the loop", lambda: site.read("seen"))
            leader.stop(kill=True)
    wait_for("the last change", lambda: site.read("seen").split()[-1] == str(CHANGES))
    seen = [int(it) for it in site.read("seen").split()]
    assert seen == sorted(seen), seen
    return f"the loop saw {len(seen)} values in order, and ended on the last"


def drain(site: Site) -> str:
    old, victim, other = site.addresses
    flags = "--check-interval=200ms", "--drain=0"
    site.register(old, *flags)
    port = consumers.start_haproxy(site)
    assert site.run("catalog", "list", "--all").split()[-2:] == [old, "passing"]
    refused = subprocess.run([site.quorractl, f"--user=root:{PASSWORD}", "catalog", "drain", "web", old],
                             env=site.variables, capture_output=True, text=True)
    assert refused.returncode == 1 and "cannot read that key" in refused.stderr, refused
    site.as_root("role", "grant-permission", USER, "readwrite", f"/quorra/health{CATALOG}", "--prefix")
    process = site.register(victim, *flags)
    site.register(other, *flags)
    wait_for("all instances", lambda: consumers.served(port) == set(site.addresses))
    with repeating(lambda: consumers.get(port), threads=4) as responses:
        site.run("catalog", "drain", "web", victim, "--reason=upgrade")
        assert victim not in site.run("get", "--prefix", "traefik") + site.run("catalog", "list", "web")
        wait_for("the traffic to end", lambda: consumers.served(port) == {old, other})
        process.terminate()
        process.wait(60)
        assert "drained   upgrade; it reports no health" in site.run("catalog", "list", "--all")
        site.register(victim, *flags)
        wait_for("its restart", lambda: site.read(f"web-{victim}.log").count("Drained") == 2)
        assert site.run("catalog", "list", "web").split() == [old, other]
        site.run("catalog", "resume", "web", victim)
        wait_for("all instances", lambda: consumers.served(port) == set(site.addresses))
    return f"{len(responses)} requests, and none failed"


ALL = {it.__name__: it for it in (http_sd, wait_loop, drain)}
