"""A real S3 server on loopback: SeaweedFS, with TLS and one set of credentials."""

import json
import shutil
import subprocess
from pathlib import Path

from harness import free_ports, wait_for

BUCKET = "backups"
KEY, SECRET = "conformance", "not-a-secret-at-all"


def make_certificate(directory: Path) -> tuple[Path, Path, Path]:
    """A CA, and a certificate for 127.0.0.1 with its key."""
    ca, ca_key, certificate, key = (directory / name for name in ("ca.crt", "ca.key", "leaf.crt", "leaf.key"))
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    leaf = ["-CA", str(ca), "-CAkey", str(ca_key), "-addext", "basicConstraints=CA:FALSE",
            "-addext", "subjectAltName=IP:127.0.0.1"]
    for extra in (["-subj", "/CN=ca", "-keyout", str(ca_key), "-out", str(ca)],
                  ["-subj", "/O=leaf", "-keyout", str(key), "-out", str(certificate), *leaf]):
        subprocess.run([*new, *extra], check=True, capture_output=True)
    return ca, certificate, key


class S3Server:
    def __init__(self, directory: Path) -> None:
        weed = shutil.which("weed")
        if not weed:
            raise SystemExit("needs weed: micromamba create -p DIR -c conda-forge seaweedfs, and DIR/bin in PATH")
        self.directory = directory
        directory.mkdir()
        self.ca, certificate, key = make_certificate(directory)
        identity = {"name": "test", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
        names = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
        ports = dict(zip(names, free_ports(len(names)), strict=True))
        self.url = f"https://127.0.0.1:{ports['s3.port']}"
        self.command = [
            weed, "server", f"-dir={directory}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
            "-master.electionTimeout=500ms", "-master.volumeSizeLimitMB=256", "-volume.max=100", "-s3",
            "-s3.port.iceberg=0", f"-s3.config={directory / 's3.json'}", f"-s3.cert.file={certificate}",
            f"-s3.key.file={key}", f"-s3.localSocket={directory / 's3.sock'}",
            f"-filer.localSocket={directory / 'filer.sock'}", *(f"-{name}={port}" for name, port in ports.items()),
        ]
        self.process: subprocess.Popen[bytes] | None = None

    def environment(self) -> dict[str, str]:
        """With these settings a client asks no other server."""
        credentials = self.directory / "credentials"
        credentials.write_text(f"[default]\naws_access_key_id = {KEY}\naws_secret_access_key = {SECRET}\n")
        return {"AWS_ENDPOINT_URL": self.url, "AWS_CA_BUNDLE": str(self.ca), "AWS_REGION": "us-east-1",
                "AWS_SHARED_CREDENTIALS_FILE": str(credentials), "NO_PROXY": "127.0.0.1"}

    def request(self, method: str, name: str, body: bytes = b"") -> bytes | None:
        """The response's body; none unless it is a success. curl signs the request."""
        command = ["curl", "-sf", "-m", "60", "--noproxy", "*", "--cacert", str(self.ca), "-X", method,
                   "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{KEY}:{SECRET}",
                   "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", f"{self.url}/{BUCKET}{name}"]
        if body:
            command += ["-H", "Content-Type: application/octet-stream", "--data-binary", "@-"]
        done = subprocess.run(command, input=body, capture_output=True, check=False)
        return None if done.returncode else done.stdout

    def start(self) -> None:
        with (self.directory / "log").open("a") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, cwd=self.directory)

        def is_writable() -> bool:
            self.request("PUT", "")
            return self.request("PUT", "/ready", b"1") is not None

        wait_for("the S3 server", is_writable, 120)

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
