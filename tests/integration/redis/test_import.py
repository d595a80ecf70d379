"""`shardkv-redis import`, from a real Redis that is small enough for a scan. migration/ has the tests of replication."""
import contextlib
import os
import select
import socket
import socketserver
import subprocess
import tempfile
import threading
import unittest
from pathlib import Path

from cluster import Cluster, wait_until
from dataset import BINARY, EXPIRY_MS, differing_keys, dump, run_all, write_all_types
from redis_gateway import BIN_DIR, Gateway, Redis, encode, free_ports

CERTS = Path(__file__).resolve().parents[3] / "deploy/certs.sh"
SECRET = "hunter2"
MAX_ID = 2**64 - 1


def setUpModule():
    global cluster, gateway, redis
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))
    gateway = unittest.enterModuleContext(Gateway(cluster))
    redis = unittest.enterModuleContext(Redis("--databases", "20"))


def address(server):
    return f"127.0.0.1:{server.port}"


@contextlib.contextmanager
def proxy(server, on_request=bytes, on_reply=bytes):
    """Yields the address of a proxy that passes all data through the hooks. It disconnects if one returns nothing."""
    def relay(client, *_):
        with socket.create_connection(("127.0.0.1", server.port)) as upstream, contextlib.suppress(ConnectionError):
            routes = {client: (on_request, upstream), upstream: (on_reply, client)}
            while ready := select.select(list(routes), [], [], 120)[0]:
                hook, receiver = routes[ready[0]]
                if not (data := hook(ready[0].recv(1 << 20))):
                    return
                receiver.sendall(data)

    with socketserver.TCPServer(("127.0.0.1", 0), relay) as listener:
        listener.timeout = 120
        thread = threading.Thread(target=listener.handle_request, daemon=True)
        thread.start()
        yield f"127.0.0.1:{listener.server_address[1]}"
        thread.join()


class ImportTest(unittest.TestCase):
    def setUp(self):
        self.source, self.target = self.enterContext(redis.client()), self.enterContext(gateway.client())
        self.assertEqual([self.source("FUNCTION", "FLUSH"), self.source("FLUSHALL"), self.target("FLUSHALL")], ["OK"] * 3)

    def run_import(self, code, *flags, source=None, target=None, **variables):
        done = subprocess.run([gateway.command[0], "import", "--from", source or address(redis), "--to", target or address(gateway), *flags],
                              env=os.environ | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300, check=False)
        self.assertEqual(done.returncode, code, done.stdout)
        self.assertNotIn(SECRET, done.stdout)
        return done.stdout

    def assert_copied(self):
        self.assertEqual(differing_keys(dump(redis), dump(gateway)), [])


