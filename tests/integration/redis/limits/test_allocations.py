"""Stacks and the buffers of libraries stay within the limits on memory and address space."""
import re
import resource
import unittest
from pathlib import Path

from cluster import wait_until
from etcd_gateway import SmallCluster
from redis_gateway import Error, Gateway

MIB = 1 << 20


def stacks(gateway: Gateway) -> list[str]:
    """The guard pages of the fibers' stacks."""
    found = re.findall(r"^(\w+)-(\w+) ---p", Path(f"/proc/{gateway.process.pid}/maps").read_text(), re.MULTILINE)
    return [start for start, end in found if int(end, 16) - int(start, 16) == 64 * 1024]


class Allocations(unittest.TestCase):
    cluster: SmallCluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(SmallCluster())

    def start(self, *flags: str) -> Gateway:
        return self.enterContext(Gateway(self.cluster, "--script-timeout=80s", "--timeout=1m", *flags))

    def start_with_address_space(self, size: int) -> Gateway:
        gateway = self.start()
        if re.search("lib[at]san", Path(f"/proc/{gateway.process.pid}/maps").read_text()):
            self.skipTest("a sanitizer needs unlimited address space")
        gateway.kill()
        gateway.command = ["prlimit", f"--as={size}", *gateway.command]
        gateway.start()
        return gateway

    def test_library_buffers_count_towards_script_memory(self) -> None:
        client = self.enterContext(self.start("--script-memory=4MiB").client())
        shared = "local row, rows = {{}}, {{}} for i = 1, {} do row[{}] = {}; rows[i] = row end return #{}(rows)"
        for script in (
            shared.format(400, "-1.2345678901234e-300 * i", "-1.2345678901234e-300", "cjson.encode"),
            shared.format(500, "i", "-1.2345678901234e-300", "cjson.encode"),
            shared.format(600, "i", "0.1", "cmsgpack.pack"),
            "return #cjson.encode(('x'):rep(1.5e6))",
        ):
            with self.subTest(script):
                self.assertIn("memory limit", str(client("EVAL", script, 0)))
        self.assertEqual(client("EVAL", "return #cjson.decode(ARGV[1])", 0, "[" + '{"id":1,"name":"a"},' * 8000 + "1]"), 8001)

    def test_decoding_is_refused_before_it_exceeds_script_memory(self) -> None:
        gateway = self.start("--script-memory=64MiB")
        client = self.enterContext(gateway.client())
        text = "{" + ",".join(f'"{i:x}":"v{i:x}"' for i in range(700_000)) + "}"

        def peak() -> int:
            return int(Path(f"/proc/{gateway.process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) << 10

        self.assertEqual(client("EVAL", "return #ARGV[1]", 0, text), len(text))
        before = peak()
        self.assertIn("memory limit", str(client("EVAL", "cjson.decode(ARGV[1])", 0, text)))
        self.assertLess(peak() - before, 64 * MIB)

    def test_recursion_counts_towards_script_memory(self) -> None:
        client = self.enterContext(self.start("--script-memory=1MiB").client())
        script = """local s = {} for i = 1, 100 do s[i] = ('x'):rep(6000) .. i end
            local function f(n) if n > 0 then ('a'):gsub('a', function() f(n - 1) end) end end f(tonumber(ARGV[1]))"""
        self.assertIn("memory limit", str(client("EVAL", script, 0, 27)))
        self.assertIsNone(client("EVAL", script, 0, 1))

    def test_the_deepest_recursion_leaves_room_for_commands_and_libraries(self) -> None:
        client = self.enterContext(self.start().client())
        for work in ("redis.call('incr', 'depth') redis.call('keys', 'd*')", "loadstring('return ' .. ('function() return '):rep(190))",
                     "cjson.decode_max_depth(1e9) pcall(cjson.decode, ('['):rep(2300))", r"pcall(cmsgpack.unpack, ('\145'):rep(1e4))",
                     "cjson.encode_max_depth(1e9) local t = {} for i = 1, 1000 do t = {t} end pcall(cjson.encode, t)"):
            with self.subTest(work):
                self.assertIn("stack overflow", str(client("EVAL", f"local function f() {work}; ('a'):gsub('a', f) end f()", 0)))
        self.assertEqual(client("EVAL", "return #cjson.encode(cjson.decode(('['):rep(1000) .. '1' .. (']'):rep(1000)))", 0), 2001)

    def test_commands_wait_for_stacks(self) -> None:
        gateway = self.start_with_address_space(1024 * MIB)
        _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
        clients = []
        for _ in range(1200):
            clients.append(self.enterContext(gateway.client()))
            self.assertEqual(clients[-1]("PING"), "PONG")
        with self.cluster.stopped_group():
            for number, client in enumerate(clients):
                client.send("GET", f"absent{number}")
            wait_until(lambda: len(stacks(gateway)) > 100, "the commands have started")
        self.assertEqual([client.read() for client in clients], [None] * len(clients))

    def test_the_budget_fits_the_address_space(self) -> None:
        gateway = self.start_with_address_space(1024 * MIB)
        client = self.enterContext(gateway.client())
        reply = client("EVAL", "return #cjson.encode(ARGV[1])", 0, "x" * (30 * MIB))
        self.assertIsInstance(reply, Error)
        self.assertRegex(reply.text, "^OOM")
        self.assertRegex(str(client("EVAL", "local t = {} for i = 1, 200 do t[i] = ARGV[1] .. i end", 0, "x" * MIB)), "OOM")
        self.assertEqual(client("PING"), "PONG")


if __name__ == "__main__":
    unittest.main()
