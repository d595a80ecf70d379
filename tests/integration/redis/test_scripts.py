"""Lua scripts: agreement with Redis, the sandbox, the limits, and several gateways."""
import hashlib
import random
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster, wait_until
from redis_gateway import BIN_DIR, Error, Gateway, Redis

NOSCRIPT = Error("NOSCRIPT No matching script. Please use EVAL.")
WRITE = "redis.call('set', KEYS[1], 'written') "
SHARED_TABLES = "local t = {} for i = 1, 14 do t = {t, t, t, t, t, t, t, t} end "
CATCHERS = ("{}", "pcall(function() {} end)", "xpcall(function() {} end, tostring)", "xpcall(error, function() {} end)",
            "coroutine.resume(coroutine.create(function() {} end))")


def setUpModule():
    global cluster, gateway, small, hurried, redis
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))
    gateway = unittest.enterModuleContext(Gateway(cluster, "--script-timeout=80s"))
    small = unittest.enterModuleContext(Gateway(cluster, "--script-timeout=80s", "--script-memory=4MiB"))
    hurried = unittest.enterModuleContext(Gateway(cluster, "--script-timeout=30ms"))
    redis = unittest.enterModuleContext(Redis())


class ScriptTest(unittest.TestCase):
    def setUp(self):
        self.client = self.connect(gateway)
        self.key = self.id()

    def connect(self, server):
        return self.enterContext(server.client())

    def assert_error(self, reply, pattern):
        self.assertIsInstance(reply, Error)
        self.assertRegex(reply.text, pattern)


