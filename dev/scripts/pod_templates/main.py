#!/usr/bin/env python3
"""Writes bench/src/pods/templates.pb.zst, the templates of the benchmark's pods. Needs the zstd command.

The tests of bench/src/pods check that the result is valid, and no easier to compress than pods from public manifests.
"""

import subprocess
from pathlib import Path

from kube_protobuf import field, stored_pod
from lifecycle import admit, versions
from manifests import APPLICATIONS, Application
from placeholders import find

OUTPUT = Path(__file__).resolve().parents[3] / "bench/src/pods/templates.pb.zst"


def pattern(text: str) -> str:
    """The message Pattern of bench/src/pods/template.rs."""
    plain, placeholders = list(text), ""
    for offset, placeholder in find(text):
        plain[offset] = "0"
        placeholders += field(2, "".join(field(*numbered) for numbered in enumerate([offset, *placeholder], 1)))
    return field(1, "".join(plain)) + placeholders


def template(app: Application) -> str:
    created = admit(app.manifest, app.namespace, app.pod_name, app.manager)
    key = field(1, pattern(f"/registry/pods/{app.namespace}/{app.pod_name}"))
    return key + "".join(field(2, pattern(stored_pod(pod))) for pod in versions(created, app.image_ids))


def main() -> None:
    templates = "".join(field(1, template(Application(name))) for name in APPLICATIONS).encode("latin-1")
    OUTPUT.write_bytes(subprocess.check_output(["zstd", "-19"], input=templates))


if __name__ == "__main__":
    main()
