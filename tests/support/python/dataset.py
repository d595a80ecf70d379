"""Sample data of all types, and a dump that compares equal on Redis and on a gateway."""
import random

EXPIRY_MS = 4_000_000_000_123
BINARY = bytes(range(256))


def run_all(client, commands):
    for first in range(0, len(commands), 1000):
        for reply in client.pipeline(commands[first:first + 1000]):
            assert isinstance(reply, (str, bytes, int)), reply


def write_all_types(client, prefix, length, expiry_ms=None):
    """Writes one key of each type, with `length` elements."""
    rng = random.Random(length)
    members = [rng.randbytes(20) for _ in range(length)]
    commands = [
        ("SET", prefix + b"string", rng.randbytes(300 * length)),
        ("RPUSH", prefix + b"list", *members),
        ("SADD", prefix + b"set", *members),
        ("HSET", prefix + b"hash", *(part for member in members for part in (member, member[::-1]))),
        ("ZADD", prefix + b"zset", *(part for member in members for part in (rng.random(), member))),
        *(("XADD", prefix + b"stream", f"{1 + i // 3}-{i % 3}", "f", member) for i, member in enumerate(members)),
    ]
    if expiry_ms:
        commands += [("PEXPIREAT", command[1], expiry_ms) for command in commands[:6]]
    run_all(client, commands)


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


def read_stream(client, key):
    info = pairs(client("XINFO", "STREAM", key))
    return client("XRANGE", key, "-", "+"), info[b"last-generated-id"], info[b"entries-added"], info[b"max-deleted-entry-id"]


READERS = {
    "string": lambda client, key: client("GET", key),
    "list": lambda client, key: client("LRANGE", key, 0, -1),
    "set": lambda client, key: set(client("SMEMBERS", key)),
    "hash": lambda client, key: pairs(client("HGETALL", key)),
    "zset": lambda client, key: [(member, float(score)) for member, score in pairs(client("ZRANGE", key, 0, -1, "WITHSCORES")).items()],
    "stream": read_stream,
}


def dump(server, pattern="*", expiry=lambda client, key: client("PEXPIRETIME", key)):
    """Maps (database, key) to (type, expiry, value)."""
    found = {}
    with server.client() as client:
        for db in range(16):
            assert client("SELECT", db) == "OK"
            for key in client("KEYS", pattern):
                kind = client("TYPE", key)
                found[db, key] = kind, expiry(client, key), READERS[kind](client, key)
    return found


def differing_keys(one, other):
    return sorted(key for key in one.keys() | other.keys() if one.get(key) != other.get(key))
