"""Steps of the tour for the HTTP API: a stored page does not run, and another origin has no access."""

import contextlib
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cluster import Cluster

# Which ways of reading and writing work.
ATTEMPTS = """(async (url) => {
  const load = (tag, src) => new Promise((onload, onerror) =>
    document.body.append(Object.assign(document.createElement(tag), { src, onload, onerror })));
  const ways = {
    read: () => fetch(`${url}/kv/code.js`).then((it) => it.headers.get('X-Revision').length),
    list: () => fetch(`${url}/services`),
    write: () => fetch(`${url}/kv/${location.port}`, { method: 'PUT', headers: { 'If-None-Match': '*' }, body: 'x' }),
    opaque: () => fetch(`${url}/kv/code.js`, { mode: 'no-cors', credentials: 'include' }),
    script: () => load('script', `${url}/kv/code.js`),
    image: () => load('img', `${url}/kv/picture.svg`),
  };
  const results = await Promise.allSettled(Object.values(ways).map((way) => way()));
  window.working = Object.keys(ways).filter((_, i) => results[i].status === 'fulfilled');
})"""


class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<p>Another site")


@contextlib.contextmanager
def site():
    with ThreadingHTTPServer(("127.0.0.1", 0), Page) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def origins(visitor, given):
    stored = {"/page.html": "<!doctype html><script>hacked=1</script>", "/code.js": "hacked=1",
              "/picture.svg": '<svg xmlns="http://www.w3.org/2000/svg" onload="hacked=1"/>'}
    with site() as other:
        for flags, expected in ([], []), ([f"--cors={other}"], ["read", "list", "write"]):
            with Cluster(given.programs, *flags, names=["infra1"]) as cluster:
                for key, value in stored.items():
                    cluster.put(key, value)
                    visitor.enter(f"{cluster.url()}/kv{key}", value)
                    assert visitor.run("typeof hacked") == "undefined", key
                revision = cluster.revision()
                visitor.enter(other, "Another site")
                visitor.run(f"{ATTEMPTS}('{cluster.url()}')")
                visitor.wait("window.working !== undefined")
                assert visitor.run("[working, typeof hacked]") == [expected, "undefined"], visitor.run("working")
                assert cluster.revision() == revision + ("write" in expected)
    # The browser has logged each refusal.
    visitor.complaints()
