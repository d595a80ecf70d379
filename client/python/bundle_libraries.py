"""Copies libshardkv, the libraries that it needs and their licenses for a wheel.

The copies get names of their own. Otherwise they would replace, or be replaced by, the OpenSSL or gRPC of another
package in the same process. Licenses come from Debian's packages.
"""
from __future__ import annotations

import os
import re
import shutil
import subprocess
import sysconfig
from pathlib import Path

LIBRARY = "libshardkv.so.0"
PREFIX = "shardkv-"  # base/rpc/lifetime/grpc_globals.c finds the copies by it
SYSTEM = re.compile(r"(libc|libm|libdl|librt|libpthread|libresolv|libgcc_s|libstdc\+\+)\.so|ld-linux")
STATIC_PACKAGES = {"libnanopb-dev"}


class CannotBundle(Exception):
    pass


def _run(*command: str | Path, check: bool = True) -> str:
    if shutil.which(command[0]) is None:
        raise CannotBundle(f"{command[0]} is not installed")
    return subprocess.run(command, capture_output=True, text=True, check=check, env=os.environ | {"LC_ALL": "C"}).stdout


def platform_tag() -> str:
    """The copies may need this machine's version of glibc (PEP 600)."""
    major, minor = str(os.confstr("CS_GNU_LIBC_VERSION")).split()[1].split(".")[:2]
    return f"manylinux_{major}_{minor}_{sysconfig.get_platform().removeprefix('linux-')}"


def _dependencies(library: Path) -> dict[str, Path]:
    listing = _run("ldd", library)
    if "not found" in listing:
        raise CannotBundle(f"{library} has missing dependencies; run ldd on it")
    found = re.findall(r"^\s*(\S+) => (.+) \(0x", listing, re.MULTILINE)
    return {name: Path(path).resolve() for name, path in found if not SYSTEM.match(name)}


def _packages(files: list[Path]) -> set[str]:
    # dpkg knows a file under either /lib or /usr/lib.
    names = [name for file in files for name in (str(file), str(file).removeprefix("/usr"))]
    found = re.findall(r"^([^:\s]+)\S*: (/.*)", _run("dpkg-query", "--search", *names, check=False), re.MULTILINE)
    owners = {Path(path).resolve(): package for package, path in found}
    for file in files:
        if file not in owners:
            raise CannotBundle(f"the license of {file} is unknown, because it is not from a Debian package")
    return set(owners.values())


def _licenses(packages: set[str]) -> dict[str, bytes]:
    texts = {}
    for package in packages:
        notice = Path("/usr/share/doc", package, "copyright")
        if not notice.exists():
            raise CannotBundle(f"{notice} is missing")
        texts[package] = notice.read_bytes()
        for common in Path("/usr/share/common-licenses").iterdir():
            if re.search(re.escape(bytes(common)) + rb"(?![-\w])", texts[package]):
                texts[common.name] = common.read_bytes()
    return texts


def bundle(library: Path, directory: Path) -> dict[str, bytes]:
    """Puts the copies into `directory`, and returns their license texts by name."""
    dependencies = _dependencies(library)
    licenses = _licenses(_packages(list(dependencies.values())) | STATIC_PACKAGES)
    renames = [word for name in dependencies for word in ("--replace-needed", name, PREFIX + name)]
    for name, source in {LIBRARY: library, **dependencies}.items():
        copy = shutil.copyfile(source, directory / (PREFIX + name))
        if name == LIBRARY:
            _run("strip", "--strip-debug", copy)
        # One kind of change at a time, as older versions of patchelf require.
        for change in (["--set-soname", copy.name], renames, ["--set-rpath", "$ORIGIN"]):
            _run("patchelf", *change, copy)
    return licenses
