"""Requests to one member."""

import http.client
import json
from contextlib import closing

from harness import encode, wait_for


class Response:
    def __init__(self, connection):
        with closing(connection):
            response = connection.getresponse()
            self.status, self.headers, self.body = response.status, response.headers, response.read()
        self.revision = int(self.headers.get("X-Revision", -1))

    @property
    def json(self):
        return json.loads(self.body)


class Client:
    def __init__(self, node, login=None):
        self.node, self.headers = node, {"Authorization": f"Basic {encode(login)}"} if login else {}

    def send(self, line, body=None, **headers):
        """Sends `METHOD TARGET`. Returns the connection, from which a `Response` is read."""
        connection = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=30)
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(*line.split(" "), body, self.headers | headers)
        return connection

    def __call__(self, line, body=None, status=200, **headers):
        response = Response(self.send(line, body, **headers))
        assert status in (None, response.status), (line[:200], headers, response.status, response.body[:500])
        return response

    def await_watchers(self, count):
        wait_for(f"{count} watchers", lambda: self.node.metric("etcd_debugging_mvcc_watcher_total") == str(count))


def start(cluster, *flags):
    cluster.stop()
    cluster.start(flags=flags)
    return Client(cluster.nodes[0])


def ctl(cluster, line):
    done = cluster.quorractl(*line.split())
    assert done.returncode == 0, (line, done.stderr)
    return done.stdout
