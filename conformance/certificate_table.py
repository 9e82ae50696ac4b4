"""The table of `certificates`: what is presented, and whether etcd 3.7 and Quorra accept it."""
import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pki import (
    ANY_POLICY,
    ANY_USAGE,
    BMP,
    CLIENT_AUTH,
    NULL,
    PRINTABLE,
    SERVER_AUTH,
    TELETEX,
    UNIVERSAL,
    Certificate,
    basic_constraints,
    crl,
    der,
    distinguished_name,
    extension,
    general_name,
    integer,
    key,
    key_usage,
    name_constraints,
    names,
    oid,
    openssl,
    pem,
    policies,
    policy_constraints,
    policy_mapping,
    sequence,
    usages,
)

# A certificate is presented by a client, by a peer that connects, by a peer that is dialed, or by the member itself.
CLIENT, PEER, SERVER, OWN, JWT = "client", "peer", "server", "own", "jwt"
VERIFIED = (CLIENT, PEER, SERVER)
LOOPBACK = "IP:127.0.0.1"


@dataclass(frozen=True, eq=False)
class Row:
    name: str
    accepted: bool
    certificate: Certificate
    roles: Sequence[str] = VERIFIED
    # etcd accepts this, and Quorra refuses it on purpose.
    stricter: bool = False
    # The result depends on the version of Go or etcd, so it is compared only with etcd 3.7.
    recent: bool = False
    # An etcd that is built with Go 1.27 or newer gives the opposite result, and is not compared.
    before_go_1_27: bool = False
    # Left out of the short form.
    slow: bool = False
    # Clients and peers present it with TLS 1.2 as well as with TLS 1.3.
    both_versions: bool = True
    # What is sent after the certificate, if not its intermediate CAs; what is trusted, if not its root.
    sends: Sequence[Certificate] | None = None
    trusts: Sequence[Certificate] | None = None
    # Rows with the same CRL and allowed host name share a member.
    crl: Callable[[], bytes] | None = None
    allowed_host: str | None = None
    server_name: str | None = None
    groups: str | None = None
    # The content of the member's key file; for JWT also of the public key's file, and the sign method.
    key_file: Callable[[], bytes] | None = None
    public_key_file: Callable[[], bytes] | None = None
    sign_method: str | None = None

    def chain_file(self) -> bytes:
        chain = self.certificate.chain() if self.sends is None else [self.certificate, *self.sends]
        return b"".join(link.pem for link in chain)

    def shortened(self) -> Row:
        """Without the repetitions for peers and for TLS 1.2, unless the row is about a key or the handshake."""
        if OWN in self.roles or self.server_name or self.groups or self.crl:
            return self
        roles = [role for role in self.roles if role != PEER or CLIENT not in self.roles]
        return replace(self, roles=roles, both_versions=False)


def ca(*extensions: bytes, issuer: Certificate | None = None, **fields: Any) -> Certificate:
    return Certificate([basic_constraints(), *extensions], issuer, **{"key_instance": 1, **fields})


ROOT = ca()


def leaf(*extensions: bytes, issuer: Certificate = ROOT, also: Sequence[str] = (), **fields: Any) -> Certificate:
    return Certificate([names(LOOPBACK, *also), *extensions], issuer, **fields)


def named(*texts: str, critical: bool = False) -> Certificate:
    return Certificate([names(*texts, critical=critical)], ROOT)


