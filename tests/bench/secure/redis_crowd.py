#!/usr/bin/python3
"""Measures Redis SET on three secure nodes, alone and beside idle, blocked or subscribed clients. Needs valkey-benchmark."""
import argparse
import contextlib
import resource

import deployments
from workloads import Workloads

COMMANDS = {"idle": "PING", "blocked": "BLPOP queue:{} 0", "subscribed": "SUBSCRIBE channel:{}"}


def rate_beside(workloads, count, command):
    with contextlib.ExitStack() as stack:
        observer, *crowd = workloads.deployment.redis_clients(stack, 1 + count)
        for number, client in enumerate(crowd):
            client.send(*command.format(number).split())
        if command.startswith("BLPOP"):
            deployments.wait_for(lambda: b"blocked_clients:%d" % count in observer("INFO", "clients"), "all clients are blocked")
        else:
            assert all(isinstance(client.read(), str | list) for client in crowd)
        return workloads.redis("set").figure


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build")
    parser.add_argument("--clients", type=int, default=2000)
    parser.add_argument("--seconds", type=int, default=3)
    args = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with contextlib.ExitStack() as stack:
        workloads = Workloads(deployments.secure(stack, args.build), args.build, args.seconds)
        print(f"alone: {workloads.redis('set').figure:,.0f} per second")
        for state, command in COMMANDS.items():
            print(f"beside {args.clients:,} {state} clients: {rate_beside(workloads, args.clients, command):,.0f} per second")


if __name__ == "__main__":
    main()
