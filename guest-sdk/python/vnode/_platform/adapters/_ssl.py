"""Stands for the extension `_ssl`, on which the standard library's own `ssl` then loads.

A context holds its settings, but secures no socket: the host does the TLS of a fetch. The numbers
are those of OpenSSL and of the TLS standards.
"""

import os
from typing import Any, NoReturn, Self

# urllib3 refuses a version below 1.1.1, and warns of any other name.
OPENSSL_VERSION = "OpenSSL 3.0.0 (only its interface; the host does TLS)"
OPENSSL_VERSION_NUMBER = 0x30000000
OPENSSL_VERSION_INFO = _OPENSSL_API_VERSION = (3, 0, 0, 0, 0)
_DEFAULT_CIPHERS = "DEFAULT"

HAS_SNI = HAS_ECDH = HAS_ALPN = HAS_TLSv1_2 = HAS_TLSv1_3 = True
HAS_NPN = HAS_SSLv2 = HAS_SSLv3 = HAS_TLSv1 = HAS_TLSv1_1 = HAS_PHA = False
HAS_PSK = HAS_PSK_TLS13 = False
HOSTFLAG_NEVER_CHECK_SUBJECT = 0x20

_CONSTANTS = {
    "CERT_": "NONE=0 OPTIONAL=1 REQUIRED=2",
    "PROTOCOL_": "SSLv23=2 TLS=2 TLSv1=3 TLSv1_1=4 TLSv1_2=5 TLS_CLIENT=16 TLS_SERVER=17",
    "PROTO_": """MINIMUM_SUPPORTED=-2 MAXIMUM_SUPPORTED=-1 SSLv3=0x300 TLSv1=0x301 TLSv1_1=0x302
        TLSv1_2=0x303 TLSv1_3=0x304""",
    "SSL_ERROR_": """SSL=1 WANT_READ=2 WANT_WRITE=3 WANT_X509_LOOKUP=4 SYSCALL=5 ZERO_RETURN=6
        WANT_CONNECT=7 EOF=8 INVALID_ERROR_CODE=10""",
    "VERIFY_": """DEFAULT=0 CRL_CHECK_LEAF=4 CRL_CHECK_CHAIN=12 X509_STRICT=0x20
        ALLOW_PROXY_CERTS=0x40 X509_TRUSTED_FIRST=0x8000 X509_PARTIAL_CHAIN=0x80000""",
    "OP_": """ALL=0x80000050 NO_SSLv2=0 SINGLE_DH_USE=0 SINGLE_ECDH_USE=0 LEGACY_SERVER_CONNECT=4
        ENABLE_KTLS=8 IGNORE_UNEXPECTED_EOF=0x80 NO_TICKET=0x4000 NO_COMPRESSION=0x20000
        ENABLE_MIDDLEBOX_COMPAT=0x100000 CIPHER_SERVER_PREFERENCE=0x400000 NO_SSLv3=0x2000000
        NO_TLSv1=0x4000000 NO_TLSv1_2=0x8000000 NO_TLSv1_1=0x10000000 NO_TLSv1_3=0x20000000
        NO_RENEGOTIATION=0x40000000""",
    "ALERT_DESCRIPTION_": """CLOSE_NOTIFY=0 UNEXPECTED_MESSAGE=10 BAD_RECORD_MAC=20
        RECORD_OVERFLOW=22 DECOMPRESSION_FAILURE=30 HANDSHAKE_FAILURE=40 BAD_CERTIFICATE=42
        UNSUPPORTED_CERTIFICATE=43 CERTIFICATE_REVOKED=44 CERTIFICATE_EXPIRED=45
        CERTIFICATE_UNKNOWN=46 ILLEGAL_PARAMETER=47 UNKNOWN_CA=48 ACCESS_DENIED=49 DECODE_ERROR=50
        DECRYPT_ERROR=51 PROTOCOL_VERSION=70 INSUFFICIENT_SECURITY=71 INTERNAL_ERROR=80
        USER_CANCELLED=90 NO_RENEGOTIATION=100 UNSUPPORTED_EXTENSION=110
        CERTIFICATE_UNOBTAINABLE=111 UNRECOGNIZED_NAME=112 BAD_CERTIFICATE_STATUS_RESPONSE=113
        BAD_CERTIFICATE_HASH_VALUE=114 UNKNOWN_PSK_IDENTITY=115""",
}
_NUMBERS = {
    prefix + name: int(number, 0)
    for prefix, pairs in _CONSTANTS.items()
    for name, number in (pair.split("=") for pair in pairs.split())
}
globals().update(_NUMBERS)