def algorithms() -> list[Row]:
    rows = [Row(f"{kind} key", True, leaf(kind=kind), (*VERIFIED, OWN), slow=kind == "RSA-4096")
            for kind in ("P-256", "P-384", "P-521", "ED25519", "RSA-2048", "RSA-4096")]
    for kind, digest in itertools.product(("P-256", "P-384", "P-521", "RSA-2048"), ("sha256", "sha384", "sha512")):
        rows.append(Row(f"{kind} CA signs with {digest}", True, leaf(issuer=ca(kind=kind), digest=digest)))
    rsa = ca(kind="RSA-2048")
    return [
        *rows,
        Row("Ed25519 CA", True, leaf(issuer=ca(kind="ED25519"))),
        Row("RSA-PSS with SHA-256", True, leaf(issuer=rsa, pss_salt=32)),
        Row("RSA-PSS with SHA-512", True, leaf(issuer=rsa, digest="sha512", pss_salt=64)),
        Row("root that signed itself with SHA-1", True, leaf(issuer=ca(digest="sha1"))),
        Row("key exchange on P-521", True, leaf(), [CLIENT], groups="secp521r1:prime256v1"),
        Row("RSA-PSS with another salt length", False, leaf(issuer=rsa, pss_salt=40)),
        Row("ECDSA with SHA-1", False, leaf(digest="sha1")),
        Row("ECDSA with SHA-224", False, leaf(digest="sha224")),
        Row("RSA with SHA-1", False, leaf(issuer=rsa, digest="sha1")),
        Row("RSA with MD5", False, leaf(issuer=rsa, digest="md5")),
        Row("intermediate signed with SHA-1", False, leaf(issuer=ca(issuer=ROOT, digest="sha1"))),
        Row("Ed448 CA", False, leaf(issuer=ca(kind="ED448"))),
        Row("Ed448 key", False, leaf(kind="ED448"), [OWN]),
        Row("secp256k1 key", False, leaf(kind="secp256k1"), [OWN]),
        Row("secp256k1 intermediate", False, leaf(issuer=ca(issuer=ROOT, kind="secp256k1"))),
        Row("intermediate with a compressed point", False,
            leaf(issuer=ca(issuer=ROOT, key_options=("-ec_conv_form", "compressed")))),
        Row("intermediate with explicit curve parameters", False,
            leaf(issuer=ca(issuer=ROOT, key_options=("-ec_param_enc", "explicit")))),
        Row("RSA-1024 key", False, leaf(kind="RSA-1024"), (*VERIFIED, OWN), stricter=True),
        Row("RSA-1024 CA", False, leaf(issuer=ca(kind="RSA-1024")), stricter=True),
        Row("P-224 CA", False, leaf(issuer=ca(kind="P-224")), stricter=True),
    ]


def chains() -> list[Row]:
    middle, expired = ca(issuer=ROOT), ca(days=(-9, -2))
    lower = ca(issuer=middle)
    short = Certificate([basic_constraints(path_length=0)], key_instance=1)
    crossed = ca()
    cycle = [replace(crossed, issuer=lower), replace(lower, issuer=crossed)]
    return [
        Row("two intermediates in the wrong order", True, leaf(issuer=lower), sends=[middle, lower]),
        Row("root and an unrelated CA sent along", True, leaf(), sends=[ca(), ROOT]),
        Row("only the intermediate is trusted", True, leaf(issuer=(only := ca(issuer=ca()))), trusts=[only]),
        Row("only the certificate itself is trusted", True, (pinned := leaf(issuer=ca())), trusts=[pinned]),
        Row("self-signed CA presents itself", True, ca(names(LOOPBACK))),
        Row("CA certificate as a leaf", True, ca(names(LOOPBACK), issuer=ROOT)),
        Row("eight intermediates", True, leaf(issuer=list(itertools.accumulate(
            range(8), lambda above, _: ca(issuer=above), initial=ROOT))[-1])),
        Row("expired root beside its renewal", True, leaf(issuer=(old := ca(days=(-9, -2)))),
            trusts=[old, replace(old, days=(-1, 2))]),
        Row("cross-signed intermediate", True, leaf(issuer=crossed), sends=[replace(crossed, issuer=ROOT)], trusts=[]),
        Row("version 1", True, Certificate([], ROOT, version=1), [CLIENT, PEER, OWN]),
        Row("version 1 under an intermediate", True, Certificate([], middle, version=1), [CLIENT, PEER]),
        Row("version 1 root", True, leaf(issuer=Certificate([], version=1))),
        Row("valid from the year 900 to 9000", True, leaf(days=(-410_000, 2_540_000))),
        Row("path length 0", True, leaf(issuer=short)),
        Row("path length exceeded", False, leaf(issuer=ca(issuer=short))),
        Row("version 1 intermediate", False, leaf(issuer=Certificate([], ROOT, version=1))),
        Row("intermediate that is not a CA", False, leaf(issuer=Certificate([basic_constraints(False)], ROOT))),
        Row("root without basic constraints", False, leaf(issuer=Certificate([key_usage(0x04)]))),
        Row("root without keyCertSign", False, leaf(issuer=ca(key_usage(0x80)))),
        Row("intermediate without keyCertSign", False, leaf(issuer=ca(key_usage(0x80), issuer=ROOT))),
        Row("missing intermediate", False, leaf(issuer=middle), sends=[]),
        Row("unknown root sent along", False, leaf(issuer=(unknown := ca())), sends=[unknown], trusts=[]),
        Row("CA with the same name and another key", False, leaf(issuer=replace(ROOT, key_instance=2)), trusts=[]),
        Row("issuer in another string type", False, leaf(issuer=ca(subject=distinguished_name("typed", PRINTABLE))),
            trusts=[ca(subject=distinguished_name("typed"))]),
        Row("cycle of intermediates", False, leaf(issuer=crossed), sends=cycle, trusts=[]),
        Row("expired", False, leaf(days=(-9, -2))),
        Row("not yet valid", False, leaf(days=(2, 9))),
        Row("expired intermediate", False, leaf(issuer=ca(issuer=ROOT, days=(-9, -2)))),
        Row("expired root", False, leaf(issuer=expired)),
    ]