class AgreementWithRedis(ScriptTest):
    def compare(self, commands):
        commands = list(commands)
        replies = zip(commands, self.client.pipeline(commands), self.connect(redis).pipeline(commands), strict=True)
        for command, reply, expected in replies:
            if command[0] != "HELLO":
                self.assertEqual(reply, expected, command)

    def compare_values(self, *expressions):
        self.compare(("EVAL", f"return {{{expression}}}", 0) for expression in expressions)

    def test_conversions_in_each_protocol(self):
        values = ("true", "false", "nil", "-3.9", "{1, {'a'}, nil, 2}", "{ok='a\\nb'}", "{err='X y'}", "{double=1.5}", "{map={a=1}}",
                  "{set={a=true}}", "{big_number='1\\n2'}", "{verbatim_string={format='md', string='x'}}", "type",
                  "redis.call('hgetall', 'h')", "redis.call('smembers', 's')", "redis.call('zscore', 'z', 'a')",
                  "redis.call('mget', 'none')", "redis.pcall('get', 'h')", "redis.call('echo', 0.1)", "redis.call('echo', 2^53)")
        scripts = [("EVAL", f"redis.setresp({version}) return {value}", 0) for version in (2, 3) for value in values]
        self.compare([("HSET", "h", "a", 1), ("SADD", "s", "a"), ("ZADD", "z", 1.5, "a"), *scripts, ("HELLO", 3), *scripts])

    def test_errors(self):
        scripts = ("", "return (", "error('x')", "error()", "error({err='A b'})", "\nreturn x", "x = 1", "redis.call()", "redis.call('no')",
                   "redis.call('get')", "redis.call('get', {})", "redis.call('multi')", "redis.call('eval', '', 0)", "redis.setresp(4)",
                   "return {pcall(redis.call, 'no')}", "return redis.error_reply('one')", "return redis.error_reply('-A b')",
                   "return redis.status_reply()", "redis.log(9, 'x')", "redis.call('del', 'none')", "redis.call('publish', 'c', 'm')",
                   "redis.call('xread', 'block', 0, 'streams', 'x', '$')", "#!lua", "#!js\n", "#!lua a\n", "#!lua flags=a\n",
                   "#!lua\nerror('x')", "#!lua flags=allow-oom,no-writes\nredis.call('del', 'none')", "coroutine.yield()")
        self.compare((name, script, 0) for name in ("EVAL", "EVAL_RO") for script in scripts)
        self.compare([("EVAL", "", -1), ("EVAL", "", 1), ("EVAL", "", "x"), ("EVALSHA", "a", 1), ("SCRIPT", "KILL"), ("SCRIPT", "FLUSH", "x"),
                      ("FUNCTION", "LIST"), ("FUNCTION", "FLUSH"), ("SCRIPT", "LOAD", "(")])

    def test_blocking_read_is_refused_inside_multi(self):
        options = ("BLOCK 0 STREAMS x $", "count 1 block x streams x $", "count x block 0 streams x $", "streams block $", "count 1 block")
        reads = [("EVAL", "return redis.call('Xread', unpack(ARGV))", 0, *words.split()) for words in options]
        self.compare([*reads, ("MULTI",), *reads, ("XREAD", *options[0].split()), ("EXEC",)])

    def test_error_keeps_earlier_effects_and_select_stays_inside(self):
        self.compare([("EVAL", WRITE + "redis.call('select', 1) error('x')", 1, self.key), ("GET", self.key)])

    def test_standard_functions(self):
        self.compare_values(
            "math.randomseed(7) or 0, math.random(1000), math.random(-5, 5), tostring(math.random())", "unpack({1, 2, 3}, 2)",
            "unpack({}, 0, 2^31 - 1)", "bit.tohex(255, -2^31), bit.tohex(255, 3), bit.tohex(1)", "('ab'):rep(2), (''):rep(5)",
            "(function(t) table.insert(t, 1, 9) table.insert(t, 4) table.remove(t, 2) table.sort(t) return t end)({3, 7, 1})",
            "load(('return 12'):gmatch('.'))()", "type(rawget(_G, 'redis')), type(next(bit))",
            "cjson.encode({1, {a=cjson.null}, nil, 'é/'})", "cjson.new().decode('[1, [\"a\"]]')", "cjson.decode('[')", "cjson.encode({[99]=1})")

    def test_cmsgpack(self):
        values = [f"{sign}2^{bits} + {delta}" for sign in ("", "-") for bits in (5, 7, 8, 15, 16, 31, 32) for delta in (-1, 0)]
        values += [f"('x'):rep({size})" for size in (0, 31, 32, 256, 65536)]
        values += ["0.5", "0.1", "{}", "{a={true, false}}", "{[2]=1}", "{('x'):rep(16):byte(1, -1)}", "nil"]
        self.compare_values(*(f"cmsgpack.pack({value}), cjson.encode(cmsgpack.unpack(cmsgpack.pack({value})))" for value in values),
                            "cmsgpack.unpack_limit('abc', 1, 1)", "cmsgpack.unpack_one('a')", r"cmsgpack.unpack('\146a')", r"cmsgpack.unpack('\193')")

    def test_struct(self):
        records = {">bBhH": "-1, 200, -300, 65000", "<i3I8l": "-5, 2^40, -2^40", "!4 bxid": "1, 2, 3.5", ">fd": "1.5, -8", "sBc0c2": "'a', 2, 'bc', 'def'"}
        for form, values in records.items():
            packed = f"struct.pack('{form}', {values})"
            self.compare_values(packed, f"struct.unpack('{form}', {packed})", f"struct.size('{form}')", f"struct.unpack('{form}', 'a')")

    def test_random_patterns(self):
        script = """local s, p, at, all = ARGV[1], ARGV[2], ARGV[3], {}
            local ok = pcall(function() for a, b in s:gmatch(p) do all[#all + 1] = {a, b} end end)
            return {ok, all, {pcall(s.find, s, p, at)}, {pcall(s.match, s, p)}, {pcall(s.gsub, s, p, '<%1%0%%>')},
                    {pcall(s.gsub, s, p, {a='A'}, at)}, {pcall(s.gsub, s, p, s.upper)}}"""
        parts = [*"aab..*+-?()^$[]%", "%a", "%D", "%z", "[a-c]", "[^%d]", "[]-]", "()", "(.-)", "(a*)", "(.(b?))", "%1", "%b()", "%f[%w]"]
        choose = random.Random(1)
        self.compare(("EVAL", script, 0, "".join(choose.choices("aaabb1 ()-\0", k=choose.randrange(10))),
                      "".join(choose.choices(parts, k=choose.randrange(6))), choose.randint(-3, 4)) for _ in range(2000))


