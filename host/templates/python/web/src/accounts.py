"""Signing up, in and out, and resetting a password. A user's id is their email address."""

import hashlib
import re
import secrets
from dataclasses import dataclass
from datetime import timedelta

from mail import Mailer
from service import service
from vnode import Conflict, Forbidden, Invalid, Unauthorized, identity, now_ms, store
from vnode.app import Entity, read, write
from vnode.table import Table

SESSION_LIFETIME = timedelta(days=7)
RESET_MINUTES = 15
# An address becomes part of keys and links, so it must not contain "{", "|" or "/".
EMAIL = re.compile(r"[\w.+'-]{1,100}@[\w.+'-]{1,100}", re.ASCII)


@dataclass
class Session:
    email: str
    token: str


@dataclass
class Login:
    hash: str | None
    """None while the account is locked."""


LOGIN = Table("login", Login, key=lambda _: ())


@service.entity("account:")
class Account(Entity[str]):
    """One user's login. During a reset, the entity's own key holds the digest of the code."""

    @write("internal", sensitive=True)
    def register(self, hash: str) -> None:
        """Create the account"""
        if self._login():
            raise Conflict("this address already has an account")
        self._set_password(hash)

    @read("internal")
    def password_hash(self) -> str | None:
        """The hash of the password, if there is one"""
        login = self._login()
        return login.hash if login else None

    @write("internal")
    def start_reset(self) -> None:
        """Mail a reset link, unless the last one is still valid"""
        mailer = Mailer()
        if store.get(self.key):
            return
        # An unknown address gets this write too, so that its answer is no quicker.
        code = secrets.token_hex(16)
        store.put(self.key, digest(code), expires_ms=now_ms() + RESET_MINUTES * 60_000)
        if self._login():
            link = f"{mailer.app_url}/#reset/{self.id}/{code}"
            text = f"Choose a new password within {RESET_MINUTES} minutes: {link}"
            mailer.send(self.id, "Reset your password", text)

    @write("internal", sensitive=True)
    def lock(self, code: str) -> None:
        """Stop accepting the old password"""
        self._check_code(code)
        LOGIN.of(self.key).put(Login(hash=None))

    @write("internal", sensitive=True)
    def finish_reset(self, code: str, hash: str) -> None:
        """Set the new password, which uses up the code"""
        self._check_code(code)
        self._set_password(hash)

    def _login(self) -> Login | None:
        return LOGIN.of(self.key).get(())

    def _set_password(self, hash: str) -> None:
        LOGIN.of(self.key).put(Login(hash))
        store.delete(self.key)

    def _check_code(self, code: str) -> None:
        if store.get(self.key) != digest(code):
            raise Forbidden("this link has expired or was already used")


@service.procedure("anonymous", sensitive=True)
async def sign_up(email: str, password: str) -> Session:
    """Create an account, and sign in"""
    account = account_of(email)
    await account.register(await hash_new_password(password))
    return await start_session(account.id)


@service.procedure("anonymous", sensitive=True)
async def sign_in(email: str, password: str) -> Session:
    """Sign in with a password"""
    account = account_of(email)
    if not await identity.verify_password(password, await account.password_hash()):
        raise Unauthorized("the address or the password is wrong")
    return await start_session(account.id)


@service.procedure("public")
async def sign_out() -> None:
    """Sign out on all devices"""
    await identity.revoke_tokens(identity.user().id)


@service.procedure("anonymous")
async def request_reset(email: str) -> None:
    """Mail a reset link, without telling whether the account exists"""
    await account_of(email).start_reset()


@service.procedure("anonymous", sensitive=True)
async def reset_password(email: str, code: str, password: str) -> Session:
    """Set a password with the code of a reset link, and end all other sessions"""
    account = account_of(email)
    hash = await hash_new_password(password)
    # In this order, no old session outlives the change. If a step fails, the link still works.
    await account.lock(code)
    await identity.revoke_tokens(account.id)
    await account.finish_reset(code, hash)
    return await start_session(account.id)


def account_of(email: str) -> Account:
    if not EMAIL.fullmatch(email):
        raise Invalid("enter a valid email address")
    return Account(email.lower())


async def start_session(email: str) -> Session:
    return Session(email, await identity.sign_token(email, SESSION_LIFETIME))


async def hash_new_password(password: str) -> str:
    if not 8 <= len(password) <= 256:
        raise Invalid("a password has 8 to 256 characters")
    return await identity.hash_password(password)


def digest(code: str) -> bytes:
    return hashlib.sha256(code.encode()).hexdigest().encode()
