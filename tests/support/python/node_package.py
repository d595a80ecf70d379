"""Installs the npm packages of the tests into a build directory.

    node_package.py BUILD_DIR...    install all of them now, and not in the first test that needs them
"""
import fcntl
import hashlib
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SOURCES = ("LICENSE", "proto/shardkv_api.proto", "client/node/.npmrc", "client/node/*.json", "client/node/*.mjs",
           "client/node/*.md", "client/node/src/*.ts")


def copy_sources(destination: Path) -> None:
    for source in sources():
        target = destination / source.relative_to(ROOT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, target)


def sources() -> list[Path]:
    return sorted(path for pattern in SOURCES for path in ROOT.glob(pattern))


def npm(directory: Path, *arguments: str) -> None:
    result = subprocess.run(["npm", *arguments, "--prefer-offline", "--no-audit", "--no-fund", "--no-update-notifier"],
                            cwd=directory, capture_output=True, text=True, timeout=280, check=False)
    assert result.returncode == 0, f"npm {arguments[0]} failed:\n{result.stdout}{result.stderr}"


def install(build: Path) -> Path:
    """Packs the Node.js package and installs the tarball, as docs/guide/node.md describes.

    Returns the node_modules of an application that uses the package. Tests share it until a source changes.
    """
    work = build / "node-package"
    package, application, stamp = work / "client/node", work / "application", work / "digest"
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sources())).hexdigest()
    with work.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != digest:
            shutil.rmtree(work, ignore_errors=True)
            copy_sources(work)
            npm(package, "ci", "--ignore-scripts")
            npm(package, "pack")
            application.mkdir()
            (application / "package.json").write_text('{"name": "application", "private": true}')
            # This pins the versions. npm drops the entries that the application does not need.
            shutil.copy(package / "package-lock.json", application)
            npm(application, "install", "--ignore-scripts", *map(str, package.glob("*.tgz")))
            stamp.write_text(digest)
    return application / "node_modules"


def typescript_compiler(build: Path) -> Path:
    """It exists after install()."""
    return build / "node-package/client/node/node_modules/@typescript/native/bin/tsc"


def install_redis_libraries(build: Path) -> Path:
    """Returns the node_modules of the Redis applications. Tests share it until the lock file changes."""
    apps, work = ROOT / "tests/integration/redis/apps", build / "redis-apps"
    stamp, pinned = work / "installed.json", (apps / "package-lock.json").read_bytes()
    work.mkdir(exist_ok=True)
    with (work / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_bytes() != pinned:
            for name in (".npmrc", "package.json", "package-lock.json"):
                shutil.copy(apps / name, work)
            npm(work, "ci", "--ignore-scripts", "--omit=optional")
            stamp.write_bytes(pinned)
    return work / "node_modules"


if __name__ == "__main__":
    for directory in sys.argv[1:]:
        install(Path(directory).resolve())
        install_redis_libraries(Path(directory).resolve())
