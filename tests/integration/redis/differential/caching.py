"""A random conversation of a caching client and a writer on one server."""
import random

from redis_gateway import encode

MODES = ("", "NOLOOP", "OPTIN", "OPTOUT", "BCAST", "BCAST NOLOOP PREFIX a PREFIX b")
READS = ("GET K", "MGET K K", "PTTL K", "EXISTS K K", "LRANGE K 0 -1", "HGET K f", "TYPE K", "TOUCH K")
WRITES = ("SET K 1", "INCR K", "DEL K", "MSET K 1 K 2", "RPUSH K x", "LPOP K", "HSET K f 1", "SETNX K 1", "GETDEL K", "PERSIST K")
OTHERS = ("CLIENT CACHING YES", "CLIENT CACHING NO", "CLIENT TRACKINGINFO", "CLIENT GETREDIR", "PING", "GET")
MISTAKES = ("TRACKING MAYBE", "TRACKING ON PREFIX", "TRACKING ON PREFIX a", "TRACKING ON REDIRECT x", "TRACKING ON REDIRECT -1",
            "TRACKING ON OPTIN OPTOUT", "TRACKING ON BCAST OPTIN", "TRACKING ON BCAST PREFIX ab PREFIX abc", "CACHING MAYBE",
            "REPLY MAYBE", "NO-EVICT MAYBE", "PAUSE -1", "PAUSE x", "PAUSE 1 READ", "PAUSE 1 ALL x", "UNPAUSE x")


def exchange(client, commands):
    """Returns the replies and the invalidations, in order. Redis broadcasts only after a whole pipeline."""
    received = []
    for part in (commands, []):
        client.socket.sendall(b"".join(encode(*command) for command in [*part, ("CLIENT", "GETNAME")]))
        received += iter(client.read, b"end")
    return received


def conversation(server, mode, seed, steps):
    rng = random.Random(seed)

    def pick(*families):
        return [f"{rng.choice('aabc')}:{seed}" if word == "K" else word for word in rng.choice(rng.choice(families)).split()]

    with server.client() as reader, server.client() as writer:
        reader("HELLO", 3, "SETNAME", "end")
        yield [reader("CLIENT", *words.split()) for words in (f"TRACKING ON {mode}", *MISTAKES)]
        for _ in range(steps):
            write = pick(WRITES, READS)
            yield write, writer(*write), exchange(reader, [])
            commands = [pick(READS, READS, WRITES, OTHERS) for _ in range(3)]
            if rng.random() < 0.3:
                commands = [["MULTI"], *commands, ["EXEC"]]
            elif "BCAST" in mode:
                del commands[1:]
            yield commands, exchange(reader, commands)
