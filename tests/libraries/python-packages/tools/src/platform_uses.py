"""The parts of the standard library that a guest's platform replaces."""

import importlib
import shutil
import tempfile
import zipfile
from pathlib import Path


def use_ssl() -> object:
    ssl = importlib.import_module("ssl")
    context = ssl.create_default_context()
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    return context.verify_mode, context.minimum_version, ssl.SSLWantReadError.__name__


def use_tempfile() -> object:
    with tempfile.TemporaryDirectory() as name, tempfile.NamedTemporaryFile("w+") as file:
        print("thé", file=file, flush=True)
        Path(name, "in/a").mkdir(parents=True)
        shutil.copy2(file.name, f"{name}/in/a/copy")
        shutil.copy(Path(__file__).with_name("note.txt"), f"{name}/in")
        with zipfile.ZipFile(shutil.make_archive(f"{name}/all", "zip", f"{name}/in")) as archive:
            archive.extractall(f"{name}/out")
        files = sorted(path for path in Path(name, "out").rglob("*") if path.is_file())
        texts = [path.read_text("utf-8") for path in files]
    return texts, Path(name).exists(), Path(file.name).exists()
