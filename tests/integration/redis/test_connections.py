"""The gateway's limits on memory and connections, and its startup and shutdown."""
import contextlib
import os
import resource
import signal
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Cluster, wait_until
from processes import freeze
from redis_gateway import BIN_DIR, Error, Gateway, encode, free_ports
from server_checks import client_list, exchange, info, metric

MIB = 1 << 20


def setUpModule():
    global cluster
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))


class GatewayTest(unittest.TestCase):
    def start(self, *flags):
        self.gateway = self.enterContext(Gateway(cluster, *flags))
        self.observer = self.connect()

    def connect(self):
        return self.enterContext(self.gateway.client())

    def figure(self, name):
        return int(info(self.observer)[name])

    def await_figure(self, name, value):
        wait_until(lambda: self.figure(name) == value, f"{name} is {value}")


class Memory(GatewayTest):
    def test_a_client_may_write_a_million_commands_before_it_reads(self):
        self.start()
        client = self.connect()
        client.socket.sendall(encode("ECHO", "x" * 32) * 1000000 + b"QUIT\r\n")
        self.assertTrue(client.file.read() == b"$32\r\n%s\r\n" % (b"x" * 32) * 1000000 + b"+OK\r\n")

    def test_a_client_that_never_reads_is_disconnected(self):
        self.start("--client-memory=16MiB")
        client = self.connect()
        with self.assertRaises(ConnectionError):
            for _ in range(200):
                client.socket.sendall(encode("ECHO", "x" * 1000) * 1000)
        self.gateway.await_log("limit=client-memory")
        self.assertLess(self.figure("mem_clients_normal"), MIB)

    def test_a_fast_writer_is_slowed_down(self):
        self.start("--client-memory=8MiB")
        client = self.connect()
        with ThreadPoolExecutor() as pool:
            with cluster.stopped_group():
                replies = pool.submit(client.pipeline, [("SET", "fast", "x" * 10000)] * 2000)
                wait_until(lambda: any(each["events"] == "" for each in client_list(self.observer)), "the gateway stops reading")
            self.assertEqual(replies.result(), ["OK"] * 2000)

    def test_replies_wait_for_a_slow_reader(self):
        self.start("--client-memory=32MiB")
        client = self.connect()
        client("SET", "large", "x" * MIB)
        client.socket.sendall(encode("GET", "large") * 100)
        wait_until(lambda: self.figure("mem_clients_normal") >= 4 * MIB, "replies accumulate")
        self.assertEqual([len(client.read()) for _ in range(100)], [MIB] * 100)

    def test_the_total_limit_disconnects_the_largest_client(self):
        self.start("--total-client-memory=8MiB")
        large, small = self.connect(), self.connect()
        large.socket.sendall(encode("ECHO", "x" * 7 * MIB)[:-1])
        wait_until(lambda: self.figure("mem_clients_normal") >= 7 * MIB, "the request is buffered")
        self.assertEqual(len(small("ECHO", "x" * 2 * MIB)), 2 * MIB)
        self.assertRaises(ConnectionError, large.read)
        self.gateway.await_log("limit=total-client-memory")

    def test_commands_queued_by_multi_count(self):
        self.start("--total-client-memory=8MiB")
        client = self.connect()
        client("MULTI")
        with self.assertRaises(ConnectionError):
            for _ in range(1000):
                client("ECHO", "x" * 20000)
        self.gateway.await_log("limit=total-client-memory")

    def test_watched_keys_count(self):
        self.start("--total-client-memory=8MiB")
        client = self.connect()
        with self.assertRaises(ConnectionError):
            for i in range(500):
                client("WATCH", *(f"{i}:{j:03000}" for j in range(10)))
        self.gateway.await_log("limit=total-client-memory")

    def test_running_commands_share_a_limit(self):
        self.start("--total-client-memory=8MiB", "--script-timeout=60s")
        holder, other = self.connect(), self.connect()
        self.assertEqual(other("SET", "shared-limit", "x" * 2 * MIB), "OK")
        holder.send("EVAL", "redis.call('SET', 'held', string.rep('x', 1e7)) while true do end", 0)
        wait_until(lambda: getattr(other("GET", "shared-limit"), "text", "").startswith("OOM"), "a large command is refused")
        self.assertEqual(other("STRLEN", "shared-limit"), 2 * MIB)
        wait_until(lambda: other("SCRIPT", "KILL") == "OK", "the script has run long enough to be killed")
        holder.read()
        self.assertEqual(len(other("GET", "shared-limit")), 2 * MIB)

    def test_a_change_of_subscriptions_is_refused_as_a_whole(self):
        self.start("--total-client-memory=8MiB", "--script-timeout=60s")
        holder, joining, leaving = self.connect(), self.connect(), self.connect()
        names = [b"%03000d" % i for i in range(500)]
        leaving.send("SUBSCRIBE", *names)
        self.assertEqual([leaving.read()[1] for _ in names], names)
        holder.send("EVAL", "redis.call('SET', 'held', string.rep('x', 1e7)) while true do end", 0)
        wait_until(lambda: isinstance(self.observer("ECHO", "x" * 2 * MIB), Error), "a large command is refused")
        self.assertRegex(joining("SUBSCRIBE", *names).text, "^OOM")
        self.assertRegex(leaving("UNSUBSCRIBE").text, "^OOM")
        self.assertEqual([each["sub"] for each in client_list(self.observer, "TYPE", "pubsub")], ["500"])
        self.assertEqual(joining("PING"), "PONG")

    def test_an_announced_length_takes_no_memory(self):
        self.start()

        def address_space():
            return int(Path(f"/proc/{self.gateway.process.pid}/statm").read_text().split()[0]) * resource.getpagesize()

        before = address_space()
        header = b"*8000000\r\n$500000000\r\n"
        for _ in range(50):
            self.connect().socket.sendall(header)
        wait_until(lambda: sum(int(each["qbuf"]) for each in client_list(self.observer)) == 50 * len(header), "the headers are read")
        self.assertLess(address_space() - before, 1024 * MIB)


