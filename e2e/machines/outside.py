"""Two HTTPS servers at 10.0.0.254, with the certificate in outside/: a registry with the image in image/, and an aggregated API."""
import hashlib
import http.server
import json
import pathlib
import ssl
import threading

OCI = "application/vnd.oci.image"
CONTENT = {"/v2/": b"{}", "/apis/extra.test/v1/things": b"{}"}
CONTENT["/apis/extra.test/v1"] = b'{"kind":"APIResourceList","apiVersion":"v1","groupVersion":"extra.test/v1","resources":[]}'


def add(kind, media_type, content):
    digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
    CONTENT[f"/v2/web/{kind}/{digest}"] = content
    return {"mediaType": f"{OCI}.{media_type}", "digest": digest, "size": len(content)}


config = add("blobs", "config.v1+json", pathlib.Path("image/config.json").read_bytes())
layer = add("blobs", "layer.v1.tar", pathlib.Path("image/layer.tar").read_bytes())
manifest = {"schemaVersion": 2, "mediaType": f"{OCI}.manifest.v1+json", "config": config, "layers": [layer]}
CONTENT["/v2/web/manifests/1"] = json.dumps(manifest).encode()
add("manifests", "manifest.v1+json", CONTENT["/v2/web/manifests/1"])


class Handler(http.server.BaseHTTPRequestHandler):
    def setup(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("outside/server.crt", "outside/server.key")
        if self.server.server_port == 8443:
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations("n1/var/lib/fairlead/server/pki/front-proxy-ca.crt")
        self.request = context.wrap_socket(self.request, server_side=True)
        super().setup()

    def do_GET(self):
        content = CONTENT.get(self.path.split("?")[0], b"")
        self.send_response(200 if content else 404)
        self.send_header("Content-Type", manifest["mediaType"] if "/manifests/" in self.path else "application/json")
        self.send_header("Content-Length", len(content))
        self.end_headers()
        self.wfile.write(content)


class Server(http.server.socketserver.ThreadingTCPServer):
    """Unlike HTTPServer, it does not look up its own name."""

    def __init__(self, port):
        self.server_port = port
        super().__init__(("10.0.0.254", port), Handler)


for port in 5000, 8443:
    threading.Thread(target=Server(port).serve_forever).start()
threading.Event().wait()
