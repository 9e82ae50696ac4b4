"""Azurite, Microsoft's emulator of Azure Blob Storage, on loopback and without telemetry."""

import base64
import hmac
import os
import shutil
import subprocess
import urllib.request
from pathlib import Path
from urllib.parse import urlencode

from harness import free_ports, wait_for
from s3_server import BUCKET

ACCOUNT, KEY = "conformance", b"not-a-secret-at-all"


def account_sas() -> str:
    fields = {"sp": "rwdlc", "ss": "b", "srt": "sco", "st": "", "se": "2099-01-01T00:00:00Z", "sip": "", "spr": "",
              "sv": "2019-12-12"}
    signature = hmac.digest(KEY, "\n".join([ACCOUNT, *fields.values(), ""]).encode(), "sha256")
    return urlencode({name: value for name, value in fields.items() if value} | {"sig": base64.b64encode(signature)})


class AzureServer:
    def __init__(self, directory: Path) -> None:
        self.directory, self.port, self.key = directory, free_ports(1)[0], base64.b64encode(KEY).decode()
        self.url = f"http://127.0.0.1:{self.port}/{ACCOUNT}"
        self.process: subprocess.Popen[bytes] | None = None

    def connection_strings(self) -> list[str]:
        return [f"AccountName={ACCOUNT};BlobEndpoint={self.url}/;{login}"
                for login in (f"AccountKey={self.key}", f"SharedAccessSignature={account_sas()}")]

    def start(self) -> None:
        if not shutil.which("azurite-blob"):
            raise SystemExit("needs azurite-blob: npm install --prefix DIR azurite, and DIR/node_modules/.bin in PATH")
        self.directory.mkdir()
        self.process = subprocess.Popen(
            ["azurite-blob", "--disableTelemetry", "--silent", "--blobHost", "127.0.0.1", "--blobPort", str(self.port)],
            env=os.environ | {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{self.key}"}, cwd=self.directory,
            stdout=subprocess.DEVNULL)
        create = urllib.request.Request(f"{self.url}/{BUCKET}?restype=container&{account_sas()}", method="PUT")
        wait_for("Azurite", lambda: urllib.request.urlopen(create, timeout=30).status == 201, 120)

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
