"""Small servers on loopback for the suites: a slow registry, a slow webhook and an OTLP collector. Each returns HOST:PORT."""

import http.server
import json
import socketserver
import ssl
import tarfile
import threading
import time


def serve(handler, tls=None):
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler)
    server.daemon_threads = True
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_address[1]}"


class Http(http.server.BaseHTTPRequestHandler):
    def respond(self, body, media_type):
        self.send_response(200)
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def registry(archive, delay):
    """Serves the archive's image under every name. The manifest of `slow` takes `delay` seconds."""
    with tarfile.open(archive) as tar:
        files = {member.name.split("/")[-1]: tar.extractfile(member).read() for member in tar if member.isfile()}
    manifest = json.loads(files["index.json"])["manifests"][0]

    class Registry(Http):
        def do_GET(self):
            time.sleep(delay if "/slow/manifests/" in self.path else 0)
            digest = self.path if "/blobs/" in self.path else manifest["digest"]
            self.respond(files[digest[-64:]], manifest["mediaType"])

    return serve(Registry)


def webhook(certificate, key, delay):
    """Allows every request after `delay` seconds."""

    class Webhook(Http):
        def do_POST(self):
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            review["response"] = {"uid": review.pop("request")["uid"], "allowed": True, "warnings": ["reviewed"]}
            time.sleep(delay)
            self.respond(json.dumps(review).encode(), "application/json")

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    return serve(Webhook, tls)


def collector(received, response=b""):
    """Appends the body of each gRPC request to `received`, and responds with a message. Frames are those of RFC 9113."""
    DATA, HEADERS, SETTINGS, WINDOW_UPDATE, END_STREAM, ACK, END_HEADERS = 0, 1, 4, 8, 1, 1, 4

    def field(name, value):
        return bytes([0, len(name)]) + name + bytes([len(value)]) + value

    class Collector(socketserver.StreamRequestHandler):
        def frame(self, kind, flags, payload, stream=bytes(4)):
            self.wfile.write(len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream + payload)

        def handle(self):
            window = (1 << 30).to_bytes(4, "big")
            self.rfile.read(24)
            self.frame(SETTINGS, 0, b"\0\4" + window)
            self.frame(WINDOW_UPDATE, 0, window)
            while head := self.rfile.read(9):
                payload, kind, flags, stream = self.rfile.read(int.from_bytes(head[:3], "big")), head[3], head[4], head[5:]
                if kind == SETTINGS and not flags & ACK:
                    self.frame(SETTINGS, ACK, b"")
                if kind == DATA:
                    received.extend(payload)
                if kind == DATA and flags & END_STREAM:
                    self.frame(HEADERS, END_HEADERS, field(b":status", b"200") + field(b"content-type", b"application/grpc"), stream)
                    self.frame(DATA, 0, len(response).to_bytes(5, "big") + response, stream)
                    self.frame(HEADERS, END_HEADERS | END_STREAM, field(b"grpc-status", b"0"), stream)

    return serve(Collector)
