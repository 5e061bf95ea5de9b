"""A web server that stands in for your app. At SIGTERM, it finishes the requests that it has, and exits."""

import http.server
import os
import signal
import socketserver
import threading


class Handler(http.server.BaseHTTPRequestHandler):
    timeout = 30

    def do_GET(self):
        body = f"Hello from {os.environ['SWACTOR_NODE']}\n".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code="-", size="-"):
        pass  # errors are still logged


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


with Server((os.environ["SWACTOR_HOST"], 8000), Handler) as server:
    # shutdown waits for serve_forever, so it needs a thread of its own.
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    server.serve_forever()
