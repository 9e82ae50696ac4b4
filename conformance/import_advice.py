"""A scenario of `conformance/import` that runs the commands of its messages as they are printed."""

import json
import os
import select
import shlex
import socket
import socketserver
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

from harness import Cluster, Node, encode, supervised, wait_for
from recovery_advice import advice


def is_fenced(source: Node) -> bool:
    return bool(source.v3("maintenance/alarm", action="GET").get("alarms"))


def balancer(source: Node) -> socketserver.TCPServer:
    """Forwards to the source unless that is fenced. It checks before each response, so it always notices."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            host, port = source.url.removeprefix("http://").split(":")
            with suppress(OSError), socket.create_connection((host, int(port))) as server:
                while True:
                    ready = select.select([server, self.request], [], [])[0][0]
                    data = ready.recv(1 << 20)
                    if not data or (ready is server and is_fenced(source)):
                        return
                    (self.request if ready is server else server).sendall(data)

    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


def import_through_a_balancer(home: Path, programs: Path, etcd: Path) -> None:
    source, copy = Node(home, "balanced"), Cluster(home, programs, "b")
    (node,) = copy.nodes

    def follow(finding: str) -> subprocess.CompletedProcess[str]:
        def command() -> list[str]:
            found = json.loads(copy.quorractl("doctor", "-w", "json").stdout)["findings"]
            return next((shlex.split(it["mend"]) for it in found if it["id"] == finding), [])

        return copy.quorractl(*wait_for(finding, command)[1:])

    with supervised([source, node]), balancer(source) as server:
        source.start(etcd)
        source.wait_until_healthy()
        flags = [f"--import-from=http://127.0.0.1:{server.server_address[1]}"]
        node.start(programs / "quorra", *flags, "--quota-backend-bytes=1")
        assert node.wait_for_exit() == 1
        copy.start(flags=flags + advice(r"(?<=to grow with )--[\w-]+=\d+", node.log.read_text()))
        failure = follow("import").stderr
        assert "finish has failed" in failure and not is_fenced(source), failure
        source.v3("kv/put", key=encode("after the failure"))
        node.stop()
        server.shutdown()

        direct = advice(r"--import-from=\S+\d", failure)
        copy.start(flags=direct)
        assert follow("import").returncode == 0
        assert node.v3("kv/range", key=encode("after the failure"))["count"] == "1"
        assert "The import is finished" in follow("import-watch").stdout

        node.stop()
        disarm = shlex.split(" ".join(advice(r"etcdctl .* alarm disarm", failure)))
        subprocess.run(disarm, env={"PATH": f"{etcd.parent}:{os.environ['PATH']}"}, check=True, capture_output=True)
        source.v3("kv/put", key=encode("slipped"))
        copy.start(flags=direct)
        wait_for("the key", lambda: "Keys: slipped" in follow("import-second-writer").stdout)
        end = advice(r"(?<=run: quorractl ).*", follow("import-second-writer").stderr)
        source.stop(kill=True)
        wait_for("the end of the watch", lambda: copy.quorractl(*end).returncode == 0)
        assert "(import" not in copy.quorractl("doctor").stdout
