"""A web server that stands in for the head of a cluster."""

import http.server
import os
import socketserver

address = os.environ["SWACTOR_HOST"]


class Head(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"work from the head at {address}\n".encode())


socketserver.TCPServer.allow_reuse_address = True
socketserver.TCPServer((address, 8786), Head).serve_forever()
