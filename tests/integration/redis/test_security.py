"""TLS towards Redis clients, and AUTH with shardkv's users, permissions and quotas."""
import json
import shutil
import socket
import ssl
import time
import unittest

from page_rows import await_value
from redis_gateway import Error, Gateway, encode, free_ports
from secured_cluster import SecuredCluster
from server_checks import client_list, exchange, info, metric
from waiting import eventually

WRONGPASS = Error("WRONGPASS invalid username-password pair or user is disabled.")
NOAUTH = Error("NOAUTH Authentication required.")


def setUpModule():
    global cluster, replica, gateway, metrics_port, tokens
    cluster = unittest.enterModuleContext(SecuredCluster(replica_flags=["--audit-log=audit", "--audit-writes"]))
    replica = cluster.server(1)
    for command in ("user add root --role=admin", "auth enable", "role add shop", "role grant-permission shop readwrite redis:0:shop:",
                    "role add view", "role grant-permission view read redis:"):
        cluster.ctl(command)
    tokens = {"ann": add_user("ann"), "viewer": add_user("viewer", "view")}
    metrics_port = free_ports(1)[0]
    # With an administrator's certificate, any fallback to the gateway's own identity would show.
    gateway = unittest.enterModuleContext(gateway_as("root", f"--metrics=127.0.0.1:{metrics_port}"))


def gateway_as(name, *flags):
    return Gateway(cluster, *flags, user=name)


def add_user(name, role="shop"):
    cluster.ctl(f"user add {name} --role={role}")
    token = cluster.ctl(f"user token {name}")
    cluster.await_rules()
    return token


class SecurityTest(unittest.TestCase):
    def connect(self, token=None, server=None, **options):
        client = self.enterContext((server or gateway).client(**options))
        if token:
            self.assertEqual(client("AUTH", token), "OK")
        return client

    def assert_error(self, reply, pattern):
        self.assertIsInstance(reply, Error)
        self.assertRegex(reply.text, pattern)


class ReadAhead(SecurityTest):
    def test_a_denied_key_fails_a_script_only_if_it_is_used(self):
        client, keys = self.connect(tokens["ann"]), [f"shop:loop:{i}" for i in range(40)]
        keys[20] = "secret"
        script = "for i = 2, #ARGV do if ARGV[i] ~= ARGV[1] then redis.call('GET', ARGV[i]) end end return 1"
        self.assertEqual(client("EVAL", script, 0, "secret", *keys), 1)
        self.assert_error(client("EVAL", script, 0, "", *keys), "^NOPERM")