class Connections(GatewayTest):
    def test_a_blocked_client_that_disconnects_pops_nothing(self):
        self.start()
        for backlog in (0, 16):
            with self.gateway.client() as client:
                client.socket.sendall(encode("BLPOP", "jobs", 0) + encode("ECHO", "x" * MIB) * backlog)
                self.await_figure("blocked_clients", 1)
            self.await_figure("blocked_clients", 0)
            self.observer("RPUSH", "jobs", "job")
            self.assertEqual(self.observer("LPOP", "jobs"), b"job")

    def test_max_clients_and_metrics(self):
        port = free_ports(1)[0]
        self.start("--max-clients=2", f"--metrics=127.0.0.1:{port}")
        self.await_figure("connected_clients", 1)
        with self.gateway.client() as second:
            self.assertEqual(second("PING"), "PONG")
            self.assertEqual(self.connect()("PING"), Error("ERR max number of clients reached"))
            wait_until(lambda: metric(port, "shardkv_redis_rejected_connections_total") == 1, "the refusal is counted")
            self.assertEqual(metric(port, "shardkv_redis_clients"), 2)
        self.await_figure("connected_clients", 1)
        self.assertEqual(self.connect()("PING"), "PONG")

    def test_accepting_resumes_when_descriptors_are_free(self):
        self.start()
        pid = self.gateway.process.pid
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (len(os.listdir(f"/proc/{pid}/fd")) + 20,) * 2)
        *others, last = [self.connect() for _ in range(30)]
        self.gateway.await_log("redis.accept_failed")
        self.assertEqual(self.observer("PING"), "PONG")
        for client in others:
            client.close()
        self.assertEqual(last("PING"), "PONG")


class Process(GatewayTest):
    def test_sigterm_lets_running_commands_finish(self):
        self.start("--stop-grace=10m")
        writer, blocked = self.connect(), self.connect()
        blocked.send("BLPOP", "nothing", 0)
        self.await_figure("blocked_clients", 1)
        number = writer("CLIENT", "ID")
        with cluster.stopped_group():
            writer.send("SET", "last", 1)
            wait_until(lambda: client_list(self.observer, "ID", number)[0]["argv-mem"] != "0", "the write is submitted")
            self.gateway.process.terminate()
            self.assertRaises(ConnectionError, self.observer.read)
            self.assertRaises(ConnectionRefusedError, self.connect)
        self.assertEqual(writer.read(), "OK")
        self.assertRaises(ConnectionError, blocked.read)
        self.assertEqual(self.gateway.process.wait(60), 0)

    def test_the_port_opens_once_the_cluster_answers(self):
        self.gateway = Gateway(cluster, "--timeout=1s")
        Path(self.gateway.work, "log").touch()
        pool = self.enterContext(ThreadPoolExecutor())
        with contextlib.ExitStack() as outage:
            outage.callback(cluster.controller.process.send_signal, signal.SIGCONT)
            freeze(cluster.controller.process)
            started = pool.submit(self.enterContext, self.gateway)
            self.gateway.await_log("redis.cluster_unreachable")
            self.assertRaises(ConnectionRefusedError, self.connect)
        started.result()
        self.assertEqual(exchange(self.gateway, b"QUIT\r\n"), b"+OK\r\n")

    def test_config_file_and_reload(self):
        config = Path(cluster.work, "gateway.conf")
        config.write_text("max-clients = 7\nlog-level = error\nlog-format = json\n")
        self.start(f"--config={config}")
        config.write_text("log-level = info\n")
        self.gateway.process.send_signal(signal.SIGHUP)
        self.gateway.await_log('"redis.reloaded"')
        self.assertNotIn("redis.listening", self.gateway.log())
        self.assertEqual(self.figure("maxclients"), 7)

    def test_bad_settings_are_explained(self):
        self.start()
        taken = f"127.0.0.1:{self.gateway.port}"
        for flags, code, text in (("--check", 0, "valid"), ("--listen=6379", 2, "HOST:PORT"), ("--key-prefix={a}", 2, "braces"),
                                  ("--listen-tls-ca=a", 2, "--listen-tls-cert"), ("--tls-ca=a", 2, "all three"), ("a", 2, "unexpected"),
                                  (f"--listen={taken}", 1, "in use"), (f"--metrics={taken}", 1, "--metrics"),
                                  ("--cluster=other", 1, "cluster"), ("--listen-tls-cert=a --listen-tls-key=b", 1, "No such file")):
            with self.subTest(flags):
                result = subprocess.run([*self.gateway.command, *flags.split()], env=cluster.environment, capture_output=True,
                                        text=True, timeout=60, check=False)
                self.assertIn(text, result.stdout + result.stderr)
                self.assertEqual(result.returncode, code)


if __name__ == "__main__":
    unittest.main()