class Copying(ImportTest):
    def test_all_types_sizes_and_databases(self):
        for db, length, expiry_ms in ((0, 1, None), (0, 3, EXPIRY_MS), (1, 32, None), (1, 33, None), (15, 5000, EXPIRY_MS)):
            self.source("SELECT", db)
            write_all_types(self.source, BINARY + b"%d" % length, length, expiry_ms)
        run_all(self.source, [
            ("SET", "", ""), ("HSET", "empty", "", ""), ("RPUSH", "wide", *[b"x" * 50_000] * 40),
            ("ZADD", "scores", "inf", "a", "-inf", "b", 0.1 + 0.2, "c", 1.7976931348623157e308, "d", 2**53 + 2, "e", "-0", "f", 5e-324, "g"),
            ("XADD", "first", "0-1", "a", 1, "a", 2), ("XADD", "last", f"{MAX_ID}-{MAX_ID}", "a", 1),
            ("XADD", "drained", "MAXLEN", 0, "7-7", "a", 1),
            ("XADD", "cut", "1-1", "a", 1), ("XADD", "cut", "2-2", "a", 1), ("XDEL", "cut", "2-2"),
            ("XGROUP", "CREATE", "unused", "g", "$", "MKSTREAM"), ("XGROUP", "DESTROY", "unused", "g"),
            *(("XADD", "carry", f"{ms}-{MAX_ID}", "a", 1) for ms in range(40)),
        ])
        self.assertIn("keys verified: 40\n", self.run_import(0, "--passes=1"))
        self.assert_copied()
        self.assertEqual(self.run_import(0), "keys verified: 40\n")

    def test_many_keys_while_others_expire(self):
        keys = [f"key:{number}".encode() for number in range(3000)]
        run_all(self.source, [("SET", key, key) for key in keys] + [("SET", ms, "brief", "PX", ms) for ms in range(1, 2000, 2)])
        self.run_import(0)
        self.assertEqual(self.target("MGET", *keys), keys)

    def test_source_without_pexpiretime_and_with_one_database(self):
        with Redis("--rename-command", "PEXPIRETIME", "", "--databases", "1") as old, old.client() as client:
            client("SET", "a", 1, "PXAT", EXPIRY_MS)
            run_all(self.target, [("SELECT", 2), ("SET", "a", 1), ("SELECT", 0)])
            self.run_import(0, "--replace", source=address(old))
        self.assertAlmostEqual(self.target("PEXPIRETIME", "a"), EXPIRY_MS, delta=2000)
        self.assertEqual(list(dump(gateway)), [(0, b"a")])

    def test_a_source_may_refuse_select_in_its_own_words_unless_that_hides_keys(self):
        def refuse_select(data):
            return data.replace(b"SELECT", b"CHOOSE")

        self.source("SET", "a", 1)
        with proxy(redis, refuse_select) as source:
            self.assertIn("keys verified: 1\n", self.run_import(0, source=source))
        run_all(self.source, [("SELECT", 3), ("SET", "hidden", 1)])
        with proxy(redis, refuse_select) as source:
            self.assertIn("db 3 has keys, but SELECT fails", self.run_import(1, source=source))

    def test_a_replica_that_is_emptied_between_passes_deletes_nothing(self):
        def empty_before_the_second_pass(data):
            if encode("SELECT", 15) in data and self.target("EXISTS", "a"):
                client("REPLICAOF", "127.0.0.1", empty.port)
                wait_until(lambda: client("DBSIZE") == 0 and b"link_status:up" in client("INFO"), "the replica is emptied")
            return data

        primary, empty = (self.enterContext(Redis("--repl-diskless-sync-delay", "0")) for _ in range(2))
        with Redis("--replicaof", "127.0.0.1", str(primary.port)) as replica:
            client = self.enterContext(replica.client())
            self.enterContext(primary.client())("SET", "a", 1)
            wait_until(lambda: client("GET", "a") == b"1", "the replica has the key")
            with proxy(replica, empty_before_the_second_pass) as source:
                self.assertIn("may have lost data", self.run_import(1, source=source))
        self.assertEqual(self.target("GET", "a"), b"1")

    def test_changes_during_the_copy_are_copied_again(self):
        run_all(self.source, [("MSET", "changed", 1, "deleted", 1, "timed", 1), ("RPUSH", "retyped", *range(100))])
        changes = [("INCR", "changed"), ("DEL", "deleted"), ("EXPIRE", "timed", 9999), ("SET", "retyped", 1), ("SET", "new", 1)]

        def change_before_second_chunk(data):
            if encode("LRANGE", "retyped", 32, 159) in data:
                run_all(self.source, changes)
            return data

        with proxy(redis, change_before_second_chunk) as source:
            self.assertIn("pass 2: keys copied or deleted: 5,", self.run_import(0, source=source))
        self.assert_copied()

    def test_key_that_keeps_changing_is_named(self):
        with proxy(redis, lambda data: self.source("INCR", "hot") and data) as source:
            output = self.run_import(1, "--passes=2", source=source)
        self.assertIn('db 0, key "hot": the values differ', output)
        self.assertEqual(output.count("pass "), 2)

    def test_rerun_after_an_interruption_within_a_key(self):
        run_all(self.source, [("SET", "small", 1), ("RPUSH", "large", *[b"x" * 1000] * 10_000)])
        with proxy(redis, lambda data: b"" if self.target("EXISTS", "large") else data) as source:
            self.assertIn("the connection closed", self.run_import(1, source=source))
        self.assertIn(self.target("LLEN", "large"), range(1, 10_000))
        self.run_import(0)
        self.assert_copied()

    def test_differences_are_found_and_replaced_only_on_request(self):
        write_all_types(self.source, b"", 300)
        run_all(self.source, [("MSET", "ttl", 1, "missing", 1), ("SADD", "type", 1), ("XADD", "id", "1-1", "a", 1)])
        self.run_import(0)
        run_all(self.target, [
            ("SETRANGE", "string", 80_000, "xyz"), ("LMOVE", "list", "list", "LEFT", "RIGHT"), ("SPOP", "set"), ("SADD", "set", "x"),
            ("HSET", "hash", self.source("HRANDFIELD", "hash"), "x"), ("ZINCRBY", "zset", 1e-15, self.source("ZRANDMEMBER", "zset")),
            ("XDEL", "stream", "90-1"), ("XSETID", "id", "2-0"), ("EXPIRE", "ttl", 9999), ("DEL", "missing"), ("MSET", "type", 1, b"own\xff", 1),
        ])
        before = dump(gateway)
        self.assertIn("keys that still differ: 11;", self.run_import(1, "--passes=0"))
        self.assertRegex(self.run_import(1), r'(?s)"own\\xff": exists only in the target.*nothing was copied')
        self.assertEqual(differing_keys(before, dump(gateway)), [])
        self.run_import(0, "--replace")
        self.assert_copied()

    def test_an_oversized_element_of_a_short_collection_affects_only_its_key(self):
        huge = b"x" * 8_500_000
        run_all(self.source, [("RPUSH", "list", huge), ("SADD", "set", huge), ("HSET", "hash", "a", huge), ("ZADD", "zset", 1, huge),
                              ("XADD", "stream", "1-1", "a", huge), ("SELECT", 1), ("SET", "fine", 1)])
        self.assertIn("completely: 5 ", self.run_import(1))
        self.assertEqual(list(dump(gateway)), [(1, b"fine")])

    def test_the_counters_of_a_stream_are_verified(self):
        run_all(self.source, [("XADD", key, "5-5", "a", 1) for key in ("added", "deleted")])
        self.run_import(0)
        run_all(self.source, [("XSETID", "added", "5-5", "ENTRIESADDED", 9), ("XSETID", "deleted", "5-5", "MAXDELETEDID", "2-2")])
        self.assertIn("keys that still differ: 2;", self.run_import(1, "--passes=0"))
        self.run_import(0, "--replace")
        self.assert_copied()

    def test_the_source_is_checked_again_at_the_end(self):
        self.addCleanup(self.source, "REPLICAOF", "NO", "ONE")
        for commands, text in (([("SELECT", 16), ("SET", "far", 1)], "db 16: not copied"),
                               ([("FLUSHALL",), ("REPLICAOF", "127.0.0.1", *free_ports(1))], "not connected to its primary")):
            def change(data, commands=commands):
                if encode("SELECT", 15) in data:
                    run_all(self.source, commands)
                return data

            with proxy(redis, change) as source:
                self.assertIn(text, self.run_import(1, "--replace", source=source))

    def test_a_full_target_stops_the_import_and_keeps_its_keys(self):
        self.source("SET", "key", "new")
        self.target("SET", "key", "old")
        refusal = encode("EVAL", "return {err='OOM the quota is full'}", 0)
        with proxy(gateway, lambda data: data.replace(encode("SET", "key", "new"), refusal)) as target:
            self.assertIn("the quota is full", self.run_import(1, "--replace", target=target))
        self.assertEqual(self.target("GET", "key"), b"old")

    def test_rerun_after_a_failed_write_within_a_key(self):
        self.source("RPUSH", "large", *range(32), "end")
        refusal = encode("EVAL", "return {err='TRYAGAIN later'}", 0)
        with proxy(gateway, lambda data: data.replace(encode("RPUSH", "large", "end"), refusal)) as target:
            self.assertIn("TRYAGAIN", self.run_import(1, target=target))
        self.run_import(0)
        self.assert_copied()

    def test_everything_that_is_left_out_is_named(self):
        run_all(self.source, [
            ("SET", "fine", 1), ("PFADD", "visitors", "a"), ("XADD", "events", "1-1", "a", 1), ("XGROUP", "CREATE", "events", "g", 0),
            ("SET", "k" * 5000, 1), ("RPUSH", "huge", *range(50), b"x" * 9_000_000), ("SADD", "json", 1),
            ("FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('f', function() end)"), ("SELECT", 16), ("SET", "far", 1),
        ])
        with proxy(redis, on_reply=lambda data: data.replace(b"+set\r\n", b"+ReJSON-RL\r\n")) as source:
            output = self.run_import(1, source=source)
        self.assertEqual([self.target("PFCOUNT", "visitors"), self.target("XPENDING", "events", "g")[0], self.target("FCALL", "f", 0)], [1, 0, None])
        for pattern in ('kkk"...: not copied.*too long', '"huge": not copied', '"json": not copied.*module', "db 16: not copied", "completely: 4 "):
            self.assertRegex(output, pattern)
        self.assertEqual(sorted(self.target("KEYS", "*")), [b"events", b"fine", b"visitors"])


