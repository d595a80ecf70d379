"""Functions: agreement with Redis, several gateways and groups, and the separation of users."""
import re
import subprocess
import unittest

from page_rows import MeteredGateway, await_value, count_auxiliary, parse_rows
from redis_gateway import Error, Redis, free_ports
from secured_cluster import SecuredCluster
from server_checks import metric

NOT_FOUND = Error("ERR Function not found")


def setUpModule():
    global cluster, directory, gateways, group_ports, tokens
    cluster = unittest.enterModuleContext(SecuredCluster(groups=()))
    directory = cluster.dir
    group_ports = free_ports(2)
    for group, port in enumerate(group_ports, 1):
        [replica] = cluster.new_group(group)
        replica.flags = [*replica.flags, f"--metrics=127.0.0.1:{port}"]
        cluster.add_group(group)
    cluster.ctl("user add root --role=admin")
    cluster.ctl("auth enable")
    tokens = {"root": cluster.ctl("user token root")}
    for name, prefix in (("ann", "0:ann:"), ("bob", "0:"), ("old", "0:old:")):
        for command in (f"role add {name}", f"role grant-permission {name} readwrite redis:{prefix}", f"user add {name} --role={name}"):
            cluster.ctl(command)
        tokens[name] = cluster.ctl(f"user token {name}")
    cluster.await_rules()
    gateways = [unittest.enterModuleContext(MeteredGateway(cluster, "--script-timeout=80s")) for _ in range(2)]
    for name in ("ann", "bob"):
        with gateways[0].client() as client:
            client("AUTH", tokens[name])
            prefix = re.search("'(.*)'", client(*load("return 1")).text)[1]
        cluster.ctl(f"role grant-permission {name} readwrite {prefix}")
        cluster.ctl(f"role grant-permission {name} read redis:{{function}}:shared")
    cluster.await_rules()


def load(body, name="lib", function="f", top=""):
    return "FUNCTION", "LOAD", "REPLACE", f"#!lua name={name}\n{top} redis.register_function('{function}', function(keys) {body} end)"


def export(name, *flags, code=None):
    path = directory / "dump.rdb"
    path.unlink(missing_ok=True)
    result = subprocess.run([gateways[0].command[0], "export", f"--from={tokens[name]}@127.0.0.1:{gateways[0].port}", *flags, path],
                            capture_output=True, text=True, check=False)
    assert code in (None, result.returncode), result
    return result.stderr, path.exists() and set(re.findall(rb"of_([a-z]{3})", path.read_bytes()))