def fields() -> list[Row]:
    private = "2.25.329800735698586629295641978511506172918"
    client_only, server_only = leaf(usages(CLIENT_AUTH)), leaf(usages(SERVER_AUTH))
    location = der(0xA0, der(0xA0, general_name("URI:http://ca.test/crl")))
    return [
        Row("anyExtendedKeyUsage", True, leaf(usages(ANY_USAGE))),
        Row("anyExtendedKeyUsage in a CA", True, leaf(issuer=ca(usages(ANY_USAGE), issuer=ROOT))),
        Row("clientAuth only", True, client_only, [CLIENT, PEER]),
        Row("clientAuth only", False, client_only, [SERVER]),
        Row("serverAuth only", True, server_only, [SERVER]),
        Row("serverAuth only", False, server_only, [CLIENT, PEER]),
        Row("root for serverAuth only", False, leaf(usages(ANY_USAGE), issuer=ca(usages(SERVER_AUTH))), [CLIENT]),
        Row("unknown extended key usage only", False, leaf(usages(private))),
        Row("key usage without digitalSignature", True, leaf(key_usage(0x20), kind="RSA-2048"), [CLIENT, PEER]),
        Row("critical CRL distribution point", True, leaf(extension("2.5.29.31", sequence(sequence(location)), True))),
        Row("unknown extension", True, leaf(extension("1.3.6.1.4.1.99999.1", NULL))),
        Row("unknown critical extension", False, leaf(extension("1.3.6.1.4.1.99999.1", NULL, True))),
        Row("unknown critical extension in a root", False, leaf(issuer=ca(extension("1.2.3.4", NULL, True)))),
        Row("critical Netscape type", False, leaf(extension("2.16.840.1.113730.1.1", der(3, b"\x06\xc0"), True))),
        Row("critical subject key identifier", False, leaf(extension("2.5.29.14", der(4, b"id"), True)), recent=True),
        Row("extension twice", False, leaf(extension("1.2.3.4", NULL), extension("1.2.3.4", NULL)), recent=True),
        Row("malformed extended key usage", False, leaf(issuer=ca(extension("2.5.29.37", NULL), issuer=ROOT))),
        Row("serial number 0", True, leaf(serial=0)),
        Row("serial number of 30 bytes", True, leaf(serial=1 << 236)),
        Row("negative serial number", False, leaf(serial=-5), (*VERIFIED, OWN), recent=True),
        Row("empty subject", True, replace(named(LOOPBACK, critical=True), subject=sequence())),
        Row("subject as BMPString", True, leaf(subject=distinguished_name("J\u00f6rg", BMP))),
        Row("subject as TeletexString", True, leaf(subject=distinguished_name("J\u00f6rg", TELETEX))),
        Row("wildcard in a PrintableString", True, leaf(subject=distinguished_name("*.test", PRINTABLE))),
        Row("underscore in a PrintableString", False, leaf(subject=distinguished_name("a_b", PRINTABLE))),
        Row("subject as UniversalString", False, leaf(subject=distinguished_name("a", UNIVERSAL)),
            before_go_1_27=True),
        Row("policy with a UUID", True, leaf(policies(private)), recent=True),
        Row("policy twice", False, leaf(policies("1.2.3", "1.2.3")), recent=True),
    ]


