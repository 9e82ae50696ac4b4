"""Each function starts a real consumer, and returns a way to ask it which instances of `web` it uses."""

import http.client
import json
import re
import shlex
import subprocess
from collections.abc import Callable
from contextlib import closing

from harness import ROOT, free_ports

from . import tools
from .deployment import CATALOG, PASSWORD, USER, Site

# Returns the addresses, as HOST:PORT.
View = Callable[[], set[str]]
NAME = "web.svc.internal"


def template(name: str) -> str:
    return f"--template={ROOT}/packaging/templates/{name}.j2"


def get(port: int, path: str = "/") -> str:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=20)) as connection:
        connection.request("GET", path, headers={"Host": f"{NAME}:{port}"})
        response = connection.getresponse()
        if response.status != 200:
            raise ValueError(f"status {response.status}")
        return response.read().decode()


def served(port: int) -> set[str]:
    """The instances that respond through a proxy."""
    return {get(port).split('"')[1] for _ in range(12)}


def start_haproxy(site: Site) -> int:
    """Returns its port. A reload is a request to the master process, which passes the listener on to a new worker."""
    (port,), program = free_ports(1), tools.debian("haproxy")
    site.render("haproxy.cfg", template("haproxy"), f"--var=listen=127.0.0.1:{port}",
                f'--check={shlex.join(program)} -c -f "$CANDIDATE"',
                # The master ignores the signal while it starts or reloads.
                "--reload=started() { grep -c 'Loading success' haproxy.log; }; before=$(started) || exit 1; "
                'kill -USR2 "$(cat haproxy.pid)"; until [ "$(started)" != "$before" ]; do sleep 0.05; done',
                "--hook-timeout=5s")
    site.spawn("haproxy", *program, "-W", "-f", "haproxy.cfg", "-p", "haproxy.pid")
    return port


def haproxy(site: Site) -> View:
    port = start_haproxy(site)
    return lambda: served(port)


def nginx(site: Site) -> View:
    (port,), program = free_ports(1), [*tools.debian("nginx"), "-e", "stderr"]
    site.render("nginx.conf", template("nginx"), f"--var=listen=127.0.0.1:{port}", f"--var=directory={site.home}",
                f'--check={shlex.join(program)} -t -c "$CANDIDATE"', '--reload=kill -HUP "$(cat nginx.pid)"')
    site.spawn("nginx", *program, "-c", site.home / "nginx.conf", "-g", "daemon off;")
    return lambda: served(port)


def prometheus(site: Site) -> View:
    (port,) = free_ports(1)
    site.render("targets.json", template("prometheus"))
    job = {"job_name": "services", "scrape_interval": "1s", "file_sd_configs": [{"files": ["targets.json"]}]}
    site.write("prometheus.yml", json.dumps({"scrape_configs": [job]}))
    site.spawn("prometheus", *tools.debian("prometheus"), f"--config.file={site.home}/prometheus.yml",
               "--storage.tsdb.path=tsdb", f"--web.listen-address=127.0.0.1:{port}")
    return lambda: scraped(port)


def scraped(port: int) -> set[str]:
    """The targets of a Prometheus."""
    labels = [it["labels"] for it in json.loads(get(port, "/api/v1/targets"))["data"]["activeTargets"]]
    return {it["instance"] for it in labels if (it["service"], it["zone"]) == ("web", "a")}


def start_coredns(site: Site, plugin: str) -> Callable[[str, str], list[str]]:
    """Returns a function that looks up a type and a name."""
    (port,) = free_ports(1)
    site.write("Corefile", f"svc.internal:{port} {{\nbind 127.0.0.1\nerrors\n{plugin}\n}}\n")
    site.spawn("coredns", tools.conda("coredns"))
    dig = [*tools.debian("dig", "bind9-dnsutils"), "@127.0.0.1", "-p", str(port), "+short", "+tries=1"]

    def look_up(kind: str, name: str) -> list[str]:
        done = subprocess.run([*dig, kind, name], capture_output=True, text=True)
        return done.stdout.splitlines() if done.returncode == 0 else []

    return look_up


def coredns(site: Site) -> View:
    plugin = f"etcd {{\nendpoint {' '.join(site.urls)}\ntls {site.ca}\ncredentials {USER} {PASSWORD}\n}}"
    look_up = start_coredns(site, plugin)
    return lambda: {f"{host}:{port}" for *_, port, target in map(str.split, look_up("SRV", NAME))
                    for host in look_up("A", target)}


def hosts(site: Site) -> View:
    site.render("hosts", template("hosts"))
    look_up = start_coredns(site, f"hosts {site.home}/hosts {{\nreload 1s\n}}")
    return lambda: {f"{host}:{site.web_port}" for host in look_up("A", NAME)}


def traefik(site: Site) -> View:
    (port,) = free_ports(1)
    site.run("put", "traefik/http/routers/web/rule", f"Host(`{NAME}`)")
    site.run("put", "traefik/http/routers/web/service", "web")
    endpoints = ",".join(url.removeprefix("https://") for url in site.urls)
    provider = [f"endpoints={endpoints}", f"username={USER}", f"password={PASSWORD}", f"tls.ca={site.ca}"]
    site.spawn("traefik", tools.conda("traefik"), "--global.checkNewVersion=false", "--global.sendAnonymousUsage=false",
               f"--entryPoints.web.address=127.0.0.1:{port}", *(f"--providers.etcd.{it}" for it in provider))
    return lambda: served(port)


def grpc(site: Site) -> View:
    site.spawn("resolver", tools.resolver(), f"etcd:///{CATALOG}web", USER, PASSWORD, *site.urls)
    return lambda: set("".join(re.findall("addresses:(.*)", site.read("resolver.log"))[-1:]).split())


ALL = {it.__name__: it for it in (haproxy, nginx, prometheus, coredns, hosts, traefik, grpc)}
