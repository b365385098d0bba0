"""Uses of temporary files, which must give the same results in memory as on a disk.

The kit lets the code of a test reach the real disk, so these are in a module of their own.
"""

import gzip
import os
import shutil
import tarfile
import tempfile
from collections.abc import Callable
from pathlib import Path

from vnode import Key
from vnode.app import App, call

service = App("files", version="1")
FOLDER = tempfile.TemporaryDirectory(dir="/tmp")
NOTE = Path(FOLDER.name, "note")
NOTE.write_text("top")


def failure(action: Callable[[], object]) -> object:
    try:
        return action()
    except OSError as error:
        return type(error).__name__


def unnamed() -> object:
    with tempfile.TemporaryFile() as file, tempfile.SpooledTemporaryFile(2, "w+") as spooled:
        file.write(b"tea")
        file.seek(5)
        file.write(b"!")
        file.truncate(8)
        file.seek(0)
        spooled.write("thé\nmilk")
        spooled.seek(0)
        return file.read(), os.fstat(file.fileno()).st_size, spooled.readlines()


def named() -> object:
    with tempfile.NamedTemporaryFile("w", suffix=".txt") as file:
        print("tea", file=file, flush=True)
        with open(file.name, "a") as again:
            again.write("milk")
        text = Path(file.name).read_text()
    descriptor, path = tempfile.mkstemp()
    os.write(descriptor, b"abc")
    os.unlink(path)
    with os.fdopen(descriptor, "rb") as unlinked:
        return text, os.path.exists(file.name), unlinked.seek(1), unlinked.read()


def folders() -> object:
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        (root / "a/b").mkdir(parents=True)
        (root / "a/b/c").touch()
        with gzip.open(root / "a/z.gz", "wt") as packed:
            packed.write("tea")
        shutil.copytree(root / "a", root / "copy")
        shutil.move(root / "a", root / "moved")
        with tarfile.open(root / "all.tar", "w") as archive:
            archive.add(root / "moved", "in")
        with tarfile.open(root / "all.tar") as archive:
            members = archive.getnames()
        text = gzip.decompress((root / "copy/z.gz").read_bytes())
        found = sorted(str(path.relative_to(root)) for path in root.rglob("*"))
    return members, text, found, root.exists()


def errors() -> object:
    with tempfile.TemporaryDirectory() as name:
        root, file = Path(name), Path(name, "a")
        file.write_text("")
        actions: list[Callable[[], object]] = [
            *(root.mkdir, root.rmdir, root.read_text, file.rmdir, (root / "b").unlink),
            *((root / "b/c").touch, (file / "c").touch, lambda: file.open("x")),
        ]
        return [failure(action) for action in actions]


USES = {use.__name__: use for use in (unnamed, named, folders, errors)}


@service.read
def use(key: Key, name: str) -> str:
    return repr(USES[name]())


@service.read
def append(key: Key, text: str) -> str:
    with NOTE.open("a") as file:
        file.write(text)
    return NOTE.read_text()


@service.procedure
async def around() -> list[str]:
    NOTE.write_text("mine")
    # The kit's replay checks that the name is the same.
    inner = await call("APPEND", tempfile.mkdtemp(), "!")
    return [inner.decode(), NOTE.read_text()]


@service.read
def fill(key: Key, files: int, size: int) -> str:
    try:
        for at in range(files):
            Path(f"/tmp/filled-{at}").touch()
            os.truncate(f"/tmp/filled-{at}", size)
    except OSError as error:
        return str(error)
    return "fits"