class Sandbox(ScriptTest):
    def test_files_bytecode_and_finalizers_are_unavailable(self):
        for name in ("io", "os", "debug", "package", "require", "dofile", "loadfile", "print", "newproxy", "getfenv", "setfenv"):
            self.assert_error(self.client("EVAL", f"return {name}", 0), "nonexistent global")
        bytecode = self.client("EVAL", "return string.dump(function() end)", 0)
        for script in (bytecode, "assert(loadstring(ARGV[1]))", "assert(load(ARGV[1]:gmatch('.')))"):
            self.assert_error(self.client("EVAL", script, 0, bytecode), "bytecode is not allowed")

    def test_the_api_also_has_valkeys_name(self):
        self.assertEqual(self.client("EVAL", "server.call('set', KEYS[1], 'v') return server == redis", 1, self.key), 1)
        library = "#!lua name=valkey\nserver.register_function('fetch', function(keys) return server.call('get', keys[1]) end)"
        self.assertEqual(self.client("FUNCTION", "LOAD", library), b"valkey")
        self.assertEqual(self.client("FCALL", "fetch", 1, self.key), b"v")
        self.assert_error(self.client("FUNCTION", "LOAD", "#!lua name=eager\nserver.call('ping')"), "nonexistent")

    def test_no_reachable_table_is_writable(self):
        script = """local seen, count = {[KEYS]=true, [ARGV]=true}, 0
            local function visit(t)
                if type(t) ~= 'table' or seen[t] then return end
                seen[t], count = true, count + 1
                assert(not (pcall(function() t.x = 1 end) or pcall(rawset, t, 'x', 1) or pcall(setmetatable, t, {}) or pcall(table.insert, t, 1)))
                visit(getmetatable(t))
                visit((select(2, pairs(t))))
                for _, value in pairs(t) do visit(value) end
            end
            visit(_G) visit(getmetatable('')) return count"""
        self.assertEqual(self.client("EVAL", script, 0), 12)

    def test_settings_last_for_one_script(self):
        probe = "return {cjson.encode(1.2345), redis.call('get', 'none') == false, #ARGV, collectgarbage('setpause', 200)}"
        for change in ("cjson.encode_number_precision(2)", "redis.setresp(3)", "ARGV[1] = 1", "collectgarbage('setpause', 900)"):
            self.assertEqual(self.client.pipeline([("EVAL", change, 0), ("EVAL", probe, 0)]), [None, [b"1.2345", 1, 0, 200]])

    def test_deep_nesting_is_an_error(self):
        for script, error in {
            "local function f() f() end f()": "stack overflow",
            "local function f() ('a'):gsub('a', f) end f()": "stack overflow",
            "local function f() coroutine.wrap(f)() end f()": "stack overflow",
            "return " + "{" * 10000: "too many syntax levels",
            "('a'):rep(3e5):find(('a?'):rep(3e5))": "too complex",
            "cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e6))": "too many nested",
            "cjson.encode_max_depth(1e9) local t = {} t[1] = t cjson.encode(t)": "excessive nesting",
            r"cmsgpack.unpack(('\145'):rep(1e6))": "stack overflow",
        }.items():
            self.assert_error(self.client("EVAL", script, 0), error)


