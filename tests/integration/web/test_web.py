#!/usr/bin/env python3
"""The status page over HTTP and in Chromium. If SHARDKV_SCREENSHOTS names a directory, screenshots are saved there.

    test_web.py WEB_HOST [TEST...]
"""
from __future__ import annotations

import base64
import http.client
import json
import math
import os
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SUPPORT = Path(__file__).resolve().parents[2] / "support"
sys.path[:0] = [str(SUPPORT), str(SUPPORT / "python")]

from browser import Browser, find_chromium, page_text  # noqa: E402
from checks import run_tests  # noqa: E402
from cluster import Cluster  # noqa: E402
from ports import free_ports  # noqa: E402

WEB_HOST = sys.argv[1]
DAY_MS = 86_400_000
GIB = 1 << 30
NOW_MS = 1_800_000_000_000
PATHS = ("/", "/app.js", "/style.css", "/report.json")


def example_report(node_count: int = 5, group_count: int = 4) -> dict:
    """A cluster whose last machine is dead."""
    names = [f"10.0.{i // 250}.{i % 250 + 1}:7000" for i in range(node_count)]
    nodes = [{"name": name, "zone": f"zone-{'abc'[i % 3]}", "version": "0.4.0", "fitness": "fit", "cores": 16,
              "memory_bytes": 64 * GIB,
              "disk_free_bytes": (800 - i % 9 * 31) * GIB, "state": "up", "mode": "active", "silent_ms": 200, "replicas": 3,
              "leaders": 1, "bytes": (40 + i % 7) * GIB, "controller": i < 3, "stop_blocker": ""} for i, name in enumerate(names)]
    nodes[-1].update(state="dead", silent_ms=400_000, leaders=0)
    groups = []
    for number in range(group_count + 1):
        hosts = [names[(number + i) % (node_count - 1)] for i in range(3)]
        groups.append({"id": number, "health": "healthy", "shards": 64, "keys": 12_345_678, "bytes": 14 * GIB, "replicas": [
            {"id": i + 1, "address": host.replace(":7000", ":7001"), "node": host, "role": "voter" if i else "leader", "up": True}
            for i, host in enumerate(hosts)]})
    groups[2]["health"] = "degraded"
    groups[2]["replicas"][2]["role"] = "learner"
    groups[2]["replicas"].append({"id": 4, "address": names[-1], "node": names[-1], "role": "voter", "up": False})
    nodes[2]["stop_blocker"] = "group 2 would lose its quorum"
    job = {"id": 8, "group": 2, "kind": "replace", "step": "catch_up", "reason": "node_dead", "reason_text": "its node is dead",
           "from": names[-1], "to": names[0], "paused": False, "progress": 0.62, "started_at_ms": NOW_MS - 95_000,
           "step_at_ms": NOW_MS - 90_000}
    samples = [{"at_ms": NOW_MS - (299 - i) * 2000, "reads_per_s": 82_000 + 9000 * math.sin(i / 17) + i * 7919 % 3000,
                "writes_per_s": 31_000 + 3000 * math.sin(i / 11), "read_p50_ms": 0.4, "read_p99_ms": 1.9 + math.sin(i / 5) / 4,
                "write_p50_ms": None if 100 <= i < 110 else 1.2, "write_p99_ms": None if 100 <= i < 110 else 5 + math.sin(i / 9)}
               for i in range(300)]
    return {"cluster": "prod", "health": "degraded", "reasons": [f"node {names[-1]} is dead"], "notes": [], "settled": False,
            "settings": {"replicas": 3, "repair_after_ms": 300_000, "repair_bytes_per_s": 64 << 20, "paused": False},
            "nodes": nodes, "groups": groups, "jobs": [job], "history": [{**job, "id": 7, "group": 3, "step": "done"}],
            "migrations": [{"id": 3, "shard": 17, "from": 1, "to": 4, "reason": "balance", "paused": True, "progress": 0.29}],
            "samples": samples}


