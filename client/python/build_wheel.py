"""The build backend (PEP 517 and 660). It uses only the standard library, so pip needs no network.

A wheel contains libshardkv and its dependencies. If they cannot be bundled, it contains only the Python code, and is
tagged "any". `--config-settings bundle=yes` makes that an error, and `bundle=no` asks for it.
"""
from __future__ import annotations

import base64
import hashlib
import os
import sys
import tempfile
import tomllib
import zipfile
from pathlib import Path

from bundle_libraries import LIBRARY, PREFIX, CannotBundle, bundle, platform_tag

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
PROJECT = tomllib.loads((HERE / "pyproject.toml").read_text())["project"]
STEM = f"{PROJECT['name']}-{PROJECT['version']}"
INFO = f"{STEM}.dist-info"


def _find_library() -> Path | None:
    if chosen := os.environ.get("SHARDKV_LIBRARY"):
        return Path(chosen).resolve(strict=True)
    folders = [ROOT / "build" / name / "lib" for name in ("release", "install", ".")]
    folders += [Path("/usr/local/lib"), *Path("/usr/lib").glob(f"{os.uname().machine}-linux-*")]
    files = (folder / f"libshardkv.so.{PROJECT['version']}" for folder in folders)
    return next((file for file in files if file.exists()), None)


def _library_files() -> dict[str, bytes]:
    library = _find_library()
    if library is None:
        raise CannotBundle("libshardkv was not found; build it, or set SHARDKV_LIBRARY to its absolute path")
    with tempfile.TemporaryDirectory() as work:
        files = {f"{INFO}/licenses/{name}": text for name, text in bundle(library, Path(work)).items()}
        files |= {f"shardkv.libs/{file.name}": file.read_bytes() for file in Path(work).iterdir()}
    return files | {"shardkv/library-path": f"../shardkv.libs/{PREFIX}{LIBRARY}\n".encode()}


def _write(directory: str, files: dict[str, bytes], platform: str) -> str:
    tag = f"py3-none-{platform}"
    if (ROOT / "LICENSE").exists():
        files[f"{INFO}/licenses/LICENSE"] = (ROOT / "LICENSE").read_bytes()
    files[f"{INFO}/METADATA"] = (
        f"Metadata-Version: 2.1\nName: {PROJECT['name']}\nVersion: {PROJECT['version']}\n"
        f"Summary: {PROJECT['description']}\nLicense: {PROJECT['license']['text']}\n"
        f"Requires-Python: {PROJECT['requires-python']}\n"
    ).encode()
    pure = "true" if platform == "any" else "false"
    files[f"{INFO}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: shardkv\nRoot-Is-Purelib: {pure}\nTag: {tag}\n".encode()
    record = ""
    for name, content in sorted(files.items()):
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
        record += f"{name},sha256={digest},{len(content)}\n"
    files[f"{INFO}/RECORD"] = f"{record}{INFO}/RECORD,,\n".encode()
    wheel = Path(directory, f"{STEM}-{tag}.whl")
    with zipfile.ZipFile(wheel, "w") as archive:
        for name in sorted(files, key=lambda name: (name.startswith(INFO), name)):
            entry = zipfile.ZipInfo(name)
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, files[name], zipfile.ZIP_DEFLATED)
    return wheel.name


def build_wheel(
    wheel_directory: str, config_settings: dict[str, str] | None = None, metadata_directory: str | None = None
) -> str:
    mode = (config_settings or {}).get("bundle")
    if mode not in (None, "yes", "no"):
        raise SystemExit(f"invalid setting bundle={mode}: use yes or no")
    sources = [*HERE.glob("shardkv/*.py"), HERE / "shardkv/py.typed"]
    files = {f"shardkv/{file.name}": file.read_bytes() for file in sources}
    try:
        if mode != "no":
            return _write(wheel_directory, files | _library_files(), platform_tag())
    except CannotBundle as error:
        if mode == "yes":
            raise SystemExit(f"cannot bundle libshardkv: {error}") from None
        print(f"warning: this wheel will need an installed libshardkv: {error}", file=sys.stderr)
    return _write(wheel_directory, files, "any")


def build_editable(
    wheel_directory: str, config_settings: dict[str, str] | None = None, metadata_directory: str | None = None
) -> str:
    files = {"shardkv.pth": f"{HERE}\n".encode()}
    if (library := _find_library()) is not None:
        files["shardkv-library-path"] = f"{library}\n".encode()
    return _write(wheel_directory, files, "any")