def policy_chains() -> list[Row]:
    def under(*extensions: bytes, asserts: str | None) -> Certificate:
        return leaf(*([policies(asserts)] if asserts else []), issuer=ca(*extensions, issuer=ROOT))

    a, b, required = "1.2.3.1", "1.2.3.2", policy_constraints(0)
    no_any = extension("2.5.29.54", integer(0), True)
    no_mapping = ca(policies(a), policy_constraints(0, inhibit_mapping=0), issuer=ROOT)
    return [Row("critical policies", True, under(policies(a), asserts=b))] + [replace(row, recent=True) for row in (
        Row("required policy", True, under(policies(a), required, asserts=a)),
        Row("required policy through anyPolicy", True, under(policies(ANY_POLICY), required, asserts=a)),
        Row("required policy as anyPolicy", True, under(policies(a), required, asserts=ANY_POLICY)),
        Row("required policy, mapped", True, under(policies(a), policy_mapping(a, b), required, asserts=b)),
        Row("policy required only further down", True, under(policy_constraints(2), asserts=None)),
        Row("policy required by the root", True, leaf(issuer=ca(required))),
        Row("policy required after one certificate", False, under(policy_constraints(1), asserts=None)),
        Row("required policy is missing", False, under(policies(a), required, asserts=None)),
        Row("required policy differs", False, under(policies(a), required, asserts=b)),
        Row("required policy is mapped away", False, under(policies(a), policy_mapping(a, b), required, asserts=a)),
        Row("anyPolicy is inhibited", False, under(policies(a), required, no_any, asserts=ANY_POLICY)),
        Row("anyPolicy is mapped", False, under(policies(a), policy_mapping(ANY_POLICY, b), asserts=b)),
        Row("policy mapping is inhibited", False,
            leaf(policies(b), issuer=ca(policies(a), policy_mapping(a, b), issuer=no_mapping))),
    )]


def constraints() -> list[Row]:
    rows = []
    # The subtree, the name, and whether the name is accepted if the subtree is permitted and if it is excluded.
    for subtree, name, permitted, excluded in (
        ("DNS:a.test", "DNS:x.A.test", True, False),
        ("DNS:a.test", "DNS:xa.test", False, True),
        ("DNS:.a.test", "DNS:a.test", False, True),
        ("DNS:a.test", "DNS:*.a.test", True, False),
        ("DNS:x.a.test", "DNS:*.a.test", False, False),
        ("DNS:a.test", "URI:spiffe://b.test/x", True, True),
        ("DNS:a.test", "URI:urn:x", False, False),
        ("DNS:a.test", "DNS:x..a.test", False, False),
        ("DNS:a.test", "email:nobody", False, False),
        ("URI:a.test", "URI:spiffe://a.test/x", True, False),
        ("URI:.a.test", "URI:https://user@x.a.test:1/", True, False),
        ("URI:a.test", "URI:spiffe://a.test@b.test/a.test", False, True),
        ("URI:a.test", "URI:https://10.0.0.1/", False, False),
        ("email:a.test", "email:x@a.test", True, False),
        ("email:x@a.test", "email:x@A.test", True, False),
        ("email:x@a.test", "email:y@a.test", False, True),
        ("IP:127.0.0.0/8", "IP:127.1.2.3", True, False),
        ("IP:10.0.0.0/8", "DNS:a.test", False, True),
        ("IP:::/0", "DNS:a.test", False, True),
    ):
        for verb, accepted in (("permit", permitted), ("exclude", excluded)):
            issuer = ca(name_constraints(**{verb: [subtree]}))
            recent = name == "URI:urn:x" or (subtree, verb) == ("DNS:x.a.test", "exclude")
            rows.append(Row(f"{verb} {subtree} for {name}", accepted, leaf(issuer=issuer, also=[name]),
                            [CLIENT, SERVER], recent=recent))
    only_a = name_constraints(["DNS:a.test"])
    return [
        *rows,
        Row("constraint of an intermediate", False, leaf(issuer=ca(only_a, issuer=ROOT), also=["DNS:b.test"])),
        Row("constraint on an intermediate's name", False, leaf(issuer=ca(names("DNS:b.test"), issuer=ca(only_a))),
            recent=True),
        Row("constraint on a directory name", True, leaf(issuer=ca(name_constraints(["dirName:a"], critical=False)))),
        Row("critical constraint on a directory name", False, leaf(issuer=ca(name_constraints(["dirName:a"])))),
        Row("malformed constraint", False, leaf(issuer=ca(name_constraints(["DNS:a..test"]), issuer=ROOT))),
    ]