class Connecting(ImportTest):
    def test_unsuitable_servers_are_refused(self):
        self.target("SET", "kept", 1)
        bus_port, closed_port = map(str, free_ports(2))
        clustered = self.enterContext(Redis("--cluster-enabled", "yes", "--cluster-port", bus_port))
        orphan = self.enterContext(Redis("--replicaof", "127.0.0.1", closed_port))
        for source, target, text in ((redis, redis, "same server"), (gateway, gateway, "same server"), (gateway, redis, "is a shardkv gateway"),
                                     (redis, orphan, "not a shardkv gateway"), (clustered, gateway, "Redis Cluster"), (orphan, gateway, "replica")):
            self.assertIn(text, self.run_import(1, "--replace", source=address(source), target=address(target)))
        self.assertIn("cannot connect", self.run_import(1, source=f"redis://:{SECRET}@127.0.0.1:{closed_port}"))
        with socket.create_server(("127.0.0.1", 0)) as silent:
            self.assertIn("--timeout", self.run_import(1, "--timeout=200ms", source=f"127.0.0.1:{silent.getsockname()[1]}"))
        with proxy(redis, on_reply=lambda data: encode(1000, 0) if data.startswith(b"*2") else data) as source:
            self.assertIn("clock", self.run_import(1, "--replace", source=source))
        with proxy(gateway, lambda data: data.replace(encode("IMPORT", "STATE"), encode("UNKNOWN", "STATE"))) as target:
            self.assertIn("version 0.3; upgrade it", self.run_import(1, "--replace", target=target))
        self.assertEqual(self.target("GET", "kept"), b"1")

    def test_invalid_arguments(self):
        url = f"redis://:{SECRET}@{address(redis)}"
        for source in (url + "/3", url + "?ssl=true", url + "0000", url.replace("redis", "tls"), url.replace("@", "%@"), f"redis://a:{SECRET}"):
            self.assertIn("--from", self.run_import(2, source=source))
        for flag in (url, f"--form={url}", f"--passes={url}", "--from-tls-ca=ca.pem", "--to-password-file=/nonexistent"):
            self.run_import(2, flag)

    def test_read_only_user_with_each_source_of_credentials(self):
        write_all_types(self.source, b"", 40)
        password = SECRET + "@/: %"
        self.source("ACL", "SETUSER", "reader", "on", ">" + password, "%R~*", "+@read", "+info", "+time", "+select")
        self.run_import(0, source=f"redis://reader:{SECRET}%40%2f:%20%25@{address(redis)}/0")
        self.assert_copied()
        self.run_import(0, SHARDKV_IMPORT_FROM_USER="reader", SHARDKV_IMPORT_FROM_PASSWORD=password)
        file = Path(redis.work, "password")
        file.write_text(password + "\r\n")
        self.run_import(0, "--from-user=reader", f"--from-password-file={file}")
        self.assertEqual(self.source("ACL", "LOG"), [])
        self.assertIn("WRONGPASS", self.run_import(1, source=f"reader:{SECRET}@{address(redis)}"))

    def test_tls_verifies_both_servers(self):
        certs = self.enterContext(tempfile.TemporaryDirectory())
        for arguments in (["authority"], ["server", "a", "127.0.0.1"]):
            subprocess.run([CERTS, "--dir", certs, *arguments], check=True, capture_output=True, timeout=60)
        ca, certificate, key = (f"{certs}/{name}" for name in ("ca.pem", "a.pem", "a.key"))
        [port] = free_ports(1)
        old = self.enterContext(Redis("--tls-port", str(port), "--tls-ca-cert-file", ca, "--tls-cert-file", certificate, "--tls-key-file", key))
        new = self.enterContext(Gateway(cluster, f"--listen-tls-cert={certificate}", f"--listen-tls-key={key}"))
        write_all_types(self.enterContext(old.client()), b"", 1000)
        flags = [f"--from-tls-ca={ca}", f"--from-tls-cert={certificate}", f"--from-tls-key={key}"]
        urls = {"source": f"rediss://127.0.0.1:{port}", "target": f"rediss://{address(new)}"}
        self.assertRegex(self.run_import(1, *flags, **urls), "target.*cannot verify")
        self.assertRegex(self.run_import(1, *flags, source=f"rediss://localhost:{port}"), "source.*mismatch")
        self.assertIn("rediss://", self.run_import(1, source=f"127.0.0.1:{port}"))
        self.enterContext(old.client())("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        self.assertIn("keys loaded: 6", self.run_import(0, *flags, f"--to-tls-ca={ca}", "--replicate", **urls))
        self.run_import(0, *flags, f"--to-tls-ca={ca}", **urls)
        self.assertEqual(differing_keys(dump(old), dump(gateway)), [])


if __name__ == "__main__":
    unittest.main()
