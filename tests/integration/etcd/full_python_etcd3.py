"""Runs the suite of python3-etcd3 on etcd and on the gateway, which must pass what etcd passes.

apt downloads the suite into build/. It needs `deploy/install-packages.sh apps`.
"""
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

from debian_source import download_source
from etcd_gateway import ENVIRONMENT, Etcd, gateways

SOURCE = Path(__file__).resolve().parents[3] / "build" / "python-etcd3"
# These stop processes that they find by name, or run etcdctl against its default address.
NOT_RUN = ("serializable", "test_user_pwd_auth")
ADMINISTRATION = ("TestAlarms.", "test_hash", "test_snapshot")
# Some tests would connect to localhost:2379. The suite also predates a check that Hypothesis makes.
CONFTEST = """
import functools, etcd3, hypothesis
etcd3.client = functools.partial(etcd3.client, host="127.0.0.1", port={port})
hypothesis.settings.register_profile("short", max_examples=5, derandomize=True, suppress_health_check=list(hypothesis.HealthCheck))
hypothesis.settings.load_profile("short")
"""


def run_suite(server):
    """Maps each test to its failure, or to None."""
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        shutil.copytree(SOURCE / "tests", work / "tests")
        (work / "conftest.py").write_text(CONFTEST.format(port=server.port))
        subprocess.run([sys.executable, "-m", "pytest", "-q", "--tb=line", "--disable-warnings", "--junitxml=out.xml",
                        "-k", f"not ({' or '.join(NOT_RUN)})"],
                       cwd=work, env={**ENVIRONMENT, "PYTHON_ETCD_HTTP_URL": server.url, "TEST_ETCD_VERSION": "v3.3"},
                       timeout=500, check=False)
        return {f"{case.get('classname')}.{case.get('name')}": next((child.get("message", child.tag) for child in case), None)
                for case in ElementTree.parse(work / "out.xml").iter("testcase")}


class PythonEtcd3(unittest.TestCase):
    maxDiff = None

    def test_the_gateway_passes_what_etcd_passes(self):
        if not SOURCE.exists():
            download_source("python-etcd3", SOURCE, with_patches=False)
        with Etcd() as etcd:
            required = [name for name, failure in run_suite(etcd).items()
                        if failure is None and not any(part in name for part in ADMINISTRATION)]
        self.assertGreater(len(required), 50)
        with gateways() as (_, [gateway]):
            results = run_suite(gateway)
        self.assertEqual({name: results[name] for name in required if results[name] is not None}, {})


if __name__ == "__main__":
    unittest.main()