def hosts() -> list[Row]:
    patterns = {"*.members": True, "M0.Members": True, "*.m0.members": False, "m*.members": False, "*.*": False,
                "*": False, "m0.members.": False}
    odd_address = extension("2.5.29.17", sequence(general_name(LOOPBACK), der(0x87, b"12345")))
    common_name = Certificate([usages(ANY_USAGE)], ROOT, subject=distinguished_name("127.0.0.1"))
    return [
        *(Row(f"{pattern} for m0.members", accepted, named(f"DNS:{pattern}"), [CLIENT], allowed_host="m0.members")
          for pattern, accepted in patterns.items()),
        Row("another address", True, named("IP:192.0.2.1"), [CLIENT]),
        Row("another address", False, named("IP:192.0.2.1"), [PEER, SERVER]),
        Row("address in IPv6 form", True, named("IP:::ffff:127.0.0.1"), before_go_1_27=True),
        Row("name of the address", True, named("DNS:localhost"), [PEER]),
        Row("wildcard of another domain", False, named("DNS:*.other.test"), [PEER, SERVER]),
        Row("address as the common name", False, common_name, [SERVER]),
        Row("unusual names beside the address", True,
            leaf(also=["DNS:a_b", "DNS:a b", "DNS:*", "URI:urn:x", "dirName:a"])),
        Row("name that is not ASCII", False, leaf(also=["DNS:\u00f6.test"])),
        Row("URI that cannot be parsed", False, leaf(also=["URI:10.0.0.1:2379"])),
        Row("address of five bytes", False, Certificate([odd_address], ROOT)),
        Row("critical names of an unknown type only", False, named("dirName:a", critical=True), [CLIENT]),
        *(Row(f"server name {name}", True, leaf(), [CLIENT, PEER], server_name=name)
          for name in ("etcd.test:2379", "127.0.0.1:2379", "[::1]", "-a.test", "etcd.1")),
        Row("server name with a port, after a HelloRetryRequest", True, leaf(), [CLIENT], server_name="a:1",
            groups="X448:prime256v1"),
    ]


def revocations() -> list[Row]:
    issuer = ca(subject=distinguished_name("revoking"))
    revoked, good = leaf(issuer=issuer, serial=0x99), leaf(issuer=issuer)
    lists: dict[str, Callable[[], bytes]] = {
        "CRL": lambda: crl(issuer, [0x99]),
        "CRL with the issuer in another string type":
            lambda: crl(issuer, [0x99], distinguished_name("revoking", PRINTABLE)),
        "expired CRL of another CA": lambda: crl(ca(key_instance=2), [1, 0x99], days=(-9, -2)),
    }
    rows = [Row(f"{name}: {'not ' * accepted}revoked", accepted, certificate, [CLIENT, PEER], crl=make)
            for name, make in lists.items() for accepted, certificate in ((True, good), (False, revoked))]
    return rows + [Row(f"CRL: {name}", accepted, certificate, [CLIENT, PEER], crl=lists["CRL"])
                   for name, accepted, certificate in (
                       ("version 1, not revoked", True, Certificate([], issuer, version=1)),
                       ("version 1, revoked", False, Certificate([], issuer, version=1, serial=0x99)),
                       ("revoked intermediate", False, leaf(issuer=ca(issuer=issuer, serial=0x99))))]


