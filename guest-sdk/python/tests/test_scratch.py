"""Temporary files, and the stand-in for the extension of `ssl`."""

import importlib.util
import os
import ssl
import sys
from typing import Any

import pytest
from file_uses import NOTE, USES, service

from vnode._platform.adapters import _ssl
from vnode.testing import TestNode


@pytest.mark.parametrize("name", USES)
def test_files_in_memory_behave_as_on_a_disk(name: str) -> None:
    assert TestNode(service).call("USE k", name).decode() == repr(USES[name]())


def test_a_call_sees_the_files_of_the_top_level_and_none_of_another_call() -> None:
    node = TestNode(service)
    assert [node.call("APPEND k", text) for text in "ab"] == [b"topa", b"topb"]
    assert node.call("AROUND") == [b"top!", b"mine"]
    assert NOTE.read_text() == "top"


def test_the_files_of_a_call_are_bounded() -> None:
    node = TestNode(service)
    assert node.call("FILL k 2", 8 << 20) == b"fits"
    for files, size in ((3, 8 << 20), (1, 1 << 40), (1025, 0)):
        assert b"1024 temporary files, with 16 MiB" in node.call("FILL k", files, size)
    assert not os.path.exists("/tmp/filled-0")


def test_ssl_has_the_names_and_numbers_of_cpython(monkeypatch: pytest.MonkeyPatch) -> None:
    assert ssl.__spec__
    assert ssl.__spec__.loader
    ours: Any = importlib.util.module_from_spec(ssl.__spec__)
    monkeypatch.setitem(sys.modules, "_ssl", _ssl)
    monkeypatch.setitem(sys.modules, "ssl", ours)
    # Python 3.11 still has this function, and a guest's Python does not.
    monkeypatch.setattr(_ssl, "RAND_pseudo_bytes", None, raising=False)
    ssl.__spec__.loader.exec_module(ours)
    assert [name for name in dir(ssl) if not hasattr(ours, name)] == []
    for kind in ("AlertDescription", "SSLErrorNumber", "TLSVersion", "VerifyFlags", "VerifyMode"):
        assert getattr(ours, kind).__members__ == getattr(ssl, kind).__members__
    context = ours.create_default_context()
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
    with pytest.raises(ours.SSLError, match="no TLS of its own"):
        context.wrap_bio(None, None, server_hostname="a.test")
