"""Sends the same random requests to Debian's etcd 3.4 and to two gateways, and compares replies, errors and events."""
import contextlib
import random
from collections import Counter, defaultdict

import etcd_client
import etcd_gateway
import grpc

# etcd's sort is stable only up to 12 keys. A lease with the longest key is revoked with implied deletes.
KEYS = [b"\0", b"a", b"a\0", b"a/1", b"a/2", b"ab", b"b", b"c" * 200, b"d" * 17000, b"\xff", b"\xff\xff"]
VALUES = [b"", b"\0", b"x", b"xy", b"\xfe", b"v" * 3000]
LEASES = [1, 2, 3, 2**63 - 1]
EVERYTHING = {"key": b"\0", "range_end": b"\0"}


class Requests(random.Random):
    """Generates the fields of requests, some of them invalid."""
    revision, compacted = 1, 0
    may_ignore = may_delete_all = True

    def sometimes(self, chance, **fields):
        return {name: value for name, value in fields.items() if self.random() < chance}

    def key(self):
        return self.choice(KEYS) if self.random() > 0.01 else b""

    def keys(self, range_chance):
        if self.random() > range_chance:
            return {"key": self.key()}
        low, high = sorted([self.key(), self.key()], reverse=self.random() < 0.1)
        return {"key": low, "range_end": self.choice([high, high + b"\0", b"\0"])}

    def some_revision(self):
        return self.choice([self.revision + self.randint(-8, 1), self.revision - self.randint(0, 8),
                            self.randint(self.compacted, self.revision), self.compacted + self.randint(-1, 1),
                            self.choice([-2, -1, 0, 1, 2**63 - 1])])

    def range(self):
        bounds = {f"{side}_{kind}_revision": self.some_revision() for side in ("min", "max") for kind in ("mod", "create")}
        return {**self.keys(0.8), **self.sometimes(0.1, keys_only=True, count_only=True, serializable=True, **bounds),
                **self.sometimes(0.3, revision=self.some_revision()),
                **self.sometimes(0.6, limit=self.choice([-1, 1, 1, 2, 3, 2**63 - 1]), sort_order=self.randrange(3),
                                 sort_target=self.randrange(5))}

    def put(self):
        return {"key": self.key(), **self.sometimes(0.7, value=self.choice(VALUES), prev_kv=True),
                **self.sometimes(0.25, lease=self.choice(LEASES)),
                **self.sometimes(0.1 * self.may_ignore, ignore_value=True, ignore_lease=True)}

    def delete_range(self):
        keys = self.keys(0.4)
        if keys.get("range_end") == b"\0" and not self.may_delete_all:
            del keys["range_end"]
        return {**keys, **self.sometimes(0.5, prev_kv=True)}

    def compare(self):
        operands = [{"version": self.randrange(4)}, {"create_revision": self.some_revision()},
                    {"mod_revision": self.some_revision()}, {"value": self.choice(VALUES)}, {"lease": self.choice(LEASES)}, {}]
        target = self.randrange(6)
        return {**self.keys(0.3), "target": target, "result": self.randrange(5),
                **(operands[target] if self.random() < 0.8 else self.choice(operands))}

    def operations(self, depth):
        if self.random() < 0.01:
            return self.choice([[{}], [{"request_range": {"key": b"a"}}] * self.randint(125, 129)])
        kinds = self.choices(["range", "put", "delete_range", "txn"], [3, 3, 1.5, 2 * (depth < 2)], k=self.randrange(4))
        return [{f"request_{kind}": self.txn(depth + 1) if kind == "txn" else getattr(self, kind)()} for kind in kinds]

    def txn(self, depth=0):
        if depth == 0:  # etcd crashes if an unbounded deletion removes the key of a later put with ignore_value.
            self.may_ignore = self.random() < 0.5
            self.may_delete_all = not self.may_ignore
        return {"compare": [self.compare() for _ in range(self.randrange(3))],
                "success": self.operations(depth), "failure": self.operations(depth)}

    def call(self, may_compact):
        lease = self.choice(LEASES)
        calls = [(20, "Range", self.range), (25, "Put", self.put), (4, "DeleteRange", self.delete_range), (35, "Txn", self.txn),
                 (4 * may_compact, "Compact", lambda: {"revision": self.some_revision() or 1, "physical": True}),
                 (5, "LeaseGrant", lambda: {"ID": lease, "TTL": self.choice([5000, 6000, 7000, 9_000_000_001])}),
                 (2, "LeaseRevoke", lambda: {"ID": lease}), (1, "LeaseKeepAlive", lambda: {"ID": lease}),
                 (3, "LeaseTimeToLive", lambda: {"ID": lease, **self.sometimes(0.8, keys=True)}), (1, "LeaseLeases", dict)]
        [(_, method, make)] = self.choices(calls, [call[0] for call in calls])
        return method, make()

    def watch(self):
        start = min(max(self.some_revision(), 0), self.revision + 1)
        start += start == self.compacted  # etcd 3.4 loses the deletions of the compacted revision.
        return {**self.keys(0.7), **self.sometimes(0.6, start_revision=start, prev_kv=True),
                **self.sometimes(0.3, filters=[self.randrange(3)], watch_id=self.randrange(4), fragment=True)}