class Authentication(SecurityTest):
    def test_only_a_valid_token_gives_access(self):
        client, token = self.connect(), tokens["ann"]
        self.assert_error(client("HELLO", 3), "^NOAUTH")
        for password in ("", " ", "\n", " " * 70, "\0" + token, token + "\0", "-", "root", "ann." + "0" * 64, "root" + token[3:]):
            with self.subTest(password):
                replies = client.pipeline([("AUTH", password), ("HELLO", 3, "AUTH", "default", password), ("GET", "shop:a")])
                self.assertEqual(replies, [WRONGPASS, WRONGPASS, NOAUTH])
        self.assertEqual(client("AUTH", "root", token), WRONGPASS)
        self.assertEqual(client("AUTH", "ann", token), "OK")
        self.assertEqual(client.pipeline([("AUTH", ""), ("ACL", "WHOAMI"), ("RESET",), ("PING",)]), [WRONGPASS, b"ann", "RESET", NOAUTH])
        self.assertEqual(client("HELLO", 3, "AUTH", "default", token, "SETNAME", "a")[0], "%")
        self.assertNotIn(token[4:], gateway.log())

    def test_audit_log_names_every_written_key(self):
        def audited():
            records = map(json.loads, (cluster.dir / "audit").read_text().split("\n")[:-1])
            return {record["key"] for record in records if record.get("user") == "ann" and ":audit:" in record.get("key", "")}

        keys = [f"shop:audit:{i}" for i in range(100)]
        self.connect(tokens["ann"]).pipeline([["MULTI"], ("GET", "shop:audit:read"), *(("SET", key, 1) for key in keys), ["EXEC"]])
        eventually(lambda: self.assertEqual(audited(), {f"redis:0:{key}" for key in keys}))

    def test_limits_are_small_until_auth(self):
        self.assertIn(b"unauthenticated multibulk length", exchange(gateway, b"*11\r\n"))
        self.assertIn(b"unauthenticated bulk length", exchange(gateway, b"AUTH a\r\n*1\r\n$16385\r\n"))
        self.assertEqual(self.connect().pipeline([("AUTH", tokens["ann"]), ("SET", "shop:large", "x" * 3000000)]), ["OK", "OK"])
        with self.assertRaises(ConnectionError):
            self.connect().socket.sendall(encode("x" * 100, "x" * 100) * 400000)

    def test_a_pipeline_changes_users_in_order(self):
        write = ("SET", "shop:order", 1)
        replies = self.connect(tokens["ann"]).pipeline([write, ("AUTH", tokens["viewer"]), write, ("AUTH", tokens["ann"]), write])
        self.assert_error(replies.pop(2), "^NOPERM")
        self.assertEqual(replies, ["OK"] * 4)

    def test_connections_share_a_login(self):
        token = add_user("pool")
        before = metric(metrics_port, "shardkv_redis_logins")
        clients = [self.connect() for _ in range(12)]
        for i, client in enumerate(clients):
            client.send("AUTH", token if i % 2 else f"pool.{i:064}")
        self.assertEqual([client.read() for client in clients], [WRONGPASS, "OK"] * 6)
        self.assertEqual(metric(metrics_port, "shardkv_redis_logins"), before + 1)

    def test_replaced_and_expired_tokens_stop_working(self):
        old = add_user("temporary")
        client, blocked = self.connect(old), self.connect(old)
        self.assertEqual(client("SET", "shop:secret", 1), "OK")
        blocked.send("BLPOP", "shop:never", 0)
        eventually(lambda: info(client)["blocked_clients"] == "1")
        successor = self.connect(cluster.ctl("user token temporary"))
        cluster.await_rules()
        self.assertEqual(self.connect()("AUTH", old), WRONGPASS)
        self.assert_error(client("GET", "shop:secret"), "^NOPERM")
        self.assert_error(blocked.read(), "^NOPERM")
        self.assertEqual(client("CLIENT", "KILL", "ID", successor("CLIENT", "ID")), 0)
        expiring = cluster.ctl("user token temporary --ttl=1s")
        eventually(lambda: client("AUTH", expiring) == WRONGPASS)

    def test_both_tokens_work_during_a_rotation(self):
        def change(command):
            output = cluster.ctl(f"user {command}")
            cluster.await_rules()
            return output

        old = add_user("rotating")
        first, lost = self.connect(old), self.connect(change("token rotating --keep-old=1h"))
        self.assertEqual([client("SET", "shop:r", 1) for client in (first, lost, self.connect(old))], ["OK"] * 3)
        self.assertIn("old token expires", cluster.ctl("user list"))
        change("cancel-rotation rotating")
        self.assert_error(lost("GET", "shop:r"), "^NOPERM")
        second = self.connect(change("token rotating --keep-old=1h"))
        self.assertEqual(first("SET", "shop:r", 1), "OK")
        change("finish-rotation rotating")
        self.assert_error(first("GET", "shop:r"), "^NOPERM")
        self.assertEqual((self.connect()("AUTH", old), second("SET", "shop:r", 1)), (WRONGPASS, "OK"))
        third = self.connect(change("token rotating --keep-old=1s"))
        eventually(lambda: self.assert_error(second("SET", "shop:r", 1), "^NOPERM"))
        self.assertEqual(third("SET", "shop:r", 1), "OK")

    def test_the_clients_of_a_revoked_token_are_disconnected(self):
        server = self.enterContext(gateway_as("root", "--timeout=1s"))
        token = add_user("leaver")
        kept, revoked = self.connect(server=server), self.connect(server=server, timeout=30)
        eventually(lambda: kept("AUTH", tokens["ann"]) == revoked("AUTH", token) == "OK")
        cluster.ctl("user token leaver")
        self.assertRaises(ConnectionError, revoked.read)
        self.assertEqual(kept("EVAL", "return 1", 0), 1)

    def test_the_gateway_needs_no_user_of_its_own(self):
        for name in ("nobody", replica.name):
            with self.subTest(name), gateway_as(name) as server:
                self.assertEqual(self.connect(server=server).pipeline([("AUTH", ""), ("PING",)]), [WRONGPASS, NOAUTH])
                self.assertEqual(self.connect(tokens["ann"], server)("SET", "shop:a", 1), "OK")

    def test_anonymous_clients_act_as_the_gateways_user(self):
        (cluster.dir / "token").write_text(tokens["viewer"])
        server = self.enterContext(gateway_as("root", "--allow-anonymous", f"--token-file={cluster.dir}/token"))
        self.assertEqual(self.connect(tokens["ann"], server)("SET", "shop:public", 1), "OK")
        client = self.connect(server=server)
        self.assertEqual(client("GET", "shop:public"), b"1")
        self.assert_error(client("DEL", "shop:public"), "^NOPERM")

    def test_auth_fails_while_the_cluster_accepts_any_token(self):
        cluster.ctl("auth disable")
        self.addCleanup(cluster.ctl, "auth enable")
        client = self.connect()
        self.assert_error(client("AUTH", "root." + "0" * 64), "shardctl auth enable")
        self.assertEqual(client("GET", "shop:a"), NOAUTH)

    def test_only_known_tokens_work_without_controllers(self):
        server = self.enterContext(gateway_as("root", "--timeout=1s"))
        client = self.connect(server=server)
        eventually(lambda: client("AUTH", tokens["ann"]) == "OK")
        cluster.controller.kill()
        self.addCleanup(cluster.await_rules)
        self.addCleanup(cluster.controller.start)
        client.send("AUTH", tokens["viewer"])
        eventually(lambda: self.connect(server=server)("AUTH", tokens["ann"]) == "OK")
        self.assert_error(client.read(), "^CLUSTERDOWN")


