"""Only the harnesses in tests/support know how servers start, and which ports, processes and files a node has.

usage: check_harness.py SOURCE_DIR
"""
import fnmatch
import re
import sys
from dataclasses import dataclass
from pathlib import Path

TESTS = Path(sys.argv[1]) / "tests"
# Packages and containers are tested with the commands and the ports of their manuals.
SKIPPED = ("support/*", "packaging/*", "structure/check_harness.py", "*/node_modules/*")


@dataclass(frozen=True)
class Rule:
    pattern: str
    example: str  # a line that breaks it
    advice: str
    exempt: tuple[str, ...] = ()  # the tests whose subject it is


RULES = (
    Rule(r"""--peers(=| +["'$\d]|["'],)""", 'start("shardkv", "--peers", peers)',
         "start the server with cluster.Cluster, servers.server_command or servers.sh's start_server",
         ("compat/released_*", "integration/access/test_exposure.py", "integration/cluster/listen_test.sh",
          "integration/cluster/names_test.sh", "integration/shardctl/mistakes_test.sh")),
    Rule(r"""shardkv["']?\)?,? +["']?node["']?,? +f?["']?--(data|listen)""", '[f"{bin}/shardkv", "node", f"--data={data}"]',
         "start the node with nodes.Nodes", ("compat/released_*", "integration/access/test_exposure.py",
                                           "integration/settings/test_secrets.py")),
    Rule(r"(?<![\w.])74(0[1-9]|49)\b", 'address = f"{machine.host}:7402"', "take the address or the port from node_layout.py",
         ("integration/nodes/test_faults.py",)),
    Rule(r"/children\b|\bpgrep\b|--ppid\b", 'Path(f"/proc/{pid}/task/{pid}/children")', "ask NodeLayout for the process"),
    Rule(r"""(\bdata\}?/|\bdata / f?"|\.glob\(f?")(replicas|superseded|trash|tls|node\.json|recoveries\.json)\b""",
         'machine.data / "replicas"', "ask NodeLayout for the file", ("compat/released_*",)),
    Rule(r"^def (wait_until|wait_for|eventually)\(", "def wait_until(condition):", "use waiting.py"),
)


def matches(name: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatch.fnmatch(name, pattern) for pattern in patterns)


def main() -> int:
    assert all(re.search(rule.pattern, rule.example) for rule in RULES)
    files = {str(path.relative_to(TESTS)): path for suffix in ("py", "sh") for path in sorted(TESTS.rglob(f"*.{suffix}"))}
    checked = [name for name in files if not matches(name, SKIPPED)]
    failures = [f"tests/{name}:{number}: {rule.advice}: {line.strip()}"
                for name in checked for number, line in enumerate(files[name].read_text().splitlines(), 1)
                for rule in RULES if re.search(rule.pattern, line) and not matches(name, rule.exempt)]
    for failure in failures:
        print("FAIL:", failure)
    print(f"{len(checked)} files checked")
    return 1 if failures or not checked else 0


sys.exit(main())
