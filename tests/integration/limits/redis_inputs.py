"""The largest and slowest arguments of each Redis command.

In a template, S, L, H, E, Z and X are a large string, list, hash, set, sorted set and stream. D is a destination.
T is about the longest string that LCS accepts. BIG leaves space for a field name within the limit of an element.
Matching takes the product of two lengths, so GLOB is short enough to finish against LONG.
"""
from __future__ import annotations

import hashlib
import re
import subprocess

COUNT = 50_000
PREFIX = "greedy:"
SCRIPT = "local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 1e6) .. i end"
NUMBERS = list(range(1, COUNT + 1))
WORDS = {name: [PREFIX + name] for name in "SLHEZXTD"} | {f"{name}...": [PREFIX + name] * 20 for name in "SEZX"} | {
    "KEYS...": [f"{PREFIX}none:{number}" for number in NUMBERS], "N": [COUNT], "N...": NUMBERS, "0...": [0] * 20,
    "PAIRS...": [word for number in NUMBERS for word in (f"{PREFIX}pair:{number}", number)],
    "POINTS...": [word for number in NUMBERS for word in (number % 180, number % 83, number)],
    "FIELDS...": [word for number in NUMBERS for word in ("GET", "u8", number * 2500)],
    "BIG": [b"a" * 7_999_000], "HUGE": [b"a" * (512 << 20)], "GLOB": [b"*" + b"a" * 300 + b"b"], "LONG": [b"a" * 600_000],
    "LARGE": [b"a" * (40 << 20)],
    "MAX": [2**31], "LATER": [4 * 10**12], "GROW": [SCRIPT], "SHA": [hashlib.sha1(SCRIPT.encode()).hexdigest()],
    "SPIN": ["while true do end"], "SOURCE": ["local a " + "a = 1 " * 10**6], "REPEATS": [-10**7], "TEXT": [b"ab" * 5500],
    "DOUBLE": ["local s = 'x' while true do s = s .. s end"], "REHASH": ["local t = {} for i = 1, 1e9 do t[-i] = i end"],
    "BACKTRACK": ["return string.find(string.rep('a', 1e5), string.rep('a*', 20) .. 'b')"],
}
FIXTURES = {"S": ["SETRANGE S 8000000 BIG"], "L": ["RPUSH L N..."], "H": ["HSET H N... LONG 1 a BIG"], "E": ["SADD E N... LONG"],
            "Z": ["ZADD Z N... 0 LONG"], "X": ["XADD X 1 N...", "XADD X 2 a BIG"], "T": ["SET T TEXT"]}

