"""Tests the Go module against secure nodes. Usage: test_go.py BUILD_DIR [TEST...]"""
import json
import os
import shutil
import subprocess
import sys
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
BUILD = Path(sys.argv[1]).resolve()
sys.path += [str(ROOT / path) for path in ("tests/support/python", "tests/docs")]

import ordered  # noqa: E402
from checks import run_tests  # noqa: E402
from nodes import Nodes, wait_for  # noqa: E402
from pages import blocks  # noqa: E402

# Debian's sources take the place of a module proxy. The versions only need to satisfy every requirement.
DEBIAN_MODULES = {"google.golang.org/grpc": "v1.999.0", "google.golang.org/protobuf": "v1.999.0",
                  "github.com/golang/protobuf": "v1.999.0", "google.golang.org/genproto": "v0.999.0",
                  "golang.org/x/net": "v0.999.0", "golang.org/x/sys": "v0.999.0", "golang.org/x/text": "v0.999.0"}


class Go(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = self.enterContext(Nodes(BUILD))
        self.work = self.cluster.work / "application"
        self.work.mkdir()
        self.environment = self.cluster.environment | {"PATH": f"{BUILD}/bin:{os.environ['PATH']}"}

    def run_program(self, *command: str | Path) -> str:
        result = subprocess.run(command, cwd=self.work, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True,
                                text=True, timeout=800, check=False)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
        return result.stdout

    def start_cluster(self, prefix: str) -> None:
        cluster, certificates = self.cluster, self.cluster.work / "certificates"
        cluster.create(3, "--shards=16")
        for user, permission in (("reader", "read"), ("app", "readwrite")):
            cluster.ctl("role", "add", user)
            cluster.ctl("role", "grant-permission", user, permission, prefix)
            cluster.ctl("user", "add", user, f"--role={user}")
        token = json.loads(cluster.ctl("user", "token", "reader", "--json"))["token"]
        cluster.ctl("cert", "issue", "app", f"--dir={certificates}")
        files = {"ca": certificates / "ca.pem", "cert": certificates / "app.pem", "key": certificates / "app.key"}
        flags = [f"--tls-{name}={path}" for name, path in files.items()]
        wait_for(lambda: cluster.run(*flags, "ls", prefix).returncode == 0, "all groups know the user")
        self.environment |= {f"SHARDKV_TLS_{name.upper()}": str(path) for name, path in files.items()}
        self.environment |= {"SHARDKV_CONTROLLERS": cluster.addresses, "READER_TOKEN": token}

    def run_suite(self, build_flags: list[str], test_flags: list[str], bounds: tuple[str, ...] = ()) -> None:
        self.run_program(ROOT / "client/go/go.sh", "test", "-c", "-vet=off", "-o", "suite", *build_flags, *sorted(HERE.glob("go/*.go")))
        self.run_program("protoc", f"-I{ROOT}/proto", "-oapi.descriptors", "shardkv_api.proto")
        self.start_cluster("go/")
        if bounds:
            ordered.add(self.cluster, "go/")
        for bound in bounds:
            ordered.split(self.cluster, bound)
        print(self.run_program("./suite", "-test.v", "-test.timeout=240s", *test_flags))

    def test_Client(self) -> None:
        self.run_suite([], ["-test.run=^Test[A-Z]"])  # test_Race also runs the cases named Test_Full...

    def test_Ordered(self) -> None:
        self.run_suite([], ["-test.run=^Test[A-Z]"], bounds=("go/TestL", "go/TestT"))

    def test_Race(self) -> None:
        self.run_program(ROOT / "client/go/go.sh", "test", "-vet=off", "-count=1", "-race", "shardkv")
        self.run_suite(["-race"], [])

    def test_Install(self) -> None:
        """Follows the guide with a copy of the module, and with no tool but go."""
        guide = list(blocks((ROOT / "docs/guide/go.md").read_text()))
        install = next(block.text for block in guide if "go mod edit" in block.text)
        at = next(i for i, block in enumerate(guide) if block.text.startswith("// transfer.go"))
        (self.work / "transfer.go").write_text(guide[at].text)
        tools = self.cluster.work / "tools"
        tools.mkdir()
        for tool in ("go", "sh", "cp", "mkdir"):
            (tools / tool).symlink_to(shutil.which(tool))
        self.environment |= {"PATH": str(tools), "SHARDKV_SOURCE": str(ROOT), "GO111MODULE": "on", "GOPROXY": "off", "CGO_ENABLED": "0",
                             "GOPATH": str(self.cluster.work / "gopath"), "GOCACHE": os.environ.get("GOCACHE", f"{ROOT}/build/go/cache")}
        self.run_program("go", "mod", "init", "application")
        self.run_program("sh", "-ec", install.replace("go mod tidy", ""))
        for module, version in DEBIAN_MODULES.items():
            self.run_program("go", "mod", "edit", f"-require={module}@{version}", f"-replace={module}=/usr/share/gocode/src/{module}")
        self.run_program("go", "build", "-buildvcs=false")
        self.start_cluster("account:")
        self.assertEqual(self.run_program("./application"), guide[at + 1].text.partition("\n")[2])


if __name__ == "__main__":
    run_tests(sys.argv[2:])
