"""Stands in for the host's functions on passwords, tokens and secrets."""

import hashlib
import hmac
from collections.abc import Mapping
from typing import Any

from .. import _json
from .._values import Data, Error, Invalid, Unauthorized, encode
from ._memory import User

_PASSWORD_BYTES_MAX = 1024


def own_user(service: str, subject: str, claims: Mapping[str, Any]) -> User:
    """The user of a token that the service has signed."""
    issuer = f"vnode:{service}"
    return User(subject, issuer, True, _json.dumps({**claims, "iss": issuer, "sub": subject}))


class Tokens:
    """The tokens that guests have signed, with their users and the times when they expire."""

    def __init__(self) -> None:
        self._signed: dict[str, tuple[User, int]] = {}

    def sign(self, service: str, subject: str, claims: str, expires_ms: int) -> str:
        if not subject or "|" in subject or min(subject) < " ":
            raise Error("a token's subject must not be empty, or have `|` or control characters")
        token = f"test.token.{len(self._signed)}"
        self._signed[token] = own_user(service, subject, _json.loads(claims)), expires_ms
        return token

    def revoke(self, service: str, user_id: str) -> None:
        if not user_id or min(user_id) < " ":
            raise Invalid("a user's id must not be empty, or have control characters")
        for token, (user, _) in self._signed.items():
            if (user.issuer, user.subject) == (f"vnode:{service}", user_id):
                self._signed[token] = user, 0

    def verify(self, token: str, now_ms: int) -> User:
        if token not in self._signed or self._signed[token][1] <= now_ms:
            raise Unauthorized("the token is invalid or has expired")
        return self._signed[token][0]


def hash_password(password: str) -> str:
    """A fast and insecure hash."""
    if not 1 <= len(password.encode()) <= _PASSWORD_BYTES_MAX:
        raise Invalid(f"a password must have 1 to {_PASSWORD_BYTES_MAX} bytes")
    return _digest(password)


def verify_password(password: str, hash: str | None) -> bool:
    return _digest(password) == hash


def _digest(password: str) -> str:
    return f"$test${hashlib.sha256(password.encode()).hexdigest()}"


def mac(secrets: Mapping[str, Data], name: str, message: bytes) -> bytes:
    if name not in secrets:
        raise Error(f"there is no secret {name}; pass it to TestNode in `secrets`")
    return hmac.digest(encode(secrets[name]), message, "sha256")