# Commands: arguments; other arguments
TEMPLATES = """
COPY: S D REPLACE
DEL, EXISTS, TOUCH, UNLINK, WATCH: KEYS...
EXPIRE, EXPIREAT, PEXPIRE: H MAX
PEXPIREAT: H LATER
EXPIRETIME, PEXPIRETIME, PERSIST, PTTL, TTL, TYPE, MEMORY USAGE, HGETALL, HKEYS, HLEN, HVALS: H
OBJECT ENCODING, OBJECT FREQ, OBJECT IDLETIME, OBJECT REFCOUNT: H
KEYS, PUBSUB CHANNELS, PUBSUB SHARDCHANNELS, CONFIG GET: GLOB
MOVE: S 1
RENAME, RENAMENX: S D
SCAN: 0 MATCH GLOB COUNT MAX
SORT, SORT_RO: L BY greedy:none:* GET greedy:none:*; L ALPHA
APPEND, GETSET, SETNX: S BIG
SET: D BIG; D LARGE; D HUGE
PSETEX, SETEX: D MAX BIG
DECR, INCR, GET, GETDEL, GETEX, STRLEN, BITCOUNT: S
DECRBY, INCRBY, INCRBYFLOAT, GETBIT: S MAX
GETRANGE, SUBSTR: S 0 -1
LCS: T T
MGET: S...; KEYS...
MSET, MSETNX: PAIRS...
SETRANGE: D 536870911 a
SETBIT: D 4294967295 1
BITFIELD, BITFIELD_RO: S FIELDS...
BITOP: XOR D S...
BITPOS: S 1
BLPOP, BRPOP, BZPOPMAX, BZPOPMIN: KEYS... 0.2
BLMOVE: L D LEFT RIGHT 0.2
LMOVE: L D LEFT RIGHT
BRPOPLPUSH: L D 0.2
RPOPLPUSH: L D
BLMPOP: 0.2 N KEYS... LEFT; 0.2 1 L LEFT COUNT N
BZMPOP: 0.2 N KEYS... MIN; 0.2 1 Z MIN COUNT N
LMPOP: 1 L LEFT COUNT N
ZMPOP: 1 Z MIN COUNT N
LINDEX, LPOP, RPOP, LPOS: L N
LINSERT: L AFTER N BIG
LLEN: L
LPUSH, LPUSHX, RPUSH, RPUSHX: L N... BIG
LRANGE, LREM: L 0 N
LTRIM: L 1 1
LSET: L 0 BIG
HDEL, HMGET, HMSET, HSET: H N... a BIG
HEXISTS, HGET, HSTRLEN: H LONG
HINCRBY, HINCRBYFLOAT, HSETNX: H BIG 1
HEXPIRE, HEXPIREAT, HPEXPIRE: H MAX FIELDS N N...
HPEXPIREAT: H LATER FIELDS N N...
HEXPIRETIME, HPEXPIRETIME, HTTL, HPTTL, HPERSIST, HGETDEL: H FIELDS N N...
HGETEX: H PX 1 FIELDS N N...
HSETEX: H PX 1 FIELDS N N... N...
PFADD: D N... BIG
PFCOUNT, PFMERGE: KEYS...; S
PFDEBUG: GETREG S
GEOADD: Z POINTS...
GEODIST: Z LONG LONG
GEOHASH, GEOPOS: Z N...
GEORADIUS, GEORADIUS_RO: Z 0 0 MAX km WITHCOORD WITHDIST DESC
GEORADIUSBYMEMBER, GEORADIUSBYMEMBER_RO: Z LONG MAX km COUNT N
GEOSEARCH: Z FROMLONLAT 0 0 BYBOX MAX MAX km ASC
GEOSEARCHSTORE: D Z FROMLONLAT 0 0 BYRADIUS MAX km STOREDIST
HRANDFIELD: H REPEATS WITHVALUES
HSCAN: H 0 MATCH GLOB COUNT MAX
SADD, SMISMEMBER, SREM: E N... BIG
SCARD, SMEMBERS: E
SDIFF, SINTER, SUNION: E...
SDIFFSTORE, SINTERSTORE, SUNIONSTORE: D E...
SINTERCARD: 20 E...
SISMEMBER: E BIG
SMOVE: E D LONG
SPOP: E N
SRANDMEMBER: E REPEATS
SSCAN: E 0 MATCH GLOB COUNT MAX
ZADD, ZMSCORE, ZREM: Z N...
ZCARD: Z
ZCOUNT, ZRANGE, ZREVRANGE, ZRANGEBYSCORE, ZREMRANGEBYRANK, ZREMRANGEBYSCORE: Z 1 N
ZREVRANGEBYSCORE: Z N 0
ZDIFF, ZINTER, ZINTERCARD, ZUNION: 20 Z...
ZDIFFSTORE, ZINTERSTORE, ZUNIONSTORE: D 20 Z...
ZINCRBY: Z 1 LONG
ZLEXCOUNT, ZRANGEBYLEX, ZREMRANGEBYLEX: Z - +
ZREVRANGEBYLEX: Z + -
ZPOPMAX, ZPOPMIN: Z N
ZRANDMEMBER: Z REPEATS WITHSCORES
ZRANGESTORE: D Z 0 N
ZRANK, ZREVRANK, ZSCORE: Z LONG
ZSCAN: Z 0 MATCH GLOB COUNT MAX
XADD: X * a BIG
XDEL: X N...
XINFO GROUPS, XINFO STREAM, XLEN: X
XRANGE: X - +
XREVRANGE: X + -
XREAD: STREAMS X... 0...; BLOCK 200 STREAMS KEYS... N...
XSETID: X MAX
XTRIM: X MAXLEN 0
PSUBSCRIBE, SUBSCRIBE, SSUBSCRIBE, PUNSUBSCRIBE, UNSUBSCRIBE, SUNSUBSCRIBE, PUBSUB NUMSUB, PUBSUB SHARDNUMSUB: N...
PUBLISH, SPUBLISH: 1 BIG
SCRIPT LOAD: SOURCE; GROW
EVALSHA, EVALSHA_RO: SHA 0
EVAL: GROW 0; SPIN N KEYS...
EVAL_RO: BACKTRACK 0; DOUBLE 0; REHASH 0; SOURCE 0
SCRIPT EXISTS, COMMAND DOCS, COMMAND INFO, INFO, CONFIG SET: N...
AUTH, CLIENT SETNAME, ECHO, PING, FUNCTION: BIG
CLIENT SETINFO: LIB-NAME BIG
HELLO: 3 SETNAME BIG
CLIENT KILL: ID MAX
CLIENT LIST: ID N...
CLIENT UNBLOCK: MAX
CLIENT TRACKING: ON BCAST PREFIX BIG; ON BCAST PREFIX greedy:
CLIENT CACHING, CLIENT NO-EVICT, CLIENT NO-TOUCH, CLIENT REPLY: BIG
CLIENT PAUSE: 200
CLIENT GETREDIR, CLIENT TRACKINGINFO, CLIENT UNPAUSE:
SELECT: 15
WAIT: MAX 200
COMMAND GETKEYS: MSET PAIRS...
COMMAND LIST: FILTERBY PATTERN GLOB
DBSIZE, RANDOMKEY, PUBSUB NUMPAT, SCRIPT FLUSH, SCRIPT KILL, ACL WHOAMI, CLIENT GETNAME, CLIENT ID, CLIENT INFO, QUIT, RESET:
COMMAND, COMMAND COUNT, CONFIG RESETSTAT, ROLE, TIME, MULTI, EXEC, DISCARD, UNWATCH, FLUSHDB, FLUSHALL:
OBJECT HELP, XINFO HELP, PUBSUB HELP, SCRIPT HELP, ACL HELP, CLIENT HELP, COMMAND HELP, CONFIG HELP, MEMORY HELP:
"""
BEFORE = {"EXEC": ["MULTI", *["GET S"] * 1000], "DISCARD": ["MULTI", *["SET D BIG"] * 16], "UNWATCH": ["WATCH KEYS..."]}


def expand(template):
    return [item for word in template.split() for item in WORDS.get(word, [word])]


def pipelines():
    """Yields each command's name, and the templates to send. The last one is that command."""
    for line in TEMPLATES.strip().splitlines():
        names, _, arguments = line.partition(":")
        for name in names.split(", "):
            for choice in arguments.split(";"):
                yield name, [*BEFORE.get(name, []), name + choice]


def supported(bin_dir):
    text = subprocess.run([bin_dir / "shardkv-redis", "commands"], capture_output=True, text=True, check=True).stdout
    lists = re.findall(r"^## .*\n\n((?:`[A-Z_ -]+`,?\s)+)$", text, re.MULTILINE)
    return set(re.findall("`(.*?)`", "".join(lists)))
