"""Values in every RDB encoding. As a program, it saves them with each real server into tests/fuzz/corpus/rdb."""
import pathlib
import shutil

from redis_gateway import Error, Redis

FIXTURES = pathlib.Path(__file__).parents[3] / "fuzz/corpus/rdb"
SERVERS = {"redis-6.2": "6.2", "redis-7.0": None, "redis-7.2": "7.2", "redis-7.4": "7.4", "valkey-9": "valkey"}
FOOTER_BYTES = 10
LATER_MS = 8 * 10**12
INTEGERS = [0, 12, 13, *(sign * 2**bits - less for bits in (7, 12, 15, 23, 31) for sign in (1, -1) for less in (0, 1)), -2**63]
LONG = "long" * 80
SCORES = ["-inf", "a", -1.5, 7, 0, "", 0, "b", 5000, "c", "5e-324", "d", "1e308", "e", "inf", "f"]
SMALL = [
    ["MSET", "", "", b"\0\xff\r\n", b"\xff\0", "compressed", LONG, -100, 30000, "integer", -2**31],
    ["SET", "expiring", "v", "PXAT", LATER_MS], ["RPUSH", "list", *INTEGERS, "", LONG * 60, LONG, "01", "01"],
    ["SADD", "set:16", 1, -2], ["SADD", "set:32", 1, -2**20], ["SADD", "set:64", 1, 2**63 - 1],
    ["SADD", "set:packed", "a", "", 1], ["SADD", "set", LONG, 1, ""],
    ["ZADD", "zset:packed", *SCORES], ["ZADD", "zset", *SCORES, 1, LONG],
    ["HSET", "hash:packed", "z", 1, "", "", 5, "a"], ["HSET", "hash", "z", LONG, 5, 6],
    ["XADD", "stream:empty", "MAXLEN", 0, 5, "f", "v"], ["XADD", "stream:plain", 1, "f", "v"],
    *(["XADD", "stream", *entry] for entry in (["1-9", "f", 1, 2, "v"], ["2-0", "f", "", 2, LONG], [3, "f", 3], [70000, "g", 4, "g", 5],
                                               [f"{2**64 - 1}-{2**63}", "f", 1, 3, 1])),
    ["XGROUP", "CREATE", "stream", "new", "$"], ["XGROUP", "CREATE", "stream", "busy", 0],
    *(["XREADGROUP", "GROUP", "busy", name, "COUNT", 1, "STREAMS", "stream", ">"] for name in ("ann", 7, "ann")),
    ["XCLAIM", "stream", "busy", "ann", 0, 3, "TIME", 1000, "RETRYCOUNT", 300],
    ["XGROUP", "CREATECONSUMER", "stream", "new", "ann"], ["XDEL", "stream", 3],
]
FIELD_TTLS = [command for key, value in (("ttls:packed", 1), ("ttls", LONG)) for command in (
    ["HSET", key, "a", value, "b", 2, "c", 3], ["HPEXPIREAT", key, LATER_MS + 5, "FIELDS", 1, "a"],
    ["HPEXPIREAT", key, LATER_MS, "FIELDS", 1, "c"])]
WIDE = [f"{number:0100}" for number in range(4500)]  # several parts of the writer, and three levels of a tree
LARGE = [
    ["SETRANGE", "large:string", 700_000, "end"], ["RPUSH", "large:list", *WIDE], ["SADD", "large:set", *WIDE],
    ["HSET", "large:hash", *WIDE], ["ZADD", "large:zset", *(word for at, name in enumerate(WIDE) for word in (at % 7, name))],
    ["PFADD", "hyperloglog", *WIDE],
    ["EVAL", "for i, value in ipairs(ARGV) do redis.call('XADD', KEYS[1], i, i % 2, value) end", 1, "large:stream", *WIDE],
    ["XGROUP", "CREATE", "large:stream", "g", 0], ["XREADGROUP", "GROUP", "g", "c", "STREAMS", "large:stream", ">"],
    # The limits of a listpack's sizes and count.
    *(["XADD", "limits", size, "f", "x" * size] for size in (63, 64, 125, 126, 4095, 4096, 16377, 16378, 16379)),
    ["XADD", "limits", 99999, *["f"] * 66000],
]


def fill(client, commands):
    errors = [reply for reply in client.pipeline(commands) if isinstance(reply, Error)]
    assert not errors, errors


def pairs(reply):
    return dict(zip(reply[::2], reply[1::2], strict=True))


def stream_state(reply, ignored):
    return {name: [stream_state(each, ignored) for each in value] if name in (b"groups", b"consumers") else value
            for name, value in pairs(reply).items() if not name.startswith((b"radix-tree", b"active-time", *ignored))}


def contents(client, key, ignored=()):
    """A value in a form that is equal on every server. `ignored` names fields of XINFO."""
    return {"string": lambda: client("GET", key), "list": lambda: client("LRANGE", key, 0, -1),
            "set": lambda: set(client("SMEMBERS", key)), "hash": lambda: pairs(client("HGETALL", key)),
            "zset": lambda: [(name, float(score)) for name, score in pairs(client("ZRANGE", key, 0, -1, "WITHSCORES")).items()],
            "stream": lambda: stream_state(client("XINFO", "STREAM", key, "FULL", "COUNT", 0), ignored)}[client("TYPE", key)]()


def copy_and_compare(source, target, keys, ignored=()):
    assert keys
    for key in keys:
        reply = target("RESTORE", key, 0, source("DUMP", key), "REPLACE")
        assert reply == "OK", (key, reply)
        actual, expected = contents(target, key, ignored), contents(source, key, ignored)
        assert actual == expected, f"{key}: {actual!r:.2000}\ninstead of {expected!r:.2000}"


def save_fixtures():
    # These flags add optional records, and remove a checksum.
    flags = {"6.2": ["--maxmemory-policy", "allkeys-lru"], "7.2": ["--maxmemory-policy", "allkeys-lfu", "--rdbchecksum", "no"]}
    for name, version in SERVERS.items():
        with Redis(*flags.get(version, []), version=version) as server, server.client() as client:
            if version != "6.2":
                fill(client, [["FUNCTION", "LOAD", "#!lua name=sample\nredis.register_function('one', function() return 1 end)"]])
            fill(client, SMALL)
            if version in ("6.2", "7.4"):
                for key in ("stream", "list", "zset:packed"):
                    (FIXTURES / f"{name}-{key.split(':')[0]}").write_bytes(client("DUMP", key)[:-FOOTER_BYTES])
            fill(client, [["SELECT", 15], *(FIELD_TTLS if version in ("7.4", "valkey") else []), ["SAVE"]])
            shutil.copyfile(f"{server.work}/dump.rdb", FIXTURES / f"{name}.rdb")


if __name__ == "__main__":
    save_fixtures()
