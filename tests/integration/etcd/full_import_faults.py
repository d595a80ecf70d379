"""`shardkv-etcd import` with TLS, large data, a busy source and outages."""
import itertools
import signal
import subprocess
import threading
import unittest

import etcd_gateway
from etcd_client import Etcd, prefix
from etcd_keyspaces import contents
from nodes import wait_for
from test_import import Import, ImportCase, put_many, repeating


class ImportFaultsTest(ImportCase):
    def start_tls_source(self, requires_certificate):
        self.server = server = etcd_gateway.Etcd()
        certificate, key = f"{server.work}/cert", f"{server.work}/key"
        subprocess.run(["openssl", "req", "-x509", "-newkey=ec", "-pkeyopt=ec_paramgen_curve:P-256", "-nodes", "-subj=/CN=etcd",
                        "-addext=subjectAltName=IP:127.0.0.1", f"-out={certificate}", f"-keyout={key}"], check=True, capture_output=True)
        url = f"https://{server.address}"
        server.command = [*(word.replace(server.url, url) for word in server.command), f"--cert-file={certificate}", f"--key-file={key}"]
        server.url = url
        if requires_certificate:
            server.command += ["--client-cert-auth", f"--trusted-ca-file={certificate}"]
        self.enterContext(server)
        self.source = self.enterContext(Etcd(server.address, certificate, certificate, key))
        self.source.Put(key=b"a")
        return [f"--from-tls-ca={certificate}", f"--from-tls-cert={certificate}", f"--from-tls-key={key}"]

    def test_tls_verifies_the_source(self):
        other = self.start_tls_source(False)
        flags = self.start_tls_source(False)
        self.start_import(other[0]).finish(1, "source")
        self.start_import(flags[0]).finish(0, "imported 1 keys")

    def test_tls_presents_a_certificate(self):
        flags = self.start_tls_source(True)
        self.start_import(flags[0]).finish(1, "source")
        self.start_import(*flags).finish(0, "imported 1 keys")

    def test_a_large_copy_resumes(self):
        self.start_source("--max-txn-ops=1000")
        put_many(self.source, [b"%d" % i for i in range(20000)], step=1000)
        put_many(self.source, [b"large%d" % i for i in range(24)], b"x" * 1000000, step=1)
        run = self.start_import("--follow")
        wait_for(lambda: self.cluster.ctl("ls", f"etcd:{{{self.name}}}r", "--limit=1").stdout, "the copy has begun")
        run.kill()
        self.source.Compact(revision=self.source.DeleteRange(**prefix(b"2")).header.revision)
        run.start()
        run.wait_for_line("verified")
        put_many(self.source, [b"long%d" % i + b"." * 4000 for i in range(600)])
        self.source.DeleteRange(**prefix(b"long"))  # arrives in fragments
        run.cut_over()
        self.assertNotIn("interrupted", run.log())
        self.assert_copied()

    def test_a_busy_source_and_an_outage(self):
        self.start_source()
        stop = threading.Event()
        self.addCleanup(stop.set)
        self.source.Put(key=b"leased", lease=self.source.LeaseGrant(ID=5, TTL=5).ID)

        def write():
            with self.source.LeaseKeepAlive() as renewals:
                for i in itertools.takewhile(lambda _: not stop.wait(0.01), range(100000)):
                    self.source.Put(key=b"%d" % (i % 50), value=b"%d" % i)
                    revision = self.source.DeleteRange(key=b"%d" % (i * 7 % 50)).header.revision
                    renewals.send(ID=5)
                    renewals.receive()
                    if i % 40 == 39:
                        self.source.Compact(revision=revision)

        writer = threading.Thread(target=write)
        writer.start()
        run = self.start_import("--follow", "--timeout=3s")
        run.wait_for_line("verified")
        with self.cluster.stopped_group():
            run.wait_for_line("retrying")
        run.cut_over(1, "still write")
        self.assert_closed()
        stop.set()
        writer.join()
        self.start_import().finish(0, "and 1 leases")
        self.assertEqual(self.target.Range(key=b"leased").count, 1)
        wait_for(lambda: not any(etcd.Range(key=b"leased").count for etcd in (self.source, self.target)), "the lease has expired")
        self.assert_copied()

    def test_a_client_that_only_renews_its_lease_is_noticed(self):
        self.start_source()
        self.source.Put(key=b"leader", lease=self.source.LeaseGrant(ID=0xabc, TTL=24).ID)
        with self.source.LeaseKeepAlive() as renewals, repeating(lambda _: renewals.send(ID=0xabc), 8):
            self.start_import(quiet=None).finish(1, "leases on the source, most recently abc")
        self.start_import(quiet=None).finish(0, "is open")

    def test_a_client_that_deletes_leased_keys_is_noticed(self):
        self.start_source()
        lease = self.source.LeaseGrant(TTL=600).ID
        self.source.Txn(success=[{"request_put": {"key": b"job/%d" % i, "lease": lease}} for i in range(100)])
        with repeating(lambda count: self.source.DeleteRange(key=b"job/%d" % count), 2):
            self.start_import(quiet=None).finish(1, "most recently to 'job/")

    def test_a_slow_writer_is_noticed_after_the_busy_ones_have_stopped(self):
        self.start_source()
        run = self.start_import("--follow", quiet=None)
        run.wait_for_line("following")
        with repeating(lambda count: self.source.Put(key=b"report", value=b"%d" % count), 10):
            with repeating(lambda count: self.source.Put(key=b"busy/%d" % count), 0.1):
                wait_for(lambda: [kv for kv in self.source.Range(key=b"report").kvs if kv.version >= 3], "three reports")
            run.cut_over(1, "most recently to 'report'")

    def test_a_large_range_deletion_is_followed(self):
        self.start_source("--max-txn-ops=5000")
        run = self.start_import("--follow")
        run.wait_for_line("following")
        put_many(self.source, [b"kept", *(b"many/%d" % i for i in range(60000))], step=5000)
        run.reach(self.source.DeleteRange(**prefix(b"many/")))
        run.cut_over(text="imported 1 keys")
        self.assert_copied()

    def test_a_terminated_import_explains_the_closed_keyspace(self):
        self.start_source()
        run = self.start_import("--follow")
        run.wait_for_line("following")
        run.process.terminate()
        run.finish(-signal.SIGTERM, f"shardctl etcd delete {self.name}")

    def test_a_rehearsal_and_a_move_from_a_keyspace_to_secure_nodes(self):
        source = self.target
        for grant in [source.LeaseGrant.future(ID=lease, TTL=600) for lease in range(1, 701)]:  # a large transaction
            grant.result()
        source.Put(key=b"a", value=b"v", lease=700)
        nodes = self.enterContext(etcd_gateway.EtcdNodes())
        nodes.create()
        for is_rehearsal in True, False:
            files = nodes.work / f"certificates-{is_rehearsal}"
            nodes.ctl("etcd", "create", "kube", f"--dir={files}")
            with Import(nodes, f"--from={self.gateway.url}", "--keyspace=kube") as run:
                run.finish(0, "and 700 leases")
            with Etcd(nodes.url(2).removeprefix("https://"), files / "ca.pem", files / "etcd-kube.pem", files / "etcd-kube.key") as copy:
                self.assertEqual(contents(copy), contents(source))
                self.assertEqual(len(copy.LeaseLeases().leases), 700)
            nodes.ctl("etcd", "delete", "kube", "--yes")
            source.Put(key=b"b")


if __name__ == "__main__":
    unittest.main()