class Permissions(SecurityTest):
    def test_a_reader_without_write_permission_sees_neither_missing_nor_overdue_keys(self):
        viewer, overdue = self.connect(tokens["viewer"]), b"\x11" + (1).to_bytes(8, "little") + b"\x011"
        cluster.ctl_as_gateway(f"put --hex --ttl=1h {b'redis:0:overdue'.hex()} {overdue.hex()}")
        self.assertEqual(viewer.pipeline([("GET", "overdue"), ("KEYS", "overdue*")]), [None, []])
        self.assertEqual(viewer("EXISTS", *(f"missing:{i}" for i in range(5000))), 0)
        cluster.ctl_as_gateway("delete redis:0:overdue")

    def test_a_prefix_covers_large_collections(self):
        client, viewer = self.connect(tokens["ann"]), self.connect(tokens["viewer"])
        members = [b"%0100d" % i for i in range(5000)]
        self.assertEqual(client("RPUSH", "shop:list", *members), 5000)
        self.assert_error(client("RPUSH", "other", *members), "^NOPERM")
        self.assert_error(client("RENAME", "shop:list", "other"), "^NOPERM")
        self.assertEqual(client("RENAME", "shop:list", "shop:{moved}"), "OK")
        self.assert_error(viewer("LPOP", "shop:{moved}"), "^NOPERM")
        self.assertEqual(viewer("LRANGE", "shop:{moved}", 0, -1), members)
        self.assertEqual(client("KEYS", "shop:{*"), [b"shop:{moved}"])
        self.assert_error(client("FLUSHALL"), "^NOPERM")
        self.assertEqual(client("DEL", "shop:{moved}"), 1)

    def test_a_refusal_affects_only_its_own_command(self):
        replies = self.connect(tokens["ann"]).pipeline([("INCR", "shop:n"), ("SET", "other", 1), ("INCR", "shop:n"), ("GET", "other"),
                                                        ("SELECT", 1), ("GET", "shop:n")])
        self.assertEqual(replies[::2], [1, 2, "OK"])
        for reply in replies[1::2]:
            self.assert_error(reply, "^NOPERM")

    def test_multi_and_scripts_are_refused_as_a_whole(self):
        client = self.connect(tokens["ann"])
        script = "redis.call('SET', KEYS[1], 1); return redis.call('SET', KEYS[2], 1)"
        self.assert_error(client.pipeline([("MULTI",), ("SET", "shop:x", 1), ("SET", "other", 1), ("EXEC",)])[-1], "NOPERM")
        self.assert_error(client("EVAL", script, 2, "shop:x", "other"), "NOPERM")
        self.assert_error(client("EVAL", "return redis.call('GET', 'other')", 0), "NOPERM")
        self.assertEqual(client("EXISTS", "shop:x"), 0)
        self.assertEqual(client("EVALSHA", client("SCRIPT", "LOAD", script), 2, "shop:x", "shop:y"), "OK")
        self.assertEqual(client.pipeline([("MULTI",), ("INCR", "shop:x"), ("INCR", "shop:y"), ("EXEC",)])[-1], [2, 2])

    def test_a_read_only_user_reads_several_keys_atomically(self):
        keys = [f"shop:read:{i}" for i in range(8)]
        self.connect(tokens["ann"]).pipeline([("SET", key, 1) for key in keys])
        viewer = self.connect(tokens["viewer"])
        self.assert_error(viewer("SET", keys[0], 2), "^NOPERM")
        self.assertEqual(viewer("MGET", *keys), [b"1"] * 8)
        self.assertEqual(viewer.pipeline([("MULTI",), *[("GET", key) for key in keys], ("EXEC",)])[-1], [b"1"] * 8)
        self.assertEqual(viewer("EVAL", "return redis.call('MGET', unpack(KEYS))", 8, *keys), [b"1"] * 8)

    def test_client_commands_reach_only_the_same_user(self):
        blocked, ann, viewer = (self.connect(tokens[name]) for name in ("ann", "ann", "viewer"))
        number = blocked("CLIENT", "ID")
        blocked.send("BLPOP", "shop:nothing", 0)
        eventually(lambda: client_list(ann, "ID", number)[0]["flags"] == "b")
        self.assertEqual({each["user"] for each in client_list(viewer)}, {"viewer"})
        commands = [("CLIENT", "UNBLOCK", number), ("CLIENT", "KILL", "USER", "ann", "ID", number)]
        self.assertEqual(viewer.pipeline(commands), [0, 0])
        self.assertEqual(ann.pipeline(commands), [1, 1])

    def test_a_user_cannot_change_how_streams_are_trimmed(self):
        self.assert_error(self.connect(tokens["viewer"])("CONFIG", "SET", "stream-node-max-entries", 10 ** 9), "cannot change")

    def test_storage_quota(self):
        client = self.connect(tokens["ann"])
        self.assertEqual(client("RPUSH", "shop:full:list", *["x" * 1000] * 300), 300)
        cluster.ctl("quota set --prefix=redis:0:shop:full: --bytes=200KiB")
        eventually(lambda: self.assert_error(client("APPEND", "shop:full:more", 1), "quota"))
        self.assertEqual(client.pipeline([("SET", "shop:free", 1), ("LLEN", "shop:full:list"), ("DEL", "shop:full:list")]), ["OK", 300, 1])

    def test_rate_quota(self):
        token = add_user("slow")
        cluster.ctl("quota set --user=slow --ops=2/s")
        client = self.connect(server=self.enterContext(gateway_as("root", "--timeout=1s")))
        eventually(lambda: client("AUTH", token) == "OK")
        read = ("MGET", *[f"shop:rate:{i}" for i in range(50)])
        eventually(lambda: self.assert_error(client(*read), "quota"))
        self.assertEqual(self.connect(tokens["ann"])(*read), [None] * 50)