def key_files() -> list[Row]:
    def own(name: str, accepted: bool, kind: str, content: Callable[[bytes], bytes], slow: bool = False) -> Row:
        return Row(name, accepted, leaf(kind=kind), [OWN], key_file=lambda: content(key(kind, 0)), slow=slow)

    def jwt(name: str, accepted: bool, method: str, kind: str, content: Callable[[bytes], bytes],
            public: Callable[[bytes], bytes] | None = None, **options: bool) -> Row:
        return Row(f"{method}: {name}", accepted, ROOT, [JWT], key_file=lambda: content(key(kind, 0)),
                   public_key_file=public and (lambda: public(key(kind, 0))), sign_method=method, **options)

    def converted(*arguments: str) -> Callable[[bytes], bytes]:
        return lambda private: openssl(*arguments, data=private)

    def labelled(label: str, content: Callable[[bytes], bytes] = bytes) -> Callable[[bytes], bytes]:
        return lambda private: (f"-----BEGIN {label}-----\n".encode() + b"\n".join(content(private).splitlines()[1:-1])
                                + f"\n-----END {label}-----\n".encode())

    traditional, public = converted("pkey", "-traditional"), converted("pkey", "-pubout")
    no_public = converted("ec", "-no_public")
    parameters = pem("EC PARAMETERS", oid("1.2.840.10045.3.1.7"))
    return [
        own("PKCS #8 labelled as RSA", True, "RSA-2048", labelled("RSA PRIVATE KEY")),
        own("PKCS #1 labelled as PKCS #8", True, "RSA-2048", labelled("PRIVATE KEY", traditional), slow=True),
        own("SEC 1 labelled as RSA", True, "P-384", labelled("RSA PRIVATE KEY", traditional), slow=True),
        own("PKCS #8 with an unknown label", True, "ED25519", labelled("ED25519 PRIVATE KEY"), slow=True),
        own("SEC 1 without the public key", True, "P-256", no_public),
        own("PKCS #8 without the public key", True, "P-521",
            lambda private: openssl("pkcs8", "-topk8", "-nocrypt", data=no_public(private)), slow=True),
        own("SEC 1 after EC PARAMETERS", True, "P-256", lambda private: parameters + traditional(private), slow=True),
        own("text and CRLF around the key", True, "P-256",
            lambda private: (b"Bag Attributes\n" + private).replace(b"\n", b" \r\n"), slow=True),
        own("encrypted key", False, "P-256", converted("pkey", "-aes128", "-passout", "pass:secret")),
        own("another key", False, "P-256", lambda _: key("P-256", 1)),
        own("key labelled as a public key", False, "P-256", labelled("PUBLIC KEY"), slow=True),
        jwt("SEC 1", True, "ES256", "P-256", traditional, public),
        jwt("SEC 1 without the public key", True, "ES384", "P-384", no_public, slow=True),
        jwt("SEC 1", True, "ES512", "P-521", traditional, public),
        jwt("PKCS #8 labelled as EC", True, "ES256", "P-256", labelled("EC PRIVATE KEY"), recent=True, slow=True),
        jwt("PKCS #1", True, "RS256", "RSA-2048", traditional, public, slow=True),
        jwt("PKCS #8 labelled as RSA, and a certificate", True, "PS384", "RSA-2048", labelled("RSA PRIVATE KEY"),
            lambda _: leaf(kind="RSA-2048").pem, slow=True),
        jwt("public key in PKCS #1", True, "RS512", "RSA-2048", bytes, converted("rsa", "-RSAPublicKey_out"),
            recent=True, slow=True),
        jwt("PKCS #8", True, "EdDSA", "ED25519", bytes, public, recent=True, slow=True),
        jwt("shared secret", True, "HS256", "P-256", lambda _: b"secret\n", slow=True),
        jwt("another public key", False, "ES256", "P-256", bytes, lambda _: public(key("P-256", 1)), recent=True),
        jwt("another curve", False, "ES384", "P-256", bytes, slow=True),
        jwt("EC PARAMETERS first", False, "ES256", "P-256", lambda private: parameters + private, slow=True),
        jwt("RSA-1024", False, "RS256", "RSA-1024", bytes, stricter=True, slow=True),
    ]


ROWS = [*algorithms(), *chains(), *fields(), *policy_chains(), *constraints(), *hosts(), *revocations(), *key_files()]
