"""A reverse proxy that puts a member below `/a/b/`, and knows no other path."""

import contextlib
import http.server
import select
import socket
import threading
import urllib.parse

PATH = "/a/b"


class Proxy(http.server.ThreadingHTTPServer):
    """Serves at `url` until the program ends. For each name in `missing` it answers 404 once."""

    request_queue_size = 64

    def __init__(self, member):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.member, self.missing = urllib.parse.urlsplit(member), []
        self.url = f"http://127.0.0.1:{self.server_port}{PATH}"
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Forwarder(http.server.BaseHTTPRequestHandler):
    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self):
        name = self.path.rpartition("/")[2]
        if name in self.server.missing:
            self.server.missing.remove(name)
            return self.send_error(404)
        if not self.path.startswith(PATH + "/"):
            return self.send_error(404)
        del self.headers["Connection"]
        fields = "".join(f"{field}: {value}\r\n" for field, value in self.headers.items())
        head = f"{self.command} {self.path.removeprefix(PATH)} HTTP/1.1\r\n{fields}Connection: close\r\n\r\n"
        with socket.create_connection((self.server.member.hostname, self.server.member.port)) as member:
            member.sendall(head.encode() + self.rfile.read(int(self.headers.get("Content-Length", 0))))
            # A browser has nothing more to say but that it leaves.
            while select.select([member, self.connection], [], [])[0] == [member] and (piece := member.recv(1 << 16)):
                self.wfile.write(piece)

    do_POST = do_GET

    def log_message(self, *_):
        pass