def normalized(reply):
    for field in ("cluster_id", "member_id", "raft_term"):
        reply.header.ClearField(field)
    if reply.DESCRIPTOR.name == "LeaseTimeToLiveResponse":
        reply.keys.sort()
        if reply.TTL > 0 and 0 <= reply.grantedTTL - reply.TTL < 1200:
            reply.TTL = reply.grantedTTL
    elif reply.DESCRIPTOR.name == "LeaseLeasesResponse":
        reply.leases.sort(key=lambda lease: lease.ID)
    return reply


def outcome(client, method, fields):
    try:
        reply = getattr(client, method)(**fields)
        if method == "LeaseKeepAlive":
            with reply as stream:
                reply = stream.receive()
        return normalized(reply)
    except grpc.RpcError as error:
        return f"{error.code().name}: {error.details()}"


class Watches:
    """One stream. How a server groups revisions into responses depends on timing, so only the events are kept."""

    def __init__(self, stream):
        self.stream = stream
        self.requests, self.compacted, self.events = {}, {}, defaultdict(list)

    def receive(self):
        reply = self.stream.receive()
        if reply.compact_revision:
            self.compacted[reply.watch_id] = (reply.canceled, reply.compact_revision)
        if reply.events:
            self.events[reply.watch_id] += reply.events
        return reply

    def ask(self, **request):
        self.stream.send(**request)
        while (reply := self.receive()).events or reply.compact_revision:
            pass
        return normalized(reply)

    def create(self, request):
        reply = self.ask(create_request=request)
        if not reply.canceled:
            self.requests[reply.watch_id] = request
        return reply

    def finish(self, revision):
        """The previous revision has put all keys, and this one has deleted them."""
        for watch, request in self.requests.items():
            last, events = revision - (request.get("filters") == [1]), self.events[watch]
            while watch not in self.compacted and not (events and events[-1].kv.mod_revision >= last):
                self.receive()
        canceled = [self.ask(cancel_request={"watch_id": watch}) for watch in self.requests]
        return self.compacted, canceled, sorted(self.events.items())


class Comparison:
    def __init__(self, seed, etcd, gateways):
        self.seed, self.etcd, self.gateways = seed, etcd, gateways
        self.requests = Requests(seed)
        self.seen = Counter()

    def check(self, what, expected, found):
        assert found == expected, f"seed {self.seed}: {what}\netcd: {expected}\ngateway: {found}"

    def call(self, method, fields):
        gateway = self.requests.choice(self.gateways)
        if "serializable" in str(fields):
            gateway.Range(key=b"a")
        expected = outcome(self.etcd, method, fields)
        if method == "Compact":  # only etcd needs to finish it for repeatable replies, and a gateway would take seconds
            fields = {**fields, "physical": False}
        self.check((method, fields), expected, outcome(gateway, method, fields))
        self.seen[expected if isinstance(expected, str) else method] += 1
        if not isinstance(expected, str):
            self.requests.revision = expected.header.revision
            if method == "Compact":
                self.requests.compacted = fields["revision"]

    def calls(self, count, may_compact):
        for _ in range(count):
            self.call(*self.requests.call(may_compact))

    def round(self):
        self.calls(60, may_compact=True)
        # Whether a compaction overtakes a watch depends on timing, so none runs meanwhile.
        with self.etcd.Watch() as theirs, self.requests.choice(self.gateways).Watch() as ours:
            expected, found = Watches(theirs), Watches(ours)
            for _ in range(8):
                request = self.requests.watch()
                self.check(request, expected.create(request), found.create(request))
                self.calls(5, may_compact=False)
            self.call("Txn", {"success": [{"request_put": {"key": key}} for key in KEYS]})
            self.call("DeleteRange", EVERYTHING)
            self.check(expected.requests, expected.finish(self.requests.revision), found.finish(self.requests.revision))
            self.seen["events"] += sum(map(len, found.events.values()))


def compare(seed, rounds):
    """Returns how often each method succeeded, and each error occurred."""
    with etcd_gateway.Etcd() as etcd, etcd_gateway.gateways(2) as (_, gateways), contextlib.ExitStack() as stack:
        def connect(server):
            return stack.enter_context(etcd_client.Etcd(server.address))

        comparison = Comparison(seed, connect(etcd), [connect(gateway) for gateway in gateways])
        for number in range(rounds):
            comparison.round()
            if number % 5 == 3:  # It loads a partly compacted log, and has no cached values.
                comparison.calls(30, may_compact=True)
                gateways[0].kill()
                gateways[0].start()
                comparison.gateways[0] = connect(gateways[0])
        return comparison.seen
