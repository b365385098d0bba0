"""End users, their passwords and tokens, and the service's secrets. They need host 0.1.2.

The host verifies the token of each web request. The guest decides what its user may do. Only a
procedure or a route can await the functions that return `Pending`.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from . import _json, _runtime
from ._calls import CommandCall, FunctionCall, Pending
from ._values import Data, Unauthorized, encode, milliseconds

__all__ = [
    "User",
    "hash_password",
    "hmac",
    "optional_user",
    "revoke_tokens",
    "sign_token",
    "user",
    "verify_hmac",
    "verify_password",
]


@dataclass(frozen=True)
class User:
    """The user whose token came with the request."""

    id: str
    """Unique among all issuers: the subject of this service's own token, or `issuer|subject`."""
    subject: str
    issuer: str
    claims: Mapping[str, Any]


def user() -> User:
    """The signed-in user. Raises `Unauthorized` if there is none.

    The commands that a procedure calls see its user. Timers, messages and clients of the RESP and
    admin ports have none. A live query that asks for the user runs once for each of them.
    """
    found = optional_user()
    if found is None:
        raise Unauthorized("sign in first")
    return found


def optional_user() -> User | None:
    """The signed-in user, if there is one."""
    found = _runtime.transaction.context().signed_in_user()
    if found is None:
        return None
    unique = found.subject if found.is_own else f"{found.issuer}|{found.subject}"
    return User(unique, found.subject, found.issuer, _json.loads(found.claims))


def hash_password(password: str) -> Pending[str]:
    """Hashes a password of 1 to 1024 bytes with Argon2id and a new salt."""
    return Pending(FunctionCall("hash_password", (_text("password", password),)), bytes.decode)


def verify_password(password: str, hash: str | None) -> Pending[bool]:
    """Whether a password has this hash.

    Pass `None` for an unknown account. The answer is then false but takes as long, so that the time
    does not reveal which accounts exist.
    """
    args = _text("password", password), None if hash is None else _text("hash", hash)
    return Pending(FunctionCall("verify_password", args), bool)


def sign_token(
    subject: str, lifetime: timedelta, claims: Mapping[str, object] | None = None
) -> Pending[str]:
    """Signs a token with which a client is signed in as `subject`, which must not contain `|`.

    The client can read the `claims`.
    """
    seconds = min(milliseconds("lifetime", lifetime) // 1000, 2**32 - 1)
    args = _text("subject", subject), _json.dumps(dict(claims or {})), seconds
    return Pending(FunctionCall("sign_token", args), bytes.decode)


def revoke_tokens(user_id: str) -> Pending[None]:
    """Signs a user out everywhere, by revoking the tokens that they have now. It needs host 0.1.3.

    A token that is signed after this call has returned is valid.
    """
    call = CommandCall(None, "SESSION.REVOKE", [_text("user_id", user_id).encode()])
    return Pending(call, lambda _: None)


def hmac(secret: str, message: Data) -> Pending[bytes]:
    """The HMAC-SHA256 of a message, with the secret that `host secret set` has stored."""
    return Pending(FunctionCall("hmac", (_text("secret", secret), encode(message))), bytes)


def verify_hmac(secret: str, message: Data, mac: bytes | str | None) -> Pending[bool]:
    """Whether `mac` is the `hmac` of a message. The comparison takes constant time.

    A `str` is read as hexadecimal digits, as most webhooks send them. `None` is never right.
    """
    try:
        given = mac if isinstance(mac, bytes) else bytes.fromhex(mac or "")
    except ValueError:
        given = b""
    args = _text("secret", secret), encode(message), given
    return Pending(FunctionCall("verify_hmac", args), bool)


def _text(name: str, value: str) -> str:
    """Checks a string for the host. The bindings would trap on a bad one, without a location."""
    if not isinstance(value, str):
        raise TypeError(f"{name} must be a str, not {type(value).__name__}")
    return value.encode().decode()
