"""The protocol, and the connection and server commands, compared with Redis where possible."""
import fnmatch
import re
import subprocess
import time
import unittest

from cluster import Cluster, wait_until
from redis_gateway import BIN_DIR, Error, Gateway, Redis, encode
from server_checks import client_list, exchange, info
from test_differential import NEWER


def setUpModule():
    global gateway, redis
    gateway = unittest.enterModuleContext(Gateway(unittest.enterModuleContext(Cluster(BIN_DIR))))
    redis = unittest.enterModuleContext(Redis())


def output_of(*command, stdin=b""):
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=True, timeout=120).stdout.decode()


class Protocol(unittest.TestCase):
    def test_errors_follow_earlier_replies(self):
        for data in (b"*x\r\n", b"*3000000000\r\n", b"*1\r\n" * 1000, b"*1\r\n$-1\r\n", b"*1\r\n$536870913\r\n", b"*1\r\n\r\n",
                     b'ECHO "a\r\n', b"ECHO 'a'b\r\n", b"a" * 65537, b"*" + b"1" * 65536, b"*1\r\n$" + b"1" * 65536):
            with self.subTest(data[:20]):
                received = exchange(gateway, b"SET a 1\r\n" + data)
                self.assertRegex(received, rb"\A\+OK\r\n-ERR Protocol error: .*\r\n\Z")
                self.assertEqual(received, exchange(redis, b"SET a 1\r\n" + data))

    def test_inline_commands(self):
        data = b'\r\n*0\r\n*-1\r\n ping\nECHO "a\\x00\\t\\"b"\r\necho \'a\\\'\\n\'\r\nECHO a"b c"\r\nQUIT\r\nPING\r\n'
        self.assertEqual(exchange(gateway, data), exchange(redis, data))

    def test_the_body_of_an_http_request_does_not_run(self):
        for method in (b"POST", b"PUT"):
            self.assertEqual(exchange(gateway, method + b" / HTTP/1.1\r\nHost: localhost\r\n\r\nSET http 1\r\n"), b"")
        self.assertEqual(exchange(gateway, b"EXISTS http\r\nQUIT\r\n"), b":0\r\n+OK\r\n")

    def test_a_half_closed_client_gets_its_replies(self):
        received = exchange(gateway, encode("INCR", "half") * 30000 + b"*2\r\n$4", half_close=True)
        self.assertEqual(received, b"".join(b":%d\r\n" % (i + 1) for i in range(30000)))

    def test_a_half_closed_client_does_not_block(self):
        received = exchange(gateway, b"RPUSH q a\r\nBLPOP q 0\r\nBLPOP q 0\r\nPING\r\n", half_close=True)
        self.assertEqual(received, b":1\r\n" + encode("q", "a"))


