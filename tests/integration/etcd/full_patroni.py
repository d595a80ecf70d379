"""Patroni elects a PostgreSQL primary through the gateways' JSON API, keeps it during their faults, and fails over."""
import contextlib
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

from checks import run_tests
from node_keyspace import NodeKeyspace
from nodes import wait_for
from processes import is_alive
from server_process import free_ports

POSTGRES = max((path.parent for path in Path("/usr/lib/postgresql").glob("*/bin/initdb")), default=None)
TTL_S = 24
PATIENCE_S = 180


class Member:
    """Patroni and its PostgreSQL server. With a password, it has no certificate."""

    def __init__(self, store, name, urls, password=None):
        self.name, self.log = name, store.work / f"{name}.log"
        self.home = Path(tempfile.mkdtemp(prefix="shardkv-patroni-"))
        self.port, api_port = free_ports(2)
        database, api = (f"{store.client_host}:{port}" for port in (self.port, api_port))
        tls = {field: shutil.copy(path, self.home) for field, path in zip(("cacert", "cert", "key"), store.client_tls)}
        if password:
            tls = {"cacert": tls["cacert"], "username": store.user, "password": password}
        (self.home / "patroni.yml").write_text(json.dumps({
            "scope": "test", "name": name, "watchdog": {"mode": "off"}, "restapi": {"listen": api, "connect_address": api},
            "etcd3": {"hosts": [url.partition("//")[2] for url in urls], "protocol": urls[0].partition(":")[0], **tls},
            "bootstrap": {"dcs": {"ttl": TTL_S, "loop_wait": 2, "retry_timeout": 10, "postgresql": {"use_pg_rewind": True}},
                          "initdb": ["no-sync"]},
            "postgresql": {
                "listen": database, "connect_address": database, "data_dir": f"{self.home}/data", "bin_dir": str(POSTGRES),
                "pgpass": f"{self.home}/pgpass", "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "authentication": {kind: {"username": kind, "password": store.work.name} for kind in ("superuser", "replication")},
                "pg_hba": ["local all all trust", "host all,replication all 127.0.0.0/8 md5"],
                "parameters": {"unix_socket_directories": str(self.home), "fsync": "off", "shared_buffers": "8MB"}}}))
        self.identity = {}
        if os.geteuid() == 0:  # PostgreSQL refuses to run as root
            account = pwd.getpwnam("nobody")
            self.identity = {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []}
            for path in (self.home, *self.home.iterdir()):
                os.chown(path, account.pw_uid, account.pw_gid)
        self.start()

    def start(self):
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([shutil.which("patroni"), "patroni.yml"], cwd=self.home, stdout=log, stderr=log,
                                            env={"PATH": os.defpath, "HOME": str(self.home)}, **self.identity)

    def crash(self):
        """Patroni gets no chance to release its lease."""
        self.process.kill()
        self.process.wait()
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            pid = abs(int((self.home / "data/postmaster.pid").read_text().split()[0]))  # negative during initdb
            os.kill(pid, signal.SIGQUIT)
            wait_for(lambda: not is_alive(pid), "PostgreSQL exits")

    def close(self):
        self.crash()
        shutil.rmtree(self.home, ignore_errors=True)

    def sql(self, statement):
        """The output, which is empty after an error."""
        assert self.process.poll() is None, f"{self.name} exited with {self.process.returncode}"
        return subprocess.run([POSTGRES / "psql", "-XAt", "-h", self.home, "-p", str(self.port), "-c", statement, "postgres", "superuser"],
                              env={}, capture_output=True, text=True, timeout=PATIENCE_S, check=False).stdout.strip()

    def in_recovery(self):
        return self.sql("select pg_is_in_recovery()")


@unittest.skipUnless(POSTGRES and shutil.which("patroni"), "Patroni or PostgreSQL is missing; run deploy/install-packages.sh patroni")
class Patroni(unittest.TestCase):
    def replicate(self, primary, standby, table):
        self.assertEqual(primary.sql(f"create table {table} as select 1"), "SELECT 1")
        wait_for(lambda: standby.sql(f"table {table}") == "1", f"{standby.name} replicates", seconds=PATIENCE_S)
        self.assertEqual((primary.in_recovery(), standby.in_recovery()), ("f", "t"))

    def test_elects_a_primary_and_fails_over(self):
        with (NodeKeyspace() as store, contextlib.closing(Member(store, "first", store.urls)) as first,
              contextlib.closing(Member(store, "second", store.urls[::-1], store.ctl("user", "token", store.user).strip())) as second):
            wait_for(lambda: {first.in_recovery(), second.in_recovery()} == {"f", "t"}, "a primary and a standby", seconds=PATIENCE_S)
            primary, standby = sorted((first, second), key=Member.in_recovery)
            self.replicate(primary, standby, "elected")

            store.kill_leader()
            for number in range(len(store.urls)):
                store.kill_gateway(number)
            store.migrate()
            time.sleep(TTL_S + 2)  # the lease would expire if the faults had stopped its renewal
            self.replicate(primary, standby, "kept")
            self.assertNotIn("demot", primary.log.read_text().lower())

            primary.crash()
            wait_for(lambda: standby.in_recovery() == "f", "the standby is promoted", seconds=PATIENCE_S)
            self.assertEqual(standby.sql("table kept"), "1")
            primary.start()
            self.replicate(standby, primary, "rejoined")


if __name__ == "__main__":
    run_tests(sys.argv[1:])
