"""A Kubernetes API server during the routine events of a year, on secure nodes with 2 GiB each.

SHARDKV_KUBERNETES names the directory of its programs. SHARDKV_KUBERNETES_SECRETS is the number of Secrets of 500 kB (2000).
"""
import base64
import contextlib
import json
import os
import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from checks import run_tests
from control_plane import PATIENCE_S, PROGRAMS, ApiServer, Informer
from node_keyspace import NAME, NodeKeyspace
from nodes import wait_for

SECRET_COUNT = int(os.environ.get("SHARDKV_KUBERNETES_SECRETS", "2000"))
MAPS, SECRETS = (f"/api/v1/namespaces/default/{kind}" for kind in ("configmaps", "secrets"))
TTL_S = 45


@unittest.skipUnless(PROGRAMS, "SHARDKV_KUBERNETES is not set; tests/run.sh --full installs Kubernetes with micromamba")
class Routine(unittest.TestCase):
    def setUp(self):
        self.store = self.enterContext(NodeKeyspace("--memory=2GiB"))

    def start_server(self):
        store = self.store
        self.server = self.enterContext(contextlib.closing(ApiServer(
            store.work / "api", store.client_host, f"--etcd-servers={','.join(store.urls)}",
            *(f"--etcd-{kind}file={path}" for kind, path in zip(("ca", "cert", "key"), store.client_tls, strict=True)))))
        self.server.until_done("GET", "/readyz")

    def restart_server(self):
        self.server.close()
        self.server.start()
        self.server.until_done("GET", "/readyz")

    def issue(self, *flags):
        self.store.ctl("etcd", "create", NAME, f"--dir={self.store.work}/client", *flags)

    def check_watch(self, name):
        """The event reaches the informer through the API server's own watch of the store."""
        self.server.until_done("POST", MAPS, {"metadata": {"name": name}}, also=[404, 409])
        wait_for(lambda: name in self.informer.objects, f"the informer sees '{name}'", PATIENCE_S)

    def test_a_renewal_and_a_ca_rotation(self):
        self.issue(f"--ttl={TTL_S}s")
        expiry = time.monotonic() + TTL_S
        self.start_server()
        self.issue()
        self.assertLess(time.monotonic(), expiry, "the API server started too late to use the first certificate")
        wait_for(lambda: self.server.call("GET", "/api/v1/namespaces/default")[0] == 200, "the namespace exists", PATIENCE_S)
        self.informer = Informer(self.server, MAPS)
        with ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
            stack.callback(self.informer.stopped.set)
            task = pool.submit(self.informer.run)
            self.check_watch("first")
            time.sleep(max(0.0, expiry + 3 - time.monotonic()))
            self.check_watch("renewed")
            self.assertEqual(self.informer.relists, 0)
        task.result()

        self.store.ctl("cert", "rotate", "begin")
        self.issue()
        self.restart_server()  # it reads the CAs only when it starts
        self.informer = Informer(self.server, MAPS)
        with ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
            stack.callback(self.informer.stopped.set)
            task = pool.submit(self.informer.run)
            self.check_watch("reissued")
            self.store.ctl("cert", "rotate", "finish", "--force")
            self.store.settle(3)
            self.check_watch("rotated")
        task.result()

    def test_a_restart_with_many_secrets(self):
        self.start_server()
        wait_for(lambda: self.server.call("GET", "/api/v1/namespaces/default")[0] == 200, "the namespace exists", PATIENCE_S)
        data = {"release": base64.b64encode(os.urandom(500_000)).decode()}
        names = [f"release-{number}" for number in range(SECRET_COUNT)]
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda name: bool(self.server.until_done("POST", SECRETS, {"metadata": {"name": name}, "data": data}, also=[409])),
                          names))
        self.restart_server()
        with self.server.open("GET", f"{SECRETS}?resourceVersion=0&fieldSelector=metadata.name={names[-1]}") as response:
            self.assertEqual([item["data"] for item in json.load(response)["items"]], [data])
        page = self.server.until_done("GET", f"{SECRETS}?limit=1")
        self.assertEqual(page["metadata"]["remainingItemCount"], SECRET_COUNT - 1)


if __name__ == "__main__":
    run_tests(sys.argv[1:])