class Tls(SecurityTest):
    def start(self, *flags):
        cluster.issue("listen", "127.0.0.1")
        self.context = ssl.create_default_context(cafile=cluster.dir / "ca.pem")
        self.server = self.enterContext(gateway_as("nobody", f"--listen-tls-cert={cluster.dir}/listen.pem",
                                                   f"--listen-tls-key={cluster.dir}/listen.key", *flags))

    def connect_tls(self):
        return self.connect(tokens["ann"], self.server, tls=self.context)

    def test_a_large_pipeline_survives_a_half_close(self):
        self.start()
        self.assertNotIn(b"NOAUTH", exchange(self.server, b"PING\r\n"))
        client = self.connect_tls()
        values = [b"%d" % i * 5000 for i in range(2000)]
        client.socket.sendall(b"".join(encode("ECHO", value) for value in values))
        socket.socket.shutdown(client.socket, socket.SHUT_WR)
        self.assertTrue([client.read() for _ in values] == values)
        self.assertRaises(ConnectionError, client.read)

    def test_only_the_pop_of_a_departed_client_is_undone(self):
        self.start()
        client, other = self.connect_tls(), self.connect_tls()
        self.assertEqual(client.pipeline([("RPUSH", "shop:jobs", "a", "b"), ("BLPOP", "shop:jobs", 0)]), [2, [b"shop:jobs", b"a"]])
        client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)  # the request and the close arrive together
        client.send("BLPOP", "shop:jobs", 0)
        client.close()
        await_value(lambda: len(client_list(other)), 1)
        await_value(lambda: other("LRANGE", "shop:jobs", 0, -1), [b"b"])

    def test_a_ca_makes_client_certificates_mandatory(self):
        self.start(f"--listen-tls-ca={cluster.dir}/ca.pem")
        self.assertRaises((ssl.SSLError, ConnectionError), self.connect_tls)
        self.context.load_cert_chain(cluster.dir / "root.pem", cluster.dir / "root.key")
        self.assertEqual(self.connect_tls().pipeline([("RESET",), ("PING",)]), ["RESET", NOAUTH])

    def test_a_renewed_certificate_applies_once_its_key_matches(self):
        self.start()
        old = self.connect_tls()
        cluster.issue("renewed", "127.0.0.1")
        for suffix, name in (("pem", "listen"), ("key", "renewed")):
            shutil.copy(cluster.dir / f"renewed.{suffix}", cluster.dir / f"listen.{suffix}")
            self.assertEqual(self.connect_tls().socket.getpeercert()["subject"], ((("commonName", name),),))
        self.assertEqual(old("PING"), "PONG")