class Limits(ScriptTest):
    def assert_aborted(self, server, scripts, error):
        client = self.connect(server)
        for script in scripts:
            with self.subTest(script=script):
                self.assert_error(client("EVAL", f"{WRITE}; {script}", 1, self.key), error)
                self.assertIsNone(client("GET", self.key))

    def test_time_limit(self):
        self.assert_aborted(hurried, [
            *(catcher.format("while true do end") for catcher in CATCHERS), "('a'):rep(99):find(('a*'):rep(30) .. 'b')",
            "table.insert({}, -2^31 + 9, 1)", "for i = 1, 1e9 do redis.pcall('get', i) end", SHARED_TABLES + "return t",
            "loadstring('return ' .. ('a and '):rep(2e5) .. 'a')"], "time limit")

    def test_memory_limit(self):
        self.assert_aborted(small, [
            *(catcher.format("string.rep('x', 1e9)") for catcher in CATCHERS), SHARED_TABLES + "cjson.encode(t)", SHARED_TABLES + "cmsgpack.pack(t)",
            "cjson.encode_sparse_array(false, 0) cjson.encode({[2e9]=1})", "cjson.decode('[' .. ('[],'):rep(2e5) .. '1]')"], "memory limit")

    def test_time_limit_covers_slow_instructions(self):
        client = self.connect(hurried)
        comparisons = "local a, b = ARGV[1], ARGV[2] " + "if a < b then end " * 25
        for catcher in CATCHERS:
            self.assert_error(client("EVAL", catcher.format(comparisons), 0, bytes(2_000_000), bytes(2_000_001)), "time limit")

    def test_endless_loop_of_waiting_commands_stops(self):
        server = self.enterContext(Gateway(cluster, "--timeout=500ms", "--script-timeout=80s"))
        client = self.connect(server)
        script = WRITE + "while true do redis.call('keys', '*') end"
        self.assert_error(client("EVAL", script, 1, self.key), "^TRYAGAIN")
        self.assertIsNone(self.client("GET", self.key))

    def test_memory_limit_covers_replies_and_json_escapes(self):
        self.client("SET", "wide", "x" * 100_000)
        self.assert_aborted(small, ["local keys = {} for i = 1, 100 do keys[i] = 'wide' end redis.call('mget', unpack(keys))",
                                    r"local s = ('\0'):rep(4e5) pcall(cjson.encode, {s, s, s, s, type})"], "memory limit")

    def test_garbage_does_not_count(self):
        script = "local t = {} for i = 1, 2000 do t[i % 300] = ('x'):rep(9000) .. i end return 1"
        self.assertEqual(self.connect(small)("EVAL", script, 0), 1)

    def test_failed_transaction_cannot_be_caught(self):
        self.assert_aborted(gateway, [catcher.format("redis.pcall('set', ('k'):rep(5000), 1)") for catcher in CATCHERS], "key")

    def test_kill_discards_writes(self):
        self.client.send("EVAL", WRITE + "while true do pcall(function() while true do end end) end", 1, self.key)
        other = self.connect(gateway)
        wait_until(lambda: other("SCRIPT", "KILL") == "OK", "the script is running")
        self.assert_error(self.client.read(), "killed by user")
        self.assertIsNone(other("GET", self.key))

    def test_waiting_for_the_cluster_or_a_state_does_not_count(self):
        server = self.enterContext(Gateway(cluster, "--script-timeout=1s"))
        clients = [self.connect(server) for _ in range(150)]  # more than there are Lua states
        with cluster.stopped_group():
            for number, client in enumerate(clients):
                client.send("EVAL", "redis.call('get', KEYS[1]) return tonumber(ARGV[1])", 1, f"absent{number}", number)
            time.sleep(1.5)  # an outage longer than the limit
        self.assertEqual([client.read() for client in clients], list(range(150)))

    def test_compiled_scripts_are_evicted(self):
        sizes_kib = [self.client("EVAL", f"local s = '{number}{'x' * 200_000}' return collectgarbage('count')", 0) for number in range(60)]
        self.assertLess(max(sizes_kib), 6000)


class SeveralGateways(ScriptTest):
    def test_loaded_script_is_shared_and_durable_until_flushed(self):
        with Gateway(cluster) as first:
            sha = self.connect(first)("SCRIPT", "LOAD", "return 'shared'")
        self.assertEqual(self.client.pipeline([("MULTI",), ("EVALSHA", sha, 0), ("EXEC",)])[-1], [b"shared"])
        self.assertEqual(self.connect(small)("SCRIPT", "EXISTS", sha, "0" * 40), [1, 0])
        self.assertEqual(self.client.pipeline([("SCRIPT", "FLUSH"), ("EVALSHA", sha, 0)]), ["OK", NOSCRIPT])
        commands = [("MULTI",), ("SCRIPT", "LOAD", "return 'shared'"), ("EVALSHA", sha, 0), ("EXEC",)]
        self.assertEqual(self.client.pipeline(commands)[-1], [sha, b"shared"])

    def test_stored_script_must_match_its_sha1(self):
        sha = hashlib.sha1(b"return 41").hexdigest()
        for source, reply in (("return 666", NOSCRIPT), ("return 41", 41)):
            self.assertEqual(cluster.ctl_as_gateway("put", f"redis:script:{sha}", source).returncode, 0)
            self.assertEqual(self.client("EVALSHA", sha, 0), reply)

    def test_scripts_are_atomic(self):
        script = """local value = redis.call('get', KEYS[1]) or '0'
            for _, key in ipairs(KEYS) do assert((redis.call('getset', key, value + 1) or '0') == value) end
            return value + 1"""

        def count(client):
            return [client("EVAL", script, 4, "a", "b", "c", "d") for _ in range(25)]

        with ThreadPoolExecutor(4) as pool:
            counts = pool.map(count, [self.connect(server) for server in (gateway, small) * 2])
        self.assertCountEqual([number for numbers in counts for number in numbers], range(1, 101))


if __name__ == "__main__":
    unittest.main()
