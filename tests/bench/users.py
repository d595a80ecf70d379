"""Measures the CPU time of adding a user and its role to a secure cluster of three nodes, as their number grows.

Usage: users.py BUILD_DIR [--sizes=100,1000,10000] [--samples=40] [--etcd]

One gRPC connection fills the cluster up to each size, with --etcd also with a certificate for each user.
Then `shardctl` adds the samples. The idle CPU time of the servers is measured separately and subtracted.
"""
import argparse
import contextlib
import json
import resource
import secrets
import subprocess
import sys
import time
from pathlib import Path

import grpc
from google.protobuf.empty_pb2 import Empty

sys.path.append(str(Path(__file__).resolve().parents[1] / "support/python"))

from nodes import Nodes, wait_for

USER_ADD, ROLE_ADD, ROLE_GRANT = 3, 8, 10  # ChangeRolesRequest.Kind
BUSY, NOT_LEADER, LEADER_LOST, NO_QUORUM = 5, 20, 21, 63
IDLE_S = 3


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number, value):
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


def controller_leader(cluster):
    replicas = next(group for group in cluster.report()["groups"] if group["id"] == 0)["replicas"]
    return next((replica["address"] for replica in replicas if replica["role"] == "leader"), None)


def fields(encoded):
    message = Empty.FromString(encoded)
    return {item.field_number: item.data for item in message.UnknownFields()}


@contextlib.contextmanager
def leader_channel(cluster):
    ca, key, certificate = ((cluster.profile / name).read_bytes() for name in ("ca.pem", "root.key", "root.pem"))
    address = wait_for(lambda: controller_leader(cluster), "the controllers have a leader")
    with grpc.secure_channel(address, grpc.ssl_channel_credentials(ca, key, certificate), [("grpc.enable_http_proxy", 0)]) as channel:
        yield channel


def header_of(response):
    return fields(fields(response).get(1, b""))


def fill(cluster, names):
    """Adds a role and a user for each name, up to the cluster's limits. It follows a change of the leader."""
    steps = []
    for first in range(0, len(names), 64):
        batch = [name.encode() for name in names[first:first + 64]]
        steps += [[field(2, ROLE_ADD) + field(4, name) for name in batch],
                  [field(2, ROLE_GRANT) + field(4, name) + field(5, 3) + field(6, b"{%s}" % name) for name in batch],
                  [field(2, USER_ADD) + field(3, name) + field(4, name) for name in batch]]

    def send_pending():
        with leader_channel(cluster) as channel:
            change = channel.unary_unary("/shardkv.v1.Controller/ChangeRoles")
            while steps:
                calls = {request: change.future(request, timeout=600) for request in steps[0]}
                steps[0] = [request for request, call in calls.items()
                            if header_of(call.result()).get(1, 0) in (BUSY, NOT_LEADER, LEADER_LOST, NO_QUORUM)]
                if steps[0]:
                    return False
                del steps[0]
        return True
    wait_for(send_pending, "all changes are answered", 900)


def certify(cluster, names):
    """Issues a certificate to each user, or renews it. All have the same key. It follows a change of the leader."""
    key = subprocess.check_output(["openssl", "pkey", "-pubout", "-in", cluster.profile / "root.key"], text=True, timeout=60)
    pending = list(names)

    def issue_pending():
        with leader_channel(cluster) as channel:
            issue = channel.unary_unary("/shardkv.v1.Controller/IssueCertificate")
            while pending:
                body = json.dumps({"user": pending[-1], "ttl_ms": 30 * 86400000, "public_key": key})
                header = header_of(issue(field(2, body.encode()), timeout=600))
                if header.get(1, 0) in (BUSY, NOT_LEADER):
                    return False
                assert header.get(1, 0) == 0, header
                pending.pop()
        return True
    wait_for(issue_pending, "all users have a certificate", 900)


def usage(cluster):
    """The CPU time in ms of the controllers and of the other servers, and the KiB that all of them have written to files."""
    totals = [0.0, 0.0, 0.0]
    for machine in (cluster[1], cluster[2], cluster[3]):
        for pid, group in ({pid: group for group, pid in machine.replicas().items()} | {machine.process.pid: None}).items():
            totals[group != 0] += time.clock_gettime((~pid << 3) | 2) * 1000  # as clock_getcpuclockid
            totals[2] += int(Path(f"/proc/{pid}/io").read_text().split("write_bytes:")[1].split()[0]) / 1024
    return totals


def await_rules(cluster):
    return wait_for(lambda: (status := json.loads(cluster.ctl("auth", "status", "--json")))["servers_behind"] == 0 and status,
                    "all servers have the rules")


def add(cluster, name, options):
    if options.etcd:
        cluster.ctl("etcd", "create", name, f"--dir={cluster.work}/certs")
    else:
        cluster.ctl("role", "add", name)
        cluster.ctl("user", "add", name, f"--role={name}")


def measure(cluster, options):
    start = usage(cluster)
    time.sleep(IDLE_S)
    before, began, own = usage(cluster), time.monotonic(), resource.getrusage(resource.RUSAGE_CHILDREN)
    for _ in range(options.samples):
        add(cluster, secrets.token_hex(6), options)
    after, seconds, ended = usage(cluster), time.monotonic() - began, resource.getrusage(resource.RUSAGE_CHILDREN)
    costs = [(c - b - (b - a) * seconds / IDLE_S) / options.samples for a, b, c in zip(start, before, after, strict=True)]
    shardctl = (ended.ru_utime + ended.ru_stime - own.ru_utime - own.ru_stime) * 1000 / options.samples
    return shardctl, *costs, (sum(before[:2]) - sum(start[:2])) / IDLE_S / 10


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build")
    parser.add_argument("--sizes", default="100,1000,10000")
    parser.add_argument("--samples", type=int, default=40)
    parser.add_argument("--etcd", action="store_true", help="the samples are 'shardctl etcd create'")
    options = parser.parse_args()
    with Nodes(options.build) as cluster:
        cluster.create(3, "--shards=4")
        print(f"{'roles':>6}", *(f"{title:>16}" for title in ("shardctl ms", "controllers ms", "other servers ms", "written KiB", "idle % of core")))
        for size in map(int, options.sizes.split(",")):
            names = [secrets.token_hex(6) for _ in range(size - await_rules(cluster)["roles"])]
            fill(cluster, names)
            certify(cluster, names if options.etcd else [])
            status = await_rules(cluster)
            if min(status["roles"], status["users"]) < size:
                sys.exit(f"the cluster accepted only {status['users']} users and {status['roles']} roles")
            print(f"{size:6}", *(f"{figure:16.1f}" for figure in measure(cluster, options)), flush=True)


if __name__ == "__main__":
    main()
