"""An instance of a service: `web.py HOST:PORT` answers every GET with its address. SIGTERM ends it at once."""

import sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = f'web{{address="{sys.argv[1]}"}} 1\n'.encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


if __name__ == "__main__":
    host, port = sys.argv[1].split(":")
    Server((host, int(port)), Handler).serve_forever()
