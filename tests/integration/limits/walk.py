#!/usr/bin/python3
"""One user sends the worst input of every RPC and Redis command to three secure nodes: once, and then often without reading.

No process may exit, or exceed its memory budget by more than a quarter, and no call of a second user may fail.
That user's latency is printed, not asserted. It is a benchmark figure only on an idle machine.

    walk.py BUILD [REGEX]    REGEX selects steps by name
"""
# Each node has 1 GiB. The user also opens as many gRPC connections as it can, alone and with unread replies and uploads.

from __future__ import annotations

import collections
import contextlib
import functools
import json
import re
import resource
import ssl
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path += [f"{HERE}/../../support/python", f"{HERE}/../mixed"]
import connections  # noqa: E402
import grpc  # noqa: E402
import redis_inputs  # noqa: E402
import rpc_inputs  # noqa: E402
from keys import SHARD_COUNT  # noqa: E402
from nodes import Nodes, wait_for  # noqa: E402
from redis_gateway import Client, Error, encode  # noqa: E402

NODE_BYTES = 1 << 30
CHECKED_KEY = rpc_inputs.TARGET[:-1] + b"+"


def take_peak(pid):
    """Since the last call, without the program's code, which the processes share."""
    sizes = dict(re.findall(r"(\w+):\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text()))
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return 1024 * (int(sizes["VmHWM"]) - int(sizes["RssFile"]))


def p99_ms(seconds):
    return 1000 * sorted(seconds)[len(seconds) * 99 // 100]


class Walk:
    def __init__(self, cluster, stack):
        self.cluster, self.host, certs = cluster, cluster[1].host, cluster.work / "certs"
        cluster[1].flags = [f"--join={cluster.join}", f"--token={cluster.token}", f"--redis-listen={self.host}:6379"]
        cluster.create(3, f"--shards={SHARD_COUNT}")
        for user, keys in (("tenant", "redis:"), ("shop", "redis:0:shop/")):
            for command in (f"role add {user}", f"role grant-permission {user} readwrite {user}/", f"user add {user} --role={user}",
                            f"role grant-permission {user} readwrite {keys}", f"cert issue {user} --dir={certs}"):
                cluster.ctl(*command.split())
            (certs / user).write_text(cluster.ctl("user", "token", user))
        cluster.ctl("node", "pause")  # budgets change when replicas move
        cluster.ctl("balance", "--auto=off")
        wait_for(lambda: json.loads(cluster.ctl("auth", "status", "--json"))["servers_behind"] == 0, "all servers know the users")
        self.credentials = grpc.ssl_channel_credentials(*((certs / name).read_bytes() for name in ("ca.pem", "tenant.key", "tenant.pem")))
        self.tls, self.token = ssl.create_default_context(cafile=certs / "ca.pem"), (certs / "tenant").read_text()
        self.db = stack.enter_context(cluster.connect())
        self.put_large()
        for key in rpc_inputs.DISTINCT:
            self.db.put(key, bytes(len(rpc_inputs.VALUE)))
        self.log_in().close()
        self.budgets = {pid: budget for number in (1, 2, 3) for pid, budget in cluster[number].memory_budgets(NODE_BYTES).items()}
        self.bystander = stack.enter_context(subprocess.Popen(
            [sys.executable, "-B", HERE / "bystander.py", cluster.build, self.host, certs, certs / "shop"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    def latencies(self):
        print(file=self.bystander.stdin, flush=True)
        line = self.bystander.stdout.readline()
        assert line, "a call of the second user has failed"
        return json.loads(line)

    # ---- RPCs

    def put_large(self):
        for key in rpc_inputs.LARGE:
            self.db.put(key, rpc_inputs.VALUE)

    def servers(self, path):
        """The node, and the leaders of the user's shard and of the controllers."""
        owner = json.loads(self.cluster.ctl("query", "--json"))["owners"][rpc_inputs.SHARD]
        wanted = {owner} if rpc_inputs.has_inputs(path) else {0, owner}

        def leaders():
            found = [replica["address"] for group in self.cluster.report()["groups"] for replica in group["replicas"]
                     if group["id"] in wanted and replica["role"] == "leader"]
            return len(found) == len(wanted) and found
        return [self.cluster[1].address, *wait_for(leaders, "the groups have leaders")]

    def call_once(self, address, path, request):
        with rpc_inputs.calls(address, self.credentials, path, request, 1) as (call,):
            try:
                response = rpc_inputs.class_of(rpc_inputs.methods()[path].output_type).FromString(next(call, b""))
            except grpc.RpcError as error:
                return "exceeds the memory" if "--memory allows" in error.details() else error.code().name
        return getattr(getattr(response, "header", response), "message", "") or "OK"

    def run_rpc(self, path):
        outcomes = []
        for address in self.servers(path):
            for request in rpc_inputs.requests(path):
                # A cancelled write of an earlier flood may still reach TARGET, so the checked call has its own key.
                outcome = self.call_once(address, path, request.replace(rpc_inputs.TARGET, CHECKED_KEY))
                self.db.delete(CHECKED_KEY)
                self.db.delete(rpc_inputs.TARGET)
                if outcome == "UNIMPLEMENTED":
                    break
                outcomes.append(outcome)
                rpc_inputs.flood(address, self.credentials, path, request, self.put_large)
        assert outcomes, f"no server has {path}"
        text = ", ".join(dict.fromkeys(outcomes))
        return text, not (rpc_inputs.has_inputs(path) and re.search("invalid|malformed", text, re.IGNORECASE))

    def run_connections(self, with_load):
        certs = self.cluster.work / "certs"
        tls = ssl.create_default_context(cafile=certs / "ca.pem")
        tls.load_cert_chain(certs / "tenant.pem", certs / "tenant.key")
        tls.set_alpn_protocols(["h2"])
        reads = connections.large_reads() if with_load else b""
        counts = [connections.occupy(address, tls, self.credentials, reads) for address in self.servers(connections.HEALTH)]
        return f"{counts} connections", all(counts)

    # ---- Redis

    def log_in(self):
        def attempt():
            with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                client = stack.enter_context(Client(6379, self.host, self.tls))
                return client("AUTH", self.token) == "OK" and stack.pop_all() and client
        return wait_for(attempt, "the user can log in again")

    def create_values(self, templates):
        names = sorted({word.removesuffix("...") for template in templates for word in template.split()} & {*redis_inputs.FIXTURES})
        commands = [f"DEL D {' '.join(names)}", *(command for name in names for command in redis_inputs.FIXTURES[name])]

        def attempt():
            with contextlib.suppress(OSError), self.log_in() as client:
                replies = [client(*redis_inputs.expand(command)) for command in commands]
                errors = [reply.text for reply in replies if isinstance(reply, Error)]
                assert all(text.startswith(("OOM", "TRYAGAIN")) for text in errors), errors
                return not errors
        wait_for(attempt, "the user can write again")

    def run_redis(self, templates):
        request = b"".join(encode(*redis_inputs.expand(template)) for template in templates)

        def send_unread(client):
            with contextlib.suppress(OSError), client:
                client.socket.settimeout(2)
                client.socket.sendall(request)
                time.sleep(0.3)

        self.create_values(templates)
        outcome = "disconnected"
        with contextlib.suppress(ConnectionError, ssl.SSLError), self.log_in() as client:
            client.socket.sendall(request)
            reply = [client.read() for _ in templates][-1]
            outcome = reply.text if isinstance(reply, Error) else "OK"
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(send_unread, [self.log_in() for _ in range(8)]))
        if templates[-1] in redis_inputs.INVALID:
            return outcome, outcome != "OK"
        return outcome, not re.search("syntax error|wrong number|NOPERM|WRONGTYPE", outcome)

    # ---- the walk

    def steps(self):
        for path in rpc_inputs.methods():
            yield path, functools.partial(self.run_rpc, path)
        yield "/connections", functools.partial(self.run_connections, with_load=False)
        yield "/connections, unread replies and uploads", functools.partial(self.run_connections, with_load=True)
        covered = {name for title, _ in redis_inputs.pipelines() for name in (title, title.split()[0])}
        missing = redis_inputs.supported(self.cluster.bin) ^ covered
        assert not missing, f"add or remove the inputs of {missing}"
        for _, templates in redis_inputs.pipelines():
            yield templates[-1], functools.partial(self.run_redis, templates)

    def run(self, selection):
        self.latencies()
        time.sleep(10)
        idle, loaded, faults = self.latencies(), collections.defaultdict(list), []
        for name, step in self.steps():
            if not re.search(selection, name):
                continue
            print(f"{name:44}", end=" ", flush=True)
            began = time.monotonic()
            outcome, is_expected = step()
            latencies = self.latencies()
            share, process = max((take_peak(pid) / size, process) for pid, (process, size) in self.budgets.items())
            print(f"{time.monotonic() - began:4.1f} s; {process} at {share:4.0%}; second user up to",
                  "/".join(f"{1000 * max(times):.0f}" for times in latencies.values()), f"ms; {outcome[:100]}")
            faults += [f"{name}: {process} took {share:.0%} of its budget"] * (share > 1.25)
            faults += [f"{name}: unexpected outcome: {outcome}"] * (not is_expected)
            for interface, times in latencies.items():
                loaded[interface] += times
        for interface, times in idle.items():
            before, during = p99_ms(times), p99_ms(loaded[interface])
            print(f"{interface}: p99 {before:.1f} ms idle, {during:.1f} ms during the walk; ratio {during / before:.1f}")
        return faults


def main(build, selection=""):
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with Nodes(build, f"--memory={NODE_BYTES}") as cluster, contextlib.ExitStack() as stack:
        faults = Walk(cluster, stack).run(selection)
    sys.exit("\n".join(faults) or 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