class Channels(SecurityTest):
    def test_a_denied_message_discards_a_large_transaction(self):
        cluster.ctl("role add silent")
        cluster.ctl("role grant-permission silent readwrite redis:0:silent:")
        client = self.connect(add_user("silent", "silent"))
        writes = [("SET", f"silent:{i}", 1) for i in range(1100)]
        self.assert_error(client.pipeline([["MULTI"], *writes, ("PUBLISH", "news", "x"), ["EXEC"]])[-1], "^EXECABORT.*NOPERM")
        self.assertIsNone(client("GET", "silent:0"))

    def test_a_subscriber_of_some_channels_gets_a_large_commit_in_order(self):
        for role, prefix in (("middle", "redis:{channels}:m:"), ("publisher", "redis:{channels}:")):
            cluster.ctl(f"role add {role}")
            cluster.ctl(f"role grant-permission {role} readwrite {prefix}")
        token = add_user("middle", "middle")
        by_pattern, by_name = self.connect(token), self.connect(token)
        self.assertEqual([by_pattern("PSUBSCRIBE", "m:*")[2], by_name("SUBSCRIBE", "m:3")[2]], [1, 1])
        messages = [[b"%c:%d" % (b"zma"[i % 3], i % 7), b"%d" % i] for i in range(4000)]
        self.connect(add_user("publisher", "publisher")).pipeline([["MULTI"], *(("PUBLISH", *message) for message in messages), ["EXEC"]])
        for subscriber, prefix in ((by_pattern, b"m:"), (by_name, b"m:3")):
            expected = [message for message in messages if message[0].startswith(prefix)]
            self.assertTrue([subscriber.read()[-2:] for _ in expected] == expected)

    def test_a_publish_waits_for_another_users_queued_subscription(self):
        cluster.ctl("role add rooms")
        cluster.ctl("role grant-permission rooms readwrite redis:{channels}:")
        publisher, token = self.connect(add_user("speaker", "rooms")), add_user("listener", "rooms")
        for i in range(10):
            subscriber = self.connect(token)
            subscriber.socket.sendall(b"PING\r\nSUBSCRIBE user:%d\r\nSUBSCRIBE room:%d\r\n" % (i, i))
            subscriber.read()  # so the gateway has read the whole pipeline
            began = time.monotonic()
            self.assertIsInstance(publisher("PUBLISH", f"room:{i}", "first"), int)
            if time.monotonic() - began < 1:  # a PUBLISH waits no longer for a machine that has stalled
                subscriber.socket.settimeout(10)
                self.assertEqual([subscriber.read() for _ in range(3)][-1][-1], b"first")

    def test_permissions_apply_to_channels(self):
        cluster.ctl("role add news")
        cluster.ctl("role grant-permission news readwrite redis:{channels}:news:")
        token = add_user("editor", "news")
        publisher, subscriber, viewer = self.connect(token), self.connect(token), self.connect(tokens["viewer"])
        for command in (("SUBSCRIBE", "news:a", "secret"), ("PSUBSCRIBE", "new*"), ("PUBLISH", "secret", "x")):
            self.assert_error(subscriber(*command), "^NOPERM")
        self.assert_error(viewer("PUBLISH", "news:a", "x"), "^NOPERM")
        viewer.pipeline([("SUBSCRIBE", "secret"), ("PSUBSCRIBE", "*")])
        self.assertEqual(subscriber("SUBSCRIBE", "news:a"), [b"subscribe", b"news:a", 1])
        self.assertEqual(subscriber("PSUBSCRIBE", "news:*"), [b"psubscribe", b"news:*", 2])
        self.assertEqual(publisher("PUBSUB", "CHANNELS"), [b"news:a"])
        self.assertEqual(publisher("PUBLISH", "news:a", "hello"), 3)
        self.assertEqual([client.read()[-1] for client in (subscriber, subscriber, viewer)], [b"hello"] * 3)
        cluster.ctl("role revoke-permission news read redis:{channels}:news:")
        self.assertRaises(ConnectionError, subscriber.read)


if __name__ == "__main__":
    unittest.main()