def troubled_report() -> dict:
    """Adds a full disk, failing operations, an expiring certificate and failing backups."""
    report = example_report()
    for node in report["nodes"][:4]:
        node.update(fitness="fit", problems=[], vitals={
            "cpu_percent": 37, "memory_used_bytes": 51 * GIB, "memory_stall_percent": 0, "sync_ms": 1.25, "clock_offset_ms": -3,
            "certificate_expires_at_ms": NOW_MS + 80 * DAY_MS})
    report["nodes"][1]["fitness"] = "recovering"
    report["nodes"][3].update(fitness="unfit", disk_free_bytes=1 << 20, problems=[{"signal": "disk_space", "text": "it is full"}])
    report["nodes"][4].update(fitness="unfit", vitals=None, problems=[{"signal": "unreachable", "text": "it is off"}])
    report["history"][0].update(step="canceled", cancel_text="its target became unfit")
    for i, sample in enumerate(report["samples"]):
        sample["failed_per_s"] = 9000 if i > 250 else 0
    return {**report, "at_ms": NOW_MS, "tolerates_node_loss": False,
            "hot_shards": [{"shard": 211, "group": 1, "operations_per_s": 45_000, "share": 0.4}],
            "ranges": {"paused": False, "split_bytes": 64 << 20, "split_operations_per_s": 250,
                       "prefixes": [{"prefix": "log/", "ranges": 1200, "bytes": 5 << 30, "operations_per_s": 8000}],
                       "busiest": [{"shard": 300, "prefix": "log/", "group": 1, "bytes": 1 << 20, "operations_per_s": 7000,
                                    "hot": True, "write_order": "ascending"}],
                       "jobs": [{"config": 9, "kind": "split", "from": 299, "to": 300, "group": 1, "reason_text": "the range was hot"}]},
            "certificates": {"ca_expires_at_ms": NOW_MS + 3000 * DAY_MS, "rotation": "reissue",
                             "issued": [{"user": "shop", "expires_at_ms": NOW_MS + 3 * DAY_MS}]},
            "backups": {"destination": "s3://backups/prod", "every_ms": DAY_MS, "retention_ms": 7 * DAY_MS, "node": "10.0.0.1:7000",
                        "last_backup_at_ms": NOW_MS - DAY_MS, "restorable_at_ms": NOW_MS - 600_000, "verified_at_ms": 0,
                        "error": "access denied"}}


