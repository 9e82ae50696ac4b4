"""Builds keys, certificates and CRLs for `certificates`, including malformed ones.

The DER is assembled here, because certificate libraries refuse to write the defects that the test needs. Keys and
signatures come from the `openssl` command.
"""
import base64
import functools
import ipaddress
import itertools
import subprocess
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass, field

UTF8, PRINTABLE, TELETEX, IA5, UNIVERSAL, BMP = 0x0C, 0x13, 0x14, 0x16, 0x1C, 0x1E
TRUE, NULL = b"\x01\x01\xff", b"\x05\x00"
SERVER_AUTH, CLIENT_AUTH, ANY_USAGE = "1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2", "2.5.29.37.0"
ANY_POLICY = "2.5.29.32.0"
RSA_SIGNATURES = {"md5": 4, "sha1": 5, "sha256": 11, "sha384": 12, "sha512": 13, "sha224": 14}
ECDSA_SIGNATURES = {"sha1": "1", "sha224": "3.1", "sha256": "3.2", "sha384": "3.3", "sha512": "3.4"}
_numbers = itertools.count(1000)


def openssl(*arguments: str, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True).stdout


def der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    if len(content) < 0x80:
        return bytes([tag, len(content)]) + content
    length = len(content).to_bytes((len(content).bit_length() + 7) // 8, "big")
    return bytes([tag, 0x80 | len(length)]) + length + content


def sequence(*parts: bytes) -> bytes:
    return der(0x30, *parts)


def integer(value: int, tag: int = 0x02) -> bytes:
    return der(tag, value.to_bytes(value.bit_length() // 8 + 1, "big", signed=True))


def oid(dotted: str) -> bytes:
    first, second, *rest = map(int, dotted.split("."))
    content = b""
    for arc in [first * 40 + second, *rest]:
        shifts = range(max(arc.bit_length() - 1, 0) // 7 * 7, -1, -7)
        content += bytes(arc >> shift & 0x7F | (0x80 if shift else 0) for shift in shifts)
    return der(0x06, content)


def date(days_from_now: int) -> bytes:
    at = time.gmtime(time.time() + days_from_now * 86400)
    if at.tm_year in range(1950, 2050):
        return der(0x17, time.strftime("%y%m%d%H%M%SZ", at).encode())
    return der(0x18, (f"{at.tm_year:04}" + time.strftime("%m%d%H%M%SZ", at)).encode())


def pem(label: str, content: bytes) -> bytes:
    return f"-----BEGIN {label}-----\n{base64.encodebytes(content).decode()}-----END {label}-----\n".encode()


def distinguished_name(common_name: str, tag: int = UTF8) -> bytes:
    encoding = {BMP: "utf-16-be", UNIVERSAL: "utf-32-be", TELETEX: "latin-1"}.get(tag, "utf-8")
    return sequence(der(0x31, sequence(oid("2.5.4.3"), der(tag, common_name.encode(encoding)))))


def general_name(text: str) -> bytes:
    """`text` is as in OpenSSL's configuration: DNS:a, IP:10.0.0.1, IP:10.0.0.0/8, email:a@b, URI:a:b, dirName:a."""
    kind, value = text.split(":", 1)
    if kind == "IP":
        network = ipaddress.ip_network(value)
        return der(0x87, network.network_address.packed, network.netmask.packed if "/" in value else b"")
    if kind == "dirName":
        return der(0xA4, distinguished_name(value))
    return der({"email": 0x81, "DNS": 0x82, "URI": 0x86}[kind], value.encode())


def extension(identifier: str, value: bytes, critical: bool = False) -> bytes:
    return sequence(oid(identifier), TRUE if critical else b"", der(0x04, value))


def names(*texts: str, critical: bool = False) -> bytes:
    return extension("2.5.29.17", sequence(*map(general_name, texts)), critical)


def basic_constraints(ca: bool = True, path_length: int | None = None) -> bytes:
    limit = b"" if path_length is None else integer(path_length)
    return extension("2.5.29.19", sequence(TRUE if ca else b"", limit), True)


def key_usage(bits: int) -> bytes:
    """0x80 is digitalSignature, 0x20 keyEncipherment, 0x04 keyCertSign."""
    unused = (bits & -bits).bit_length() - 1
    return extension("2.5.29.15", der(0x03, bytes([unused, bits])), True)


def usages(*identifiers: str) -> bytes:
    return extension("2.5.29.37", sequence(*map(oid, identifiers)))


def name_constraints(permit: Sequence[str] = (), exclude: Sequence[str] = (), critical: bool = True) -> bytes:
    lists = [der(tag, *(sequence(general_name(text)) for text in texts))
             for tag, texts in ((0xA0, permit), (0xA1, exclude)) if texts]
    return extension("2.5.29.30", sequence(*lists), critical)


def policies(*identifiers: str) -> bytes:
    return extension("2.5.29.32", sequence(*(sequence(oid(each)) for each in identifiers)), True)


def policy_constraints(require_explicit: int, inhibit_mapping: int | None = None) -> bytes:
    inhibit = b"" if inhibit_mapping is None else integer(inhibit_mapping, 0x81)
    return extension("2.5.29.36", sequence(integer(require_explicit, 0x80), inhibit), True)


def policy_mapping(issuer: str, subject: str) -> bytes:
    return extension("2.5.29.33", sequence(sequence(oid(issuer), oid(subject))), True)


@functools.cache
def key(kind: str, instance: int = 0) -> bytes:
    """A private key in PKCS #8 PEM. `kind` is RSA-BITS, ED25519, ED448 or the name of a curve."""
    if kind.startswith("RSA-"):
        return openssl("genpkey", "-algorithm", "RSA", "-pkeyopt", f"rsa_keygen_bits:{kind[4:]}")
    if kind.startswith("ED"):
        return openssl("genpkey", "-algorithm", kind)
    return openssl("genpkey", "-algorithm", "EC", "-pkeyopt", f"ec_paramgen_curve:{kind}")


@functools.cache
def public_key(private: bytes, *options: str) -> bytes:
    return openssl("pkey", "-pubout", "-outform", "DER", *options, data=private)


def signature_algorithm(kind: str, digest: str, pss_salt: int | None) -> bytes:
    if pss_salt is not None:
        hash_ = sequence(oid(f"2.16.840.1.101.3.4.2.{['sha256', 'sha384', 'sha512'].index(digest) + 1}"))
        mask = sequence(oid("1.2.840.113549.1.1.8"), hash_)
        parameters = sequence(der(0xA0, hash_), der(0xA1, mask), der(0xA2, integer(pss_salt)))
        return sequence(oid("1.2.840.113549.1.1.10"), parameters)
    if kind.startswith("RSA-"):
        return sequence(oid(f"1.2.840.113549.1.1.{RSA_SIGNATURES[digest]}"), NULL)
    if kind.startswith("ED"):
        return sequence(oid("1.3.101.112" if kind == "ED25519" else "1.3.101.113"))
    return sequence(oid(f"1.2.840.10045.4.{ECDSA_SIGNATURES[digest]}"))


def signed(content: bytes, signer: Certificate, digest: str = "sha256", pss_salt: int | None = None) -> bytes:
    """`content` with the algorithm and the signature after it."""
    options = [] if signer.kind.startswith("ED") else ["-digest", digest]
    if pss_salt is not None:
        options += ["-pkeyopt", "rsa_padding_mode:pss", "-pkeyopt", f"rsa_pss_saltlen:{pss_salt}"]
    # Ed25519 cannot sign from a pipe.
    with tempfile.NamedTemporaryFile() as message:
        message.write(content)
        message.flush()
        signature = openssl("pkeyutl", "-sign", "-rawin", "-in", message.name, "-inkey", "/dev/stdin", *options,
                            data=signer.key)
    return sequence(content, signature_algorithm(signer.kind, digest, pss_salt), der(0x03, b"\0", signature))


@dataclass(eq=False)
class Certificate:
    """Signed by `issuer`, or by itself. Nothing is generated before it is needed."""
    extensions: Sequence[bytes]
    issuer: Certificate | None = None
    kind: str = "P-256"
    key_instance: int = 0
    key_options: tuple[str, ...] = ()
    digest: str = "sha256"
    pss_salt: int | None = None
    version: int = 3
    days: tuple[int, int] = (-1, 2)
    serial: int = field(default_factory=lambda: next(_numbers))
    subject: bytes = field(default_factory=lambda: distinguished_name(f"subject {next(_numbers)}"))

    @property
    def key(self) -> bytes:
        return key(self.kind, self.key_instance)

    @property
    def root(self) -> Certificate:
        return self.issuer.root if self.issuer else self

    @functools.cached_property
    def pem(self) -> bytes:
        issuer = self.issuer or self
        content = sequence(
            der(0xA0, integer(self.version - 1)) if self.version > 1 else b"", integer(self.serial),
            signature_algorithm(issuer.kind, self.digest, self.pss_salt), issuer.subject,
            sequence(*map(date, self.days)), self.subject, public_key(self.key, *self.key_options),
            der(0xA3, sequence(*self.extensions)) if self.extensions else b"")
        return pem("CERTIFICATE", signed(content, issuer, self.digest, self.pss_salt))

    def chain(self) -> list[Certificate]:
        """This certificate and its intermediate CAs."""
        return [self, *(self.issuer.chain() if self.issuer and self.issuer.issuer else [])]


def crl(signer: Certificate, serials: Sequence[int], issuer: bytes | None = None, version: int = 2,
        days: tuple[int, int] = (-1, 2)) -> bytes:
    """A CRL in DER."""
    entries = sequence(*(sequence(integer(serial), date(-1)) for serial in serials)) if serials else b""
    return signed(sequence(integer(1) if version == 2 else b"", signature_algorithm(signer.kind, "sha256", None),
                           issuer or signer.subject, *map(date, days), entries), signer)