_PURPOSES = [
    (129, "serverAuth", "TLS Web Server Authentication", "1.3.6.1.5.5.7.3.1"),
    (130, "clientAuth", "TLS Web Client Authentication", "1.3.6.1.5.5.7.3.2"),
]


class SSLError(OSError):
    library = reason = None


class SSLCertVerificationError(SSLError, ValueError): ...


class SSLEOFError(SSLError): ...


class SSLSyscallError(SSLError): ...


class SSLWantReadError(SSLError): ...


class SSLWantWriteError(SSLError): ...


class SSLZeroReturnError(SSLError): ...


def _refuse(*_: object, **__: object) -> NoReturn:
    raise SSLError("a guest has no TLS of its own; use an HTTP client, for which the host does TLS")


class MemoryBIO:
    __init__ = _refuse


class SSLSession:
    __init__ = _refuse


def _setting(name: str, default: object) -> Any:
    """`ssl` reaches these through `super()`, so they must be descriptors."""
    return property(
        lambda self: self._settings.get(name, default),
        lambda self, value: self._settings.update({name: value}),
    )


class _SSLContext:
    _settings: dict[str, object]
    protocol = _setting("protocol", 0)
    check_hostname = _setting("check_hostname", False)
    verify_mode = _setting("verify_mode", _NUMBERS["CERT_NONE"])
    verify_flags = _setting("verify_flags", _NUMBERS["VERIFY_X509_TRUSTED_FIRST"])
    options = _setting("options", _NUMBERS["OP_ALL"] | _NUMBERS["OP_NO_SSLv3"])
    minimum_version = _setting("minimum_version", _NUMBERS["PROTO_TLSv1_2"])
    maximum_version = _setting("maximum_version", _NUMBERS["PROTO_MAXIMUM_SUPPORTED"])
    _msg_callback = _setting("_msg_callback", None)
    keylog_filename = sni_callback = None
    post_handshake_auth, num_tickets, security_level, _host_flags = False, 2, 2, 0

    def __new__(cls, protocol: int) -> Self:
        self = super().__new__(cls)
        self._settings = {"protocol": protocol}
        if protocol == _NUMBERS["PROTOCOL_TLS_CLIENT"]:
            self._settings |= {"check_hostname": True, "verify_mode": _NUMBERS["CERT_REQUIRED"]}
        return self

    def _leave_to_host(self, *_: object, **__: object) -> None:
        """Does nothing: the host picks ciphers and protocols, and tls.py checks certificates."""

    load_cert_chain = load_verify_locations = set_default_verify_paths = _leave_to_host
    set_ciphers = set_ciphersuites = set_ecdh_curve = _set_alpn_protocols = _leave_to_host
    set_groups = set_client_sigalgs = set_server_sigalgs = _leave_to_host
    _wrap_socket = _wrap_bio = load_dh_params = session_stats = _refuse
    cert_store_stats = get_ca_certs = get_ciphers = get_groups = _refuse
    set_psk_client_callback = set_psk_server_callback = _refuse


def txt2obj(txt: object, name: bool = False) -> tuple[int, str, str, str]:
    for purpose in _PURPOSES:
        if txt in purpose:
            return purpose
    raise ValueError(f"unknown object {txt!r}")


nid2obj = txt2obj
RAND_add = get_sigalgs = _test_decode_cert = _refuse


def RAND_bytes(n: int) -> bytes:
    return os.urandom(n)


def RAND_status() -> bool:
    return True


def get_default_verify_paths() -> tuple[str, str, str, str]:
    return "SSL_CERT_FILE", "", "SSL_CERT_DIR", ""