class HostTest(unittest.TestCase):
    def setUp(self) -> None:
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="shardkv-web-")))
        self.port, self.metrics_port = free_ports(2)
        self.publish(example_report())

    def publish(self, report: object) -> None:
        (self.dir / "next.json").write_text(json.dumps(report))
        (self.dir / "next.json").replace(self.dir / "report.json")

    def issue(self, name: str, *extensions: str, ca: str | None = "ca") -> None:
        """Creates NAME.pem and NAME.key. Without `ca`, it creates a CA."""
        signer = ["-CA", f"{ca}.pem", "-CAkey", f"{ca}.key", "-addext", "basicConstraints=CA:FALSE"] if ca else []
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
                        "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.pem", *signer,
                        *(word for extension in extensions for word in ("-addext", extension))],
                       cwd=self.dir, check=True, capture_output=True)

    def start(self, tls: bool = False) -> None:
        self.tls, self.url = tls, f"{'https' if tls else 'http'}://127.0.0.1:{self.port}/"
        if tls and not (self.dir / "ca.pem").exists():
            self.issue("ca", ca=None)
            self.issue("server", "subjectAltName=IP:127.0.0.1")
        files = [self.dir / name for name in ("ca.pem", "server.pem", "server.key") if tls]
        self.host = subprocess.Popen([WEB_HOST, self.dir, f"127.0.0.1:{self.port}", f"127.0.0.1:{self.metrics_port}", *files],
                                     stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.addCleanup(self.stop)
        self.assertEqual(self.host.stdout.readline(), "ready\n")

    def stop(self) -> None:
        if self.host.returncode is None:
            try:
                self.host.communicate(timeout=30)
            finally:
                self.host.kill()
            self.assertEqual(self.host.returncode, 0)

    def command(self, line: str) -> str:
        print(line, file=self.host.stdin, flush=True)
        answer = self.host.stdout.readline()
        self.assertTrue(answer, f"web_host exited after '{line}'")
        return answer.strip()

    def enable_authorization(self) -> str:
        """Returns the token of the administrator `root`."""
        token = self.command("admin root")
        self.command("enable")
        self.command("confirm")
        return token

    def connect(self, certificate: str | None = None, port: int | None = None) -> http.client.HTTPConnection:
        if self.tls:
            context = ssl.create_default_context(cafile=self.dir / "ca.pem")
            if certificate:
                context.load_cert_chain(self.dir / f"{certificate}.pem", self.dir / f"{certificate}.key")
            connection = http.client.HTTPSConnection("127.0.0.1", port or self.port, timeout=30, context=context)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", port or self.port, timeout=30)
        self.addCleanup(connection.close)
        return connection

    def request(self, path: str = "/report.json", method: str = "GET", certificate: str | None = None,
                connection: http.client.HTTPConnection | None = None, **headers: str) -> http.client.HTTPResponse:
        used = connection or self.connect(certificate)
        used.request(method, path, headers=headers)
        response = used.getresponse()
        response.body = response.read()
        if not connection:
            used.close()
        return response


class Http(HostTest):
    def setUp(self) -> None:
        super().setUp()
        self.start()

    def test_every_response_has_the_security_headers(self) -> None:
        for path, method, status in [*((path, "GET", 200) for path in PATHS), ("/", "HEAD", 200), ("/missing", "GET", 404),
                                     ("/", "POST", 405), ("/report.json", "DELETE", 405)]:
            response = self.request(path, method)
            self.assertEqual(response.status, status, (method, path))
            self.assertIn("default-src 'none'", response.headers["Content-Security-Policy"])
            self.assertEqual(response.headers["X-Content-Type-Options"], "nosniff")
            self.assertEqual(response.headers["Cache-Control"], "no-store")
        self.assertEqual(json.loads(self.request().body), example_report())

    def test_foreign_host_names_are_refused(self) -> None:
        for host in ("localhost", "LOCALHOST:9", "127.0.0.1:9", "[::1]:9"):
            self.assertEqual(self.request(Host=host).status, 200, host)
        for host in ("site.example", "localhost.example:80", "127.0.0.1.example"):
            self.assertEqual(self.request(Host=host).status, 403, host)

    def test_viewers_share_one_report(self) -> None:
        self.command("slow")
        with ThreadPoolExecutor(20) as pool:
            responses = [pool.submit(self.request) for _ in range(20)]
            self.assertEqual(self.request("/").status, 200)
            self.assertFalse(any(response.done() for response in responses), "a static file waited for the report")
            self.assertEqual({response.result().status for response in responses}, {200})
        self.request()
        self.assertEqual(self.command("calls"), "1")

    def test_stalled_clients_delay_neither_others_nor_shutdown(self) -> None:
        self.publish({"health": "healthy", "notes": ["x" * (16 << 20)]})
        for sent in (b"", b"GET / HT") * 15 + (b"GET /report.json HTTP/1.0\r\n\r\n",):
            self.enterContext(socket.create_connection(("127.0.0.1", self.port))).sendall(sent)
        started = time.monotonic()
        self.assertEqual(self.request().status, 200)
        self.stop()
        self.assertLess(time.monotonic() - started, 8)

    def test_occupied_address_is_reported(self) -> None:
        result = subprocess.run([WEB_HOST, self.dir, f"127.0.0.1:{self.port}", "127.0.0.1:0"], input="", capture_output=True,
                                text=True, timeout=30, check=False)
        self.assertRegex(result.stderr, "(?i)web_open: .*exists")

    def test_promtool_accepts_the_merged_metrics_of_real_servers(self) -> None:
        if not shutil.which("promtool"):
            self.skipTest("promtool is not installed")
        cluster = Cluster(groups=[1], name="test", flags=["--cpu-priority=0"])
        self.addCleanup(cluster.close)
        for server, port in zip(cluster.servers(), free_ports(2), strict=True):
            server.start(f"--metrics=127.0.0.1:{port}")
            self.command(f"source {port}")
        wanted = ['shardkv_raft_is_leader{server="c1",group="0"} 1', 'shardkv_raft_is_leader{server="g1-1",group="1"} 1',
                  'shardkv_replica_up{group="1",server="g1-1"} 1']
        connection, deadline, text = self.connect(port=self.metrics_port), time.monotonic() + 60, ""
        while not all(line in text for line in wanted):
            self.assertLess(time.monotonic(), deadline, text[-2000:])
            time.sleep(0.1)
            text = self.request("/metrics", connection=connection).body.decode()
        subprocess.run(["promtool", "check", "metrics"], input=text, text=True, check=True, timeout=60)


class Access(HostTest):
    def setUp(self) -> None:
        super().setUp()
        self.start(tls=True)
        self.issue("root")

    def test_unconfirmed_rules_admit_no_caller(self) -> None:
        self.assertEqual(self.request(certificate="root").status, 503)
        self.assertEqual(self.request().status, 503)

    def test_without_authorization_a_certificate_is_required(self) -> None:
        token = self.command("admin root")
        self.command("confirm")
        self.assertEqual(self.request(certificate="root").status, 200)
        self.assertEqual(self.request().status, 401)
        for offered in ("made-up", token):
            self.assertEqual(self.request(Authorization=f"Bearer {offered}").status, 401)

    def test_tokens(self) -> None:
        token = self.enable_authorization()
        for path in PATHS:
            response = self.request(path)
            self.assertEqual(response.status, 401)
            self.assertIn("Basic", response.headers["WWW-Authenticate"])
        self.assertEqual(self.command("calls"), "0")
        for header, status in ((f"Bearer {token}", 200), ("Basic " + base64.b64encode(f"any:{token}".encode()).decode(), 200),
                               (f"Bearer root.{'0' * 64}", 401), ("Bearer ", 401), ("Basic !", 401), (f"Digest {token}", 401),
                               (f"Bearer {self.command('user guest')}", 403)):
            self.assertEqual(self.request(Authorization=header).status, status, header)

    def test_certificates(self) -> None:
        self.enable_authorization()
        self.issue("stranger")
        self.issue("alias", "subjectAltName=DNS:other,DNS:root")
        self.issue("servers-only", "subjectAltName=DNS:root", "extendedKeyUsage=serverAuth")
        self.issue("other-ca", ca=None)
        self.issue("foreign", "subjectAltName=DNS:root", ca="other-ca")
        for name, status in (("root", 200), ("alias", 200), ("stranger", 401), ("servers-only", 401), ("foreign", 401)):
            self.assertEqual(self.request(certificate=name).status, status, name)
        self.assertEqual(self.request(certificate="root", Authorization="Bearer made-up").status, 401)

    def test_revocation_applies_to_open_connections(self) -> None:
        self.enable_authorization()
        self.issue("alice")
        bearer = f"Bearer {self.command('admin alice')}"
        certified, anonymous = self.connect("alice"), self.connect()
        self.assertEqual(self.request(connection=certified).status, 200)
        self.assertEqual(self.request(connection=anonymous, Authorization=bearer).status, 200)
        self.command(f"revoke {self.dir / 'alice.pem'}")
        self.assertEqual(self.request(connection=certified).status, 401)
        self.command("delete alice")
        self.assertEqual(self.request(connection=anonymous, Authorization=bearer).status, 401)
        self.command("disable")
        self.assertEqual(self.request(connection=certified).status, 401)

    def test_renewed_files_apply_to_the_page_and_the_exporter(self) -> None:
        self.command("confirm")
        self.assertEqual(self.request(certificate="root").status, 200)
        self.issue("ca", ca=None)
        self.issue("server", "subjectAltName=IP:127.0.0.1")
        self.issue("renewed")
        self.assertEqual(self.request(certificate="root").status, 401)
        self.assertEqual(self.request(certificate="renewed").status, 200)
        self.assertEqual(self.request("/metrics", connection=self.connect(port=self.metrics_port)).status, 200)


@unittest.skipUnless(find_chromium(), "chromium is not installed")
class Page(HostTest):
    @classmethod
    def setUpClass(cls) -> None:
        cls.browser = cls.enterClassContext(Browser())

    def open(self, **options: object) -> None:
        self.browser.call("Page.navigate", url="about:blank")
        self.browser.wait_for("location.href === 'about:blank'")
        self.browser.requests.clear()
        self.browser.errors.clear()
        self.browser.open(self.url, **options)

    def check_page(self, name: str) -> None:
        if directory := os.environ.get("SHARDKV_SCREENSHOTS"):
            self.browser.screenshot(Path(directory, f"{name}.png"))
        self.assertEqual(self.browser.errors, [])
        self.assertEqual(set(self.browser.requests), {self.url + path[1:] for path in PATHS})
        self.assertNotRegex(self.browser.evaluate("document.body.outerHTML"), "undefined|NaN|null|Infinity")
        self.assertTrue(self.browser.evaluate("document.documentElement.scrollWidth <= innerWidth"), "the page is too wide")

    def test_content_and_charts(self) -> None:
        self.start()
        self.open()
        self.check_page("desktop")
        for selector, texts in {"#status": ["Degraded", "node 10.0.0.5:7000 is dead"], "#totals": ["4 of 5", "3 of 4", "256"],
                                "#nodes": ["dead for 7 min", "zone-b", "group 2 would lose its quorum"],
                                "#groups": ["controllers", "10.0.0.5:7000 (down)", "(learner)", "12,345,678"],
                                "#jobs": ["catch up", "62%"], "#migrations": ["from 1 to 4", "29%", "paused"],
                                "#history": ["done"], "#throughput": ["100K/s"], "#latency": ["6 ms"]}.items():
            for text in texts:
                self.assertIn(text, self.browser.text(selector))
        self.assertEqual(self.browser.text("#groups td:nth-child(3)"), "10.0.0.3:7000")
        segments = self.browser.evaluate("[...document.querySelectorAll('path')].map(p => p.getAttribute('d').split('M').length - 1)")
        self.assertEqual(segments, [1, 1, 0, 1, 1, 2, 2], "null samples interrupt the lines of write latency")
        self.open(width=375, dark=True)
        self.check_page("phone-dark")

    def test_faults_certificates_and_backups(self) -> None:
        self.publish(troubled_report())
        self.start()
        self.open()
        self.check_page("troubled")
        for selector, texts in {"#warnings": ["9K operations per second are failing", "expires in 3 days: user shop", "access denied"],
                                "#nodes": ["unfit: disk space", "recovering", "37%", "51.0 GiB used", "1.25 ms"],
                                "#nodes strong": ["1.0 MiB"], "#totals": ["2 of 5", "9K/s"], "#groups": ["10.0.0.4:7000 (unfit)"],
                                "#hot-shards": ["211", "10.0.0.2:7000", "45K/s", "40%"], "#history": ["its target became unfit"],
                                "#prefixes": ["64.0 MiB", "log/", "1,200"], "#ranges": ["hot", "ascending writes", "7K/s"],
                                "#range-jobs": ["from 299 to 300", "the range was hot"],
                                "#certificates": ["rotation: reissue", "3,000 days", "80 days"],
                                "#backups": ["10 min ago", "24 h ago", "none yet", "kept for 7 days"]}.items():
            for text in texts:
                self.assertIn(text, self.browser.text(selector))
        self.assertEqual(self.browser.count("#nodes .good"), 2)
        self.assertIn("2 of 5 machines are unfit: disk space, unreachable", self.browser.text("#status"))
        self.publish({**troubled_report(), "notes": ["a new controller leader"], "samples": []})
        self.browser.wait_for_text("a new controller leader")
        self.assertIn("100K/s", self.browser.text("#throughput"))

    def test_markup_stays_text(self) -> None:
        markup = "<script>window.ran=1</script><img src=/image onerror='window.ran=1'>"

        def replace(value: object) -> object:
            if isinstance(value, dict):
                return {key: replace(item) for key, item in value.items()}
            return list(map(replace, value)) if isinstance(value, list) else markup if isinstance(value, str) else value

        self.publish(replace({**troubled_report(), "notes": ["note"]}))
        self.start()
        self.open(width=375)
        self.check_page("markup")
        for section in ("cluster", "health", "reasons", "notes", "nodes", "groups", "jobs", "migrations", "history",
                        "warnings", "certificates", "backups"):
            self.assertIn(markup, self.browser.text(f"#{section}"))
        self.assertEqual(self.browser.count("body script, img"), 0)
        self.assertIsNone(self.browser.evaluate("window.ran"))

    def test_sparse_reports(self) -> None:
        self.publish({"health": "healthy", **{key: [] for key in ("reasons", "nodes", "groups", "jobs", "migrations", "samples")}})
        self.start()
        self.open()
        self.assertIn("No samples yet", self.browser.text())
        self.check_page("empty")
        self.publish({**example_report(), "samples": [None, {"at_ms": NOW_MS, "reads_per_s": 0, "read_p50_ms": None}]})
        self.browser.wait_for_text("No operations in this period")
        self.check_page("idle")
        self.publish({"health": "unavailable", "reasons": ["the controllers have no leader"]})
        self.browser.wait_for_text("No details are available")
        self.assertEqual(self.browser.text("#health"), "Unavailable")
        self.assertNotIn("Machines", self.browser.text())
        self.check_page("reduced")

    def test_thousand_nodes(self) -> None:
        self.publish(example_report(1000, 1000))
        self.start()
        self.open()
        self.check_page("large")
        self.assertIn("dead", self.browser.text("#nodes tbody tr"))
        self.assertEqual(self.browser.count("#nodes tbody tr"), 25)
        self.browser.evaluate("document.querySelector('#nodes button').click()")
        self.assertEqual(self.browser.count("#nodes tbody tr"), 1000)
        self.browser.evaluate("document.querySelector('#nodes input').focus()")
        self.browser.call("Input.insertText", text="10.0.2.77:")
        self.assertEqual(self.browser.count("#nodes tbody tr"), 1)

    def test_stale_data_is_marked_until_the_node_returns(self) -> None:
        self.start()
        self.open()
        self.stop()
        self.browser.wait_for_text("This node is unreachable. The data below is stale")
        self.assertIn("10.0.0.1:7000", self.browser.text())
        self.browser.errors.clear()
        self.check_page("stale")
        self.publish({})
        self.start()
        self.browser.wait_for_text("invalid report")
        self.publish({**example_report(), "health": "healthy"})
        self.browser.wait_for("document.title.startsWith('Healthy')")
        self.assertNotIn("stale", self.browser.text())

    def test_token_answers_the_password_prompt(self) -> None:
        self.start(tls=True)
        token = self.enable_authorization()
        self.open()
        self.assertIn("Present a valid client certificate", self.browser.text())
        self.assertIn("Degraded", page_text(self.url, token))


if __name__ == "__main__":
    run_tests(sys.argv[2:], verbosity=2)
