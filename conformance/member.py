"""A single member, of Quorra or of etcd, as a process on free ports that is asked by HTTP/1.1."""
import http.client
import subprocess
import sys
import time

from ports import free_ports


class Member:
    """Has its addresses from the beginning, so that a snapshot can be restored for it before it starts."""

    def __init__(self, program, directory):
        client, peer = free_ports(2)
        self.program, self.process = program, None
        self.url, self.peer_url = "http://127.0.0.1:%d" % client, "http://127.0.0.1:%d" % peer
        # The flags that a server and `snapshot restore` have in common.
        self.identity = ["--data-dir", str(directory), "--name", "m", "--initial-cluster", "m=" + self.peer_url,
                         "--initial-advertise-peer-urls", self.peer_url]
        self.connection = http.client.HTTPConnection("127.0.0.1", client, timeout=30)
        self.headers = {}

    def start(self, *flags):
        """Returns when it is healthy."""
        self.process = subprocess.Popen(
            [self.program, *self.identity, "--listen-client-urls", self.url, "--advertise-client-urls", self.url,
             "--listen-peer-urls", self.peer_url, *flags], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        end = time.monotonic() + 60
        while True:
            try:
                if "true" in self.ask("GET", "/health")[1]:
                    return
            except OSError:
                self.connection.close()
            if time.monotonic() > end or self.process.poll() is not None:
                sys.exit("%s does not start" % self.program)
            time.sleep(0.05)

    def ask(self, method, path, body=None, media="application/json"):
        """The status and the body of an answer."""
        self.connection.request(method, path, body, {"Content-Type": media, **self.headers})
        answer = self.connection.getresponse()
        return answer.status, answer.read().decode()

    def stop(self):
        self.connection.close()
        if self.process:
            self.process.terminate()
            self.process.wait()