class Commands(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(gateway.client())

    def test_replies_match_redis(self):
        commands = """PING; PING a; PING a b; ECHO; SELECT 15; SELECT 16; SELECT -1; SELECT x; SELECT 9999999999; ROLE
            AUTH a; AUTH default a; AUTH ann a; AUTH a b c; ACL WHOAMI; HELLO 1; HELLO x; HELLO 3 AUTH a; HELLO 3 AUTH ann a
            HELLO 3 SETNAME é; CLIENT; CLIENT GETNAME; CLIENT SETNAME é; CLIENT SETNAME a; CLIENT GETNAME; CLIENT LIST a
            CLIENT LIST TYPE a; CLIENT LIST TYPE master; CLIENT LIST ID a; CLIENT KILL a; CLIENT KILL ID 0; CLIENT KILL ID 99999
            CLIENT KILL ID 1 ID; CLIENT KILL SKIPME a; CLIENT UNBLOCK a; CLIENT UNBLOCK 99999; CLIENT UNBLOCK 1 a
            CLIENT UNBLOCK 1 a b; WAIT a 0; WAIT 0 a; WAIT 0 -1; INFO nothing; INFO cluster modules
            CONFIG GET databases DATA*; CONFIG GET nothing; CONFIG GET maxmemory-policy; CONFIG SET nothing 1
            CONFIG SET maxmemory 0; CONFIG SET a b c; CONFIG SET zset-max-ziplist-entries a; CONFIG SET zset-max-ziplist-entries 7
            CONFIG GET zset-max-listpack-entries; COMMAND INFO nothing; COMMAND DOCS nothing; COMMAND LIST FILTERBY PATTERN ECH?
            COMMAND LIST a; COMMAND GETKEYS MSET a 1 b 2; COMMAND GETKEYS EVAL s 1 a b; COMMAND GETKEYS EVAL s 0; COMMAND GETKEYS SORT a STORE b
            COMMAND GETKEYS ZUNIONSTORE a 2 b c; COMMAND GETKEYS ZUNION 9 a; COMMAND GETKEYS PING a; COMMAND GETKEYS GET a b
            COMMAND GETKEYS nothing a; COMMAND GETKEYS GET; SET selected 1; MULTI; PING; RESET; EXEC; GET selected; CLIENT GETNAME
            CONFIG GET save; SUBSCRIBE a; PING; PING a; RESET; PING"""
        reference = self.enterContext(redis.client())
        for protocol in (2, 3):
            hellos = [re.sub(r"b'id', \d+|7\.0\.\d+", "", str(client("HELLO", protocol))) for client in (self.client, reference)]
            self.assertEqual(*hellos)
            for command in re.split("[;\n]", commands):
                with self.subTest(command, protocol=protocol):
                    self.assertEqual(self.client(*command.split()), reference(*command.split()))

    def compare(self, commands):
        reference = self.enterContext(redis.client())
        for command in commands:
            with self.subTest(command):
                self.assertEqual(self.client(*command), reference(*command))

    def test_cluster_probes_find_a_standalone_server(self):
        commands = "CLUSTER SLOTS; CLUSTER NODES; CLUSTER KEYSLOT a; CLUSTER; READONLY; READWRITE; ASKING; MULTI; CLUSTER INFO; PING; EXEC"
        self.compare(command.split() for command in commands.split(";"))

    def test_config_get_keeps_the_spelling_of_a_name(self):
        self.compare(("CONFIG", "GET", *names) for names in (["Databases"], ["DATABASES", "databases"], ["DATA*", "DATABASES"]))

    def test_config_set_checks_ranges_and_duplicates(self):
        for name, default in (("set-max-intset-entries", 512), ("list-compress-depth", 0), ("list-max-listpack-size", -2)):
            for values in ([-1], [2**31], [-2**31 - 1], [1, name, 2], [default]):
                self.compare([("CONFIG", "SET", name, *values), ("CONFIG", "GET", name)])

    def test_command_table_matches_redis(self):
        ours = self.client("COMMAND")
        self.assertEqual(len(ours), self.client("COMMAND", "COUNT"))
        self.assertEqual(self.client("COMMAND", "DOCS")[::2], [entry[0] for entry in ours])
        with redis.client() as reference:
            theirs = {entry[0]: entry for entry in reference("COMMAND")}
        theirs[b"zrank"][1] = theirs[b"zrevrank"][1] = -3  # since Redis 7.2 added WITHSCORE
        own = {entry[0] for entry in ours} - theirs.keys()
        self.assertEqual({name.decode().upper() for name in own}, NEWER | {"IMPORT", "WAITAOF"})
        for entry in (entry for entry in ours if entry[0] not in own):
            with self.subTest(entry[0]):
                self.assertEqual(*[(each[1], "write" in each[2]) for each in (entry, theirs[entry[0]])])
        page = output_of(gateway.command[0], "commands")
        patterns = re.findall("`(.*?)`", page.partition("## Unsupported commands")[2].lower())
        documented = {name for pattern in patterns for name in fnmatch.filter(theirs, pattern.encode())}
        self.assertEqual(documented, theirs.keys() - {entry[0] for entry in ours})

    def test_config_set_refuses_a_change_of_behavior(self):
        for name, value in (("maxmemory", 1), ("maxmemory-policy", "allkeys-lru")):
            self.assertIn("cannot change", self.client("CONFIG", "SET", "list-compress-depth", 3, name, value).text)
        self.assertEqual(self.client("CONFIG", "GET", "list-compress-depth")[1], b"0")

    def test_info_and_time(self):
        expected = {"redis_version": "7.0.15", "redis_mode": "standalone", "role": "master", "loading": "0",
                    "maxmemory_policy": "noeviction", "tcp_port": str(gateway.port), "process_id": str(gateway.process.pid)}
        self.assertLessEqual(expected.items(), info(self.client).items())
        self.assertRegex(info(self.client, "memory")["used_memory_peak_human"], r"\A\d+\.\d\d[MG]\Z")
        self.assertTrue(int(time.time()) <= int(self.client("TIME")[0]) <= time.time())

    def test_list_unblock_and_kill(self):
        other = self.enterContext(gateway.client())
        *_, number = other.pipeline([("CLIENT", "SETNAME", "worker"), ("CLIENT", "SETINFO", "LIB-NAME", "test"), ("SELECT", 2),
                                     ("CLIENT", "ID")])
        other.send("BLPOP", "nothing", 0)
        expected = {"name": "worker", "lib-name": "test", "db": "2", "flags": "b", "cmd": "blpop"}
        wait_until(lambda: expected.items() <= client_list(self.client, "ID", number)[0].items(), "the client is listed as blocked")
        self.assertEqual(self.client("CLIENT", "UNBLOCK", number, "ERROR"), 1)
        self.assertEqual(other.read(), Error("UNBLOCKED client unblocked via CLIENT UNBLOCK"))
        self.assertEqual(self.client("CLIENT", "KILL", "ID", number), 1)
        self.assertRaises(ConnectionError, other.read)
        own = self.client("CLIENT", "ID")
        self.assertEqual(self.client("CLIENT", "KILL", "ID", own), 0)
        self.assertEqual(self.client("CLIENT", "KILL", "ID", own, "SKIPME", "no"), 1)
        self.assertRaises(ConnectionError, self.client.read)


class Tools(unittest.TestCase):
    def run_tool(self, program, *arguments, stdin=b""):
        return output_of(program, "-h", "127.0.0.1", "-p", str(gateway.port), *arguments, stdin=stdin)

    def test_redis_cli(self):
        keys = [f"piped:{i}" for i in range(200)]
        data = b"".join(encode("SET", key, 1) for key in keys)
        self.assertIn("errors: 0, replies: 200", self.run_tool("redis-cli", "--pipe", stdin=data))
        self.assertCountEqual(self.run_tool("redis-cli", "--scan", "--pattern", "piped:*").split(), keys)
        for protocol in ("-2", "-3"):
            self.assertRegex(self.run_tool("redis-cli", protocol, stdin=b"help client kill\nPING\n"), "(?s)same user.*PONG")

    def test_redis_benchmark(self):
        output = self.run_tool("redis-benchmark", "--dbnum", "1", "-n", "40", "-c", "10", "--csv")
        self.assertIn("MSET", output)
        self.assertNotRegex(output, "(?i)error|warning")


if __name__ == "__main__":
    unittest.main()
