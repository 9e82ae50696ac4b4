"""One loopback server that plays S3, Google's XML API, Azure Blob Storage and their credential services.

It checks which identity a request uses, but no signature. SeaweedFS and Azurite check signatures.
"""

import base64
import hashlib
import json
import re
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.sax.saxutils import escape

BUCKET = "backups"
PAGE = 2
# Every secret contains this text, so that a leak is easy to find.
SECRET = "HushHush"
POD_TOKEN, ISSUED = f"pod{SECRET}", f"issued{SECRET}"


def xml(root, *children, **fields):
    inner = "".join(f"<{name}>{escape(str(value))}</{name}>" for name, value in fields.items())
    return f"<{root}>{inner}{''.join(children)}</{root.split()[0]}>"


def error(status, code, message="refused"):
    return status, xml("Error", Code=code, Message=message, StringToSign=SECRET)


def etag(data):
    return {"ETag": f'"{hashlib.md5(data).hexdigest()}"'}


class Cloud(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Request)
        self.host = f"127.0.0.1:{self.server_port}"
        self.url = f"http://{self.host}"
        self.objects, self.parts, self.requests = {}, {}, []
        # A request to the store must have this text in its Authorization header or its URL.
        self.identity = ""
        # It may return a response in place of the usual one.
        self.rule = lambda request: None
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def handle(self):
        try:
            super().handle()
        except ConnectionError:
            pass  # The test has killed the member.

    def serve(self):
        url = urlsplit(self.path)
        self.route, self.query = unquote(url.path), dict(parse_qsl(url.query, True))
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers["Host"].startswith(BUCKET + "."):
            self.route = f"/{BUCKET}{self.route}"
        self.server.requests.append((self.command, self.path))
        usual = self.store if self.route.startswith(f"/{BUCKET}") else self.credentials
        self.reply(*(self.server.rule(self) or usual() or error(403, "AccessDenied")))

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def reply(self, status, body=b"", headers=None):
        body = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for name, value in {"Content-Length": len(body), "Last-Modified": self.date_time_string(),
                            **(headers or {})}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    def credentials(self):
        form, headers, end = self.query | dict(parse_qsl(self.body.decode())), self.headers, int(time.time()) + 3600
        keys = {"AccessKeyId": ISSUED, "SecretAccessKey": SECRET,
                "Expiration": time.strftime("%FT%TZ", time.gmtime(end))}
        aws = 200, json.dumps(keys | {"Token": SECRET})
        oauth = 200, json.dumps({"access_token": ISSUED, "expires_in": 3600, "expires_on": str(end)})
        has_session = headers["X-aws-ec2-metadata-token"] == "session=="
        match self.command, self.route:
            case "PUT", "/latest/api/token" if headers["X-aws-ec2-metadata-token-ttl-seconds"]:
                return 200, "session=="
            case "GET", "/latest/meta-data/iam/security-credentials/" if has_session:
                return 200, "role\n"
            case "GET", "/latest/meta-data/iam/security-credentials/role" if has_session:
                return aws
            case "GET", "/v1/credentials" if headers["Authorization"] == POD_TOKEN:
                return aws
            case "POST", "/" if form["WebIdentityToken"].strip() == POD_TOKEN and form["RoleArn"]:
                result = xml("AssumeRoleWithWebIdentityResult", xml("Credentials", **keys, SessionToken=SECRET))
                return 200, xml("AssumeRoleWithWebIdentityResponse", result)
            case "GET", "/computeMetadata/v1/instance/service-accounts/default/token":
                return headers["Metadata-Flavor"] == "Google" and oauth
            case "GET", "/metadata/identity/oauth2/token":
                return headers["Metadata"] == "true" and oauth
            case "POST", "/tenant/oauth2/v2.0/token":
                return form.get("client_assertion", form.get("client_secret")).strip() == POD_TOKEN and oauth

    def store(self):
        if self.server.identity not in f"{self.headers['Authorization']} {self.path}":
            return None
        key, is_azure = self.route.removeprefix(f"/{BUCKET}").lstrip("/"), "x-ms-version" in self.headers
        absent = error(404, "BlobNotFound" if is_azure else "NoSuchKey")
        if not key:
            return 200, self.listing(is_azure)
        if self.command == "DELETE":
            found = (self.server.parts if "uploadId" in self.query else self.server.objects).pop(key, None)
            return absent if found is None else (202 if is_azure else 204,)
        if self.command != "GET":
            return self.upload(key)
        if (data := self.server.objects.get(key)) is None:
            return absent
        if not self.headers["Range"]:
            return 200, data, etag(data)
        first, last = map(int, re.findall(r"\d+", self.headers["Range"]))
        if first >= len(data):
            return error(416, "InvalidRange")
        last = min(last, len(data) - 1)
        return 206, data[first:last + 1], etag(data) | {"Content-Range": f"bytes {first}-{last}/{len(data)}"}

    def upload(self, key):
        if self.headers["Content-Length"] is None:
            return error(411, "MissingContentLength")
        digest = base64.b64encode(hashlib.sha256(self.body).digest()).decode()
        if self.headers.get("x-amz-checksum-sha256", digest) != digest:
            return error(400, "BadDigest")
        if "uploads" in self.query:
            return 200, xml("InitiateMultipartUploadResult", UploadId="1")
        if part := self.query.get("partNumber") or self.query.get("blockid"):
            self.server.parts.setdefault(key, {})[part] = self.body
        elif "uploadId" in self.query or self.query.get("comp") == "blocklist":
            parts, order = self.server.parts.pop(key), r"<(?:PartNumber|Uncommitted)>(.*?)<"
            self.server.objects[key] = b"".join(parts[it] for it in re.findall(order, self.body.decode()))
            return 200, xml("CompleteMultipartUploadResult", ETag="1"), etag(self.body)
        else:
            self.server.objects[key] = self.body
        return 200, b"", etag(self.body)

    def listing(self, is_azure):
        after = self.query.get("marker" if is_azure else "continuation-token", "")
        found = [(name, len(data)) for name, data in sorted(self.server.objects.items())
                 if name.startswith(self.query["prefix"]) and name > after]
        page, token = found[:PAGE], found[PAGE - 1][0] if found[PAGE:] else ""
        if is_azure:
            usual = {"Last-Modified": self.date_time_string(), "Content-Type": "application/octet-stream"}
            blobs = (xml("Blob", xml("Properties", **usual, **{"Content-Length": size}), Name=name)
                     for name, size in page)
            return xml("EnumerationResults", xml("Blobs", *blobs), NextMarker=token)
        contents = (xml("Contents", Key=name, Size=size, LastModified="2026-01-01T00:00:00Z") for name, size in page)
        return xml("ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'", *contents,
                   IsTruncated=json.dumps(bool(token)), **({"NextContinuationToken": token} if token else {}))
