"""Which packages a build takes, and how pydantic's types appear to clients."""

import os
import sys
from pathlib import Path

import pytest
from pydantic import BaseModel, SecretStr

from vnode._ambient import entropy
from vnode._codecs import Mismatch
from vnode._describe import describe
from vnode._hints import codec_of
from vnode._platform.natives import Attempts
from vnode.app import App
from vnode_build import packages, wasm
from vnode_build.project import Project


def install(name: str, files: list[str], *requirements: str) -> None:
    site = Path("venv/lib/python3/site-packages")
    (info := site / f"{name}-1.dist-info").mkdir(parents=True)
    lines = [f"Name: {name}", *(f"Requires-Dist: {one}" for one in requirements)]
    (info / "METADATA").write_text("\n".join(lines))
    (info / "RECORD").write_text("\n".join(f"{file},," for file in files))
    for file in files:
        (site / file).write_text(name)


def test_a_build_takes_the_dependencies_and_names_native_and_large_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("pyproject.toml").write_text('[project]\nname = "p"\ndependencies = ["My.Shop[fast]>=1"]')
    extras = ("turbo; extra == 'fast'", "tool; extra == 'dev'")
    install("my_shop", ["shop.py", "shop.abi3.so"], *extras, "colorama; os_name == 'nt'")
    install("turbo", ["_turbo.abi3.so"], "my-shop")
    install("tool", ["tool.py"])
    staged = packages.stage(Project(Path("venv")), Path("staged"))
    assert [path.name for path in Path("staged").iterdir()] == ["shop.py"]
    with_880_pages = bytes(8) + b"\1\x0e" + bytes(8) + b"\5\4\1\0\xf0\6"
    native, large, full = packages.warnings(staged, 200 << 20, wasm.memory_bytes(with_880_pages))
    with_data = with_880_pages + b"\1\x0d" + bytes(8) + b"\x0b\3abc"
    assert wasm.memory_bytes(with_data) == (55 << 20) - 3
    assert all(part in full for part in ("55 MiB", "memory_per_vnode to 110MiB"))
    assert "only the Python code of turbo," in native
    assert all(part in large for part in ("200 MiB", "128 MiB", "largest packages: my-shop"))


def test_a_package_without_a_fallback_is_refused_unless_it_is_excluded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    manifest = '[project]\nname = "p"\ndependencies = ["careful"]\n'
    Path("pyproject.toml").write_text(manifest)
    code = {
        "careful": "try:\n    import _careful\nexcept ImportError:\n    pass",
        "eager": "import _eager",
        "lazy": "def work():\n    import _lazy",
    }
    for name, needs in zip(code, (["eager"], ["lazy"], []), strict=True):
        install(name, [f"{name}.py", f"_{name}.abi3.so"], *needs)
        Path(f"venv/lib/python3/site-packages/{name}.py").write_text(code[name])
    monkeypatch.setattr(packages, "_MOUNTED", f"{tmp_path}/staged/")
    staged = packages.stage(Project(Path("venv")), Path("staged"))
    attempts = Attempts(staged.missing)
    monkeypatch.syspath_prepend(tmp_path / "staged")
    monkeypatch.setattr(sys, "meta_path", [attempts, *sys.meta_path])
    refused = list(attempts.without_fallback(staged.native_users))
    assert refused == ["eager", "lazy"]
    message = packages.refusal(staged, refused)
    assert "lazy (_lazy), required by eager, required by careful" in message
    Path("pyproject.toml").write_text(f"{manifest}[tool.vnode]\n{message.split('`')[1]}")
    assert [*packages.stage(Project(Path("venv")), Path("again")).sizes] == ["careful"]


def test_a_late_import_does_not_keep_its_repeatable_entropy() -> None:
    with entropy(bytes):
        copied = os.urandom
        assert copied(16) == bytes(16)
    assert copied(16) != bytes(16)


def test_a_secret_is_not_sent_or_stored_as_asterisks() -> None:
    with pytest.raises(Mismatch, match="asterisks"):
        codec_of(SecretStr).dump(SecretStr("password"))


def test_a_model_keeps_any_bytes_or_says_how_it_can() -> None:
    class Text(BaseModel):
        data: bytes

    class Binary(Text, ser_json_bytes="base64", val_json_bytes="base64"):
        pass

    with pytest.raises(Mismatch, match="set ser_json_bytes"):
        codec_of(Text).dump(Text(data=b"\xff\0"))
    codec, value = codec_of(Binary), Binary(data=b"\xff\0")
    assert codec.load(codec.dump(value)) == value


class Part(BaseModel):
    parts: list["Part"]


class Machine(BaseModel):
    main: Part


def test_a_model_is_described_once() -> None:
    service = App("shop", version="1")

    @service.procedure("public")
    async def main(machine: Machine) -> Part:
        return machine.main

    calls, named = describe(service)
    assert list(named) == ["Machine", "Part"]
    assert calls["MAIN"].reply == named["Machine"]["properties"]["main"] == {"$ref": "#/$defs/Part"}