class Functions(unittest.TestCase):
    def setUp(self):
        self.root, self.ann, self.bob, self.old = (self.connect(name) for name in tokens)
        for client in (self.root, self.ann, self.bob, self.old):
            self.assertEqual(client("FUNCTION", "FLUSH"), "OK")

    def connect(self, name, gateway=0):
        client = self.enterContext(gateways[gateway].client())
        self.assertEqual(client("AUTH", tokens[name]), "OK")
        return client

    def test_errors_and_payloads_agree_with_redis(self):
        redis = self.enterContext(self.enterContext(Redis()).client())
        heads = ("", "#!lua name=a", "#!lua\n", "#!lua name=\n", "#!js name=a\n", "#!lua name='a\n", "#!lua name=a b\n", "#!lua NAME=\"a\"\r\n")
        tops = ("(", "x = 1", "return math", "redis.call()", "redis.log()", "redis.x = 1", "local a = {} + 1")
        calls = ("()", "(1)", "({}, 1)", "('f', 1)", "{1}", "{[{}]=1}", "{flags=1}", "{function_name='f'}", "('-', redis.log)",
                 "{function_name=7, callback=redis.log, description=''}")
        codes = [*heads, *(f"#!lua name=a\n{top}" for top in (*tops, *(f"redis.register_function{call}" for call in calls)))]
        for command in (*(("FUNCTION", "LOAD", code) for code in codes), ("FUNCTION", "LIST"), ("FUNCTION", "RESTORE", "x"),
                        ("FUNCTION", "RESTORE", "x", "y"), load("error('x')", top="local a " * 99), ("FCALL", "F", 0), ("FCALL", "f", "x")):
            self.assertEqual(self.root(*command), redis(*command), command)
        ours, theirs = self.root("FUNCTION", "DUMP"), redis("FUNCTION", "DUMP")
        self.assertEqual([self.root("FUNCTION", "RESTORE", theirs, "FLUSH"), redis("FUNCTION", "RESTORE", ours, "FLUSH")], ["OK"] * 2)
        self.assertCountEqual(self.root("FUNCTION", "LIST", "WITHCODE"), redis("FUNCTION", "LIST", "WITHCODE"))

    def test_a_change_is_atomic_and_reaches_every_gateway(self):
        other = self.connect("ann", 1)
        for number in range(3):
            replies = self.ann.pipeline([("MULTI",), load(f"return {number}"), ("FCALL", "f", 0), ("EXEC",)])
            self.assertEqual([replies[-1], other("FCALL", "f", 0)], [[b"lib", number], number])
        self.assertIn("NOPERM", self.ann.pipeline([("MULTI",), load("return 9"), ("SET", "denied", 1), ("EXEC",)])[-1].text)
        self.assertEqual([self.root("FLUSHALL"), other("FCALL", "f", 0), self.root("DBSIZE")], ["OK", 2, 0])
        self.assertEqual([self.ann("FUNCTION", "DELETE", "lib"), other("FCALL", "f", 0)], ["OK", NOT_FOUND])

    def test_a_call_neither_compiles_nor_commits_across_groups(self):
        def costs():
            return [metric(gateways[0].metrics_port, "shardkv_redis_library_compile_total"),
                    *(metric(port, "shardkv_txn_part_prepared_total") for port in group_ports)]

        self.root(*load("return redis.call('INCR', keys[1])"))
        self.ann("FCALL", "f", 1, "ann:first")
        before = costs()
        self.assertEqual([self.ann("FCALL", "f", 1, f"ann:cost:{i}") for i in range(20)], [1] * 20)
        self.assertEqual(costs(), before)

    def test_old_code_never_sees_the_data_of_its_replacement(self):
        wait = "redis.log(redis.LOG_WARNING, 'waiting') repeat until redis.call('KEYS', 'go')[1] "
        self.root(*load(wait + "redis.call('SET', 'seen', redis.call('GET', 'go')) return 'old'"))
        self.root.send("FCALL", "f", 0)
        await_value(lambda: "waiting" in gateways[0].log(), True, 0.01)
        self.connect("root", 1).pipeline([("MULTI",), load("return 'new'"), ("SET", "go", 1), ("EXEC",)])
        self.assertEqual([self.root.read(), self.root("GET", "seen")], [b"new", None])

    def test_only_trusted_code_is_shared(self):
        self.ann(*load("return 'private'", "own", "g"))
        for client in (self.root, self.bob):
            self.assertEqual([client("FCALL", "g", 0), client("FUNCTION", "LIST")], [NOT_FOUND, []])
        self.root(*load("return 'shared'"))
        self.assertRegex(self.bob("FUNCTION", "DELETE", "lib").text, "^NOPERM")
        self.assertEqual([self.bob("FUNCTION", "FLUSH"), self.ann(*load("return 'replaced'"))], ["OK", b"lib"])
        self.assertEqual([client("FCALL", "f", 0) for client in (self.root, self.bob, self.ann)], [b"shared", b"shared", b"replaced"])
        self.root(*load("return 'later'", "later", "G"))
        self.assertEqual([library[1] for library in self.ann("FUNCTION", "LIST")], [b"lib", b"own"])
        self.assertEqual([self.old("FUNCTION", "LIST"), self.old("FUNCTION", "FLUSH")], [[], "OK"])
        self.assertIn("needs read permission", self.old("FCALL", "f", 0).text)

    def test_nothing_passes_between_users(self):
        self.root(*load("count = count + 1 return {count, type(rawget(_G, 'ARGV'))}", top="-- shardkv: unshared-variables\nlocal count = 0"))
        for client, count in ((self.ann, 1), (self.ann, 2), (self.bob, 1), (self.ann, 3)):
            client("EVAL", "", 0, "secret")
            self.assertEqual(client("FCALL", "f", 0), [count, b"nil"])

    def test_a_call_that_changes_its_library_has_no_effect(self):
        top = "local n, t, word, r = 0, {2, 1, nan = 0/0, {}}, ('ab'):gmatch('.'), redis t.t = t local m = 0 function t.add() m = m + 1 end"
        for change in ("n = 1", "t.add()", "t.x = 1", "t.nan = nil", "t[3] = {}", "t[3][t] = 1", "table.remove(t)", "setmetatable(t, {})",
                       "word()", "return t.add()", "coroutine.wrap(t.add)()", "xpcall(error, t.add)", "n = 1 error('x')"):
            self.ann(*load(f"if keys[1] then redis.call('SET', keys[1], 1) {change} end return {{n, #t, r.LOG_DEBUG}}", top=top))
            self.assertEqual(self.ann("FCALL", "f", 0), [0, 3, 0])
            refusal, *rest = self.ann.pipeline([("FCALL", "f", 1, "ann:changed"), ("FCALL", "f", 0), ("GET", "ann:changed")])
            self.assertIn("changed a variable", str(refusal), change)
            self.assertEqual(rest, [[0, 3, 0], None])

    def test_a_large_library_stays_loaded(self):
        self.root(*load("return tostring(t)", top="local t = {('x'):rep(5e6)}"))
        self.ann(*load("", "own", "g"))
        first = [client("FCALL", "f", 0) for client in (self.ann, self.bob)]
        self.assertEqual([client("FCALL", "f", 0) for client in (self.ann, self.bob) * 3], first * 3)
        self.ann(*load("", "lib", "h"))
        self.assertEqual(self.ann("FCALL", "f", 0), NOT_FOUND)

    def test_only_its_user_sees_and_kills_a_running_function(self):
        self.root(*load("redis.call('SET', keys[1], 1) while true do end"))
        caller = self.connect("ann")
        caller.send("FCALL", "f", 1, "ann:killed")
        await_value(lambda: (self.ann("FUNCTION", "STATS")[1] or [])[:2], [b"name", b"f"], 0.02)
        self.assertIsNone(self.bob("FUNCTION", "STATS")[1])
        for reply in (self.bob("FUNCTION", "KILL"), self.ann("SCRIPT", "KILL")):
            self.assertRegex(reply.text, "^NOTBUSY")
        self.assertEqual(self.ann("FUNCTION", "KILL"), "OK")
        self.assertIn("killed by user", caller.read().text)
        self.assertIsNone(self.ann("GET", "ann:killed"))

    def test_a_large_library_is_swept_and_restored(self):
        self.ann(*load("return #text", top=f"local text = '{'x' * 100_000}'"))
        cluster.ctl(f"backup {directory}/backup")
        self.ann("FUNCTION", "FLUSH")
        await_value(lambda: count_auxiliary(parse_rows(cluster.ctl(f"ls --hex {b'redis:{function}'.hex()}"))), {})
        cluster.ctl(f"restore {directory}/backup --rollback --yes --prefix=redis:")
        self.assertEqual(self.connect("ann", 1)("FCALL", "f", 0), 100_000)

    def test_an_export_has_what_its_user_may_read_and_names_the_rest(self):
        self.root.pipeline([load("", "of_all"), ("MSET", "ann:1", "of_ann", "b", "of_bob"), ("SELECT", 1), ("SET", "a", "of_one")])
        self.ann(*load("", "of_own", "g"))
        for arguments, message, contents in ((["root", "--share-functions"], r"other users \(1\)", b"all ann bob one own"),
                                             (["root"], "--own-functions.*--share-functions", b""),
                                             (["root", "--own-functions"], "^$", b"all ann bob one"), (["bob"], "in full: 0\n", b"all ann bob"),
                                             (["ann"], "NOPERM.*--prefix", b""), (["ann", "--prefix=ann:"], "in full: 0\n", b"all ann own")):
            errors, found = export(*arguments)
            self.assertRegex(errors, message)
            self.assertEqual(found, set(contents.split()) or False)

    def test_only_an_administrator_deletes_another_users_code(self):
        cluster.ctl("role grant-permission ann readwrite redis:script:")
        cluster.await_rules()
        self.ann(*load("return 1"))
        self.bob(*load("return 2"))
        sha = self.ann("SCRIPT", "LOAD", "return 'of ann'").decode()
        for command in ("FUNCTION", "SCRIPT"):
            self.assertRegex(self.bob(command, "FLUSH", "USER", "ann").text, "^NOPERM")
        self.assertEqual((self.ann("FCALL", "f", 0), sha in cluster.ctl("ls redis:script:")), (1, True))
        for command in ("FUNCTION", "SCRIPT"):
            self.assertEqual(self.root(command, "FLUSH", "USER", "ann"), "OK")
        self.assertEqual((self.ann("FCALL", "f", 0), sha in cluster.ctl("ls redis:script:")), (NOT_FOUND, False))
        self.assertEqual(self.bob("FCALL", "f", 0), 2)

    def test_an_administrator_exports_each_private_library_once(self):
        for client, names in ((self.ann, "abc"), (self.bob, "bcd"), (self.root, "c")):
            for name in names:
                client(*load(f"return '{name}'", name, name, " " * 600_000))
        self.assertIn("other users (3)", export("root", "--share-functions", code=0)[0])
        with Redis("--dir", str(directory)) as redis, redis.client() as client:
            await_value(lambda: client("PING"), "PONG", 0.02)
            self.assertEqual([client("FCALL", name, 0) for name in "abcd"], [b"a", b"b", b"c", b"d"])
        export("root", "--own-functions", code=0)
        expected = (directory / "dump.rdb").read_bytes()
        self.root.send("SYNC")
        self.assertEqual(self.root.file.read().lstrip(), b"$%d\r\n%s" % (len(expected), expected))

    def test_an_export_names_the_conflicting_libraries_that_it_leaves_out(self):
        self.ann(*load("return 1", "lib", "g"))
        self.bob(*load("return 2", "other", "F"))
        self.bob(*load("return 3", "third", "g"))
        self.root(*load("return 4"))
        export("root", "--own-functions", code=0)
        self.assertCountEqual(re.findall(r"left out: user:\w+, library '(.*)'", export("root", "--share-functions", code=1)[0]),
                              ["lib", "other"])
        with Redis("--dir", str(directory)) as redis, redis.client() as client:
            await_value(lambda: client("PING"), "PONG", 0.02)
            self.assertEqual([client("FCALL", name, 0) for name in "fg"], [4, 3])

    def test_private_libraries_are_bounded(self):
        first, second = (load("return 1", name, name, " " * 4_200_000) for name in "ab")
        self.assertEqual([self.ann(*first), self.ann(*first)], [b"a"] * 2)
        self.assertRegex(self.ann(*second).text, "^OOM .* 8 MiB")
        self.assertEqual([self.ann("FCALL", name, 0) for name in "ab"], [1, NOT_FOUND])


if __name__ == "__main__":
    unittest.main()
