#!/usr/bin/python3
"""What operators and their tools see of a cluster of real processes: metrics under load, the health service, reflection, and that the
dashboard and the alert rules name only metrics that there are.

    monitor_test.py BIN_DIR SOURCE_DIR
"""
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import threading

import grpc
from exposition import check_histograms, check_names, parse, value
from fixture import DEADLINE_S, MonitoredCluster, until
from grpc_tools import Health, Reflection, call, classes_of

PUTS, GETS, LONE = 3000, 500, 25
BINARIES, SOURCE = (os.path.abspath(path) for path in sys.argv[1:3])
PROTO = f"{SOURCE}/proto"


def refused_addresses(cluster):
    """A wrong or used address ends the start, with one line that names the flag."""
    for address, code in (("nonsense", 2), ("127.0.0.1:70000", 2), (cluster.controllers, 3), ("192.0.2.1:9", 3)):
        for program, more in (("shardctrler", []), ("shardkv", ["--group", "9", "--controllers", cluster.controllers])):
            done = subprocess.run(
                [f"{BINARIES}/{program}", "--cluster", "monitor", "--id", "1", "--listen", "127.0.0.1:0", "--data",
                 f"{cluster.work}/refused-{program}", "--metrics", address, "--insecure", *more],
                capture_output=True, text=True, timeout=30, stdin=subprocess.DEVNULL)
            errors = [line for line in done.stderr.splitlines() if line.startswith("error: ")]
            assert done.returncode == code and len(errors) == 1 and f"--metrics={address}" in errors[0], (address, done)


def scrape_all(cluster, sums_hold=True):
    """Every server's families, judged."""
    told = {}
    for name, server in cluster.named.items():
        text = server.scrape()
        told[name] = parse(text)
        check_names(told[name])
        assert check_histograms(told[name], sums_hold) > 10, name
        promtool = shutil.which("promtool")
        if promtool:
            done = subprocess.run([promtool, "check", "metrics"], input=text, capture_output=True, text=True, timeout=30)
            assert done.returncode == 0, (name, done.stdout, done.stderr)
    return told


def in_group(told, number, name, **labels):
    return sum(value(families, name, **labels) for server, families in told.items() if server.startswith(f"g{number}-"))


def counts_are_right(cluster):
    """n puts are n, by whichever way they came, while others scrape."""
    scrapes = []
    failures = []
    loaded = threading.Event()

    def scrape_on():
        try:
            while not loaded.is_set():
                scrapes.append(scrape_all(cluster, sums_hold=False))
        except BaseException as error:  # told by the main thread
            failures.append(error)

    before = scrape_all(cluster)
    scraper = threading.Thread(target=scrape_on)
    scraper.start()
    try:
        cluster.succeed("load", "-", text="".join(f'{{"key":"k{i}","value":"v{i}"}}\n' for i in range(PUTS)))
        for i in range(LONE):
            cluster.succeed("put", f"lone{i}", "x")
        cluster.succeed("append", "lone0", "y")
        cluster.succeed("delete", "lone1")  # which also looks whether it is there
        assert cluster.succeed("get", "lone0").strip() == "xy"
    finally:
        loaded.set()
        scraper.join()
    assert not failures, failures
    assert len(scrapes) > 0
    after = scrape_all(cluster)

    def grown(name, **labels):
        return in_group(after, 1, name, **labels) - in_group(before, 1, name, **labels)

    for operation, count in (("put", PUTS + LONE), ("append", 1), ("delete", 1), ("get", 2), ("cas", 0)):
        assert grown("shardkv_operations_total", operation=operation, outcome="OK") == count, (operation, count)
    done = grown("shardkv_operations_total", outcome="OK")
    assert grown("shardkv_shard_operations_total") == done, done
    assert grown("shardkv_operation_seconds_count") == grown("shardkv_operations_total")
    assert grown("shardkv_disk_sync_seconds_count") > 0 and grown("shardkv_wal_write_bytes_total") > 0
    # Counters never fall, whoever looks when.
    for earlier, later in zip([before, *scrapes], [*scrapes, after]):
        for server, families in earlier.items():
            for family in families.values():
                for key, number in family.samples.items() if family.type != "gauge" else ():
                    assert later[server][family.name].samples[key] >= number, (server, key)
    return after


def unary_calls_are_counted(cluster, leader):
    """As a client in another language puts: a call each, described by reflection alone."""
    address = cluster.addresses[leader]
    file = Reflection(PROTO, address, "v1").file(file_containing_symbol="shardkv.v1.Kv")
    classes = classes_of([file])
    (put,) = [method for service in file.service if service.name == "Kv" for method in service.method if method.name == "Put"]
    request, reply = classes(put.input_type[1:]), classes(put.output_type[1:])
    before = parse(cluster.named[leader].scrape())
    with grpc.insecure_channel(address) as channel:
        for i in range(LONE):
            assert call(channel, "shardkv.v1.Kv/Put", request(key=b"u%d" % i, value=b"v"), reply).header.code == 0
        assert call(channel, "shardkv.v1.Kv/Put", request(key=b"", value=b"v"), reply).header.code != 0
    after = parse(cluster.named[leader].scrape())
    grown = {outcome: value(after, "shardkv_rpc_calls_total", method="shardkv.v1.Kv/Put", outcome=outcome)
             - value(before, "shardkv_rpc_calls_total", method="shardkv.v1.Kv/Put", outcome=outcome) for outcome in ("OK", "INVALID")}
    assert grown == {"OK": LONE, "INVALID": 1}, grown
    operations = [value(told, "shardkv_operations_total", operation="put", outcome="OK") for told in (before, after)]
    assert operations[1] - operations[0] == LONE, operations


def reload_drops_no_call(cluster, leader):
    """SIGHUP again and again under a client that tries nothing twice."""
    server = cluster.named[leader]
    classes = classes_of([Reflection(PROTO, cluster.addresses[leader], "v1").file(file_containing_symbol="shardkv.v1.Kv")])
    request, reply = classes("shardkv.v1.PutRequest"), classes("shardkv.v1.WriteResponse")
    done = 0
    with grpc.insecure_channel(cluster.addresses[leader]) as channel:
        for round_ in range(1, 11):
            level = ("debug", "info")[round_ % 2]
            cluster.set_log_level(level)
            server.process.send_signal(signal.SIGHUP)

            def put_and_look():
                nonlocal done
                assert call(channel, "shardkv.v1.Kv/Put", request(key=b"r%d" % done, value=b"v"), reply).header.code == 0
                done += 1
                return server.log_path.read_text().count(f"reload.done log_level={level}") == (round_ + 1) // 2

            until(f"reload {round_} is done", put_and_look)
    assert done >= 10 and server.process.poll() is None


def states_are_right(cluster, told):
    """One leads each group, everybody is sound, all shards are served; and what is known of the machine is there."""
    for number in (1, 2):
        assert in_group(told, number, "shardkv_raft_is_leader", group=str(number)) == 1
        assert in_group(told, number, "shardkv_raft_has_leader") == len(cluster.groups[number])
    assert value(told["c1"], "shardkv_raft_is_leader", group="0") == 1
    for name, families in told.items():
        version = subprocess.run([f"{BINARIES}/shardkv", "--version"], capture_output=True, text=True, check=True).stdout.split()[1]
        assert value(families, "shardkv_build_info", version=version) == 1
        assert value(families, "shardkv_raft_is_sound") == 1, name
        for positive in ("process_resident_memory_bytes", "process_open_fds", "shardkv_disk_free_bytes", "shardkv_raft_log_bytes",
                         "shardkv_raft_term"):
            assert value(families, positive) > 0, (name, positive)
    for name in ("g1-1", "g1-2", "g1-3"):
        assert value(told[name], "shardkv_shards", state="serving") == 8, name
        assert value(told[name], "shardkv_sessions") > 0, name
        assert value(told[name], "shardkv_connections") >= 1, name
        assert "shardkv_rocksdb_stall_seconds_total" in told[name] and "shardkv_rocksdb_tables_bytes" in told[name], name
    leader = next(name for name in ("g1-1", "g1-2", "g1-3") if value(told[name], "shardkv_raft_is_leader"))
    followers = told[leader]["shardkv_raft_follower_lag_entries"].samples
    assert len(followers) == 2, followers
    assert value(told[leader], "shardkv_raft_election_total") >= 1
    assert value(told[leader], "shardkv_raft_commit_index") > 0
    until("nothing waits to be committed",
          lambda: list(parse(cluster.named[leader].scrape())["shardkv_raft_commit_lag_entries"].samples.values()) == [0])
    return leader


def moves_are_counted(cluster):
    cluster.succeed("join", f"2={cluster.addresses['g2-1']}", "--wait")
    told = until("the shards are told where they are", lambda: settled(cluster))
    assert value(told["g2-1"], "shardkv_move_installed_total") == 4
    assert value(told["g2-1"], "shardkv_move_rows_total") > 0
    return told


def settled(cluster):
    told = scrape_all(cluster)
    serving = [value(told[name], "shardkv_shards", state="serving") for name in ("g1-1", "g1-2", "g1-3", "g2-1")]
    return told if serving == [4, 4, 4, 4] and value(told["g1-1"], "shardkv_shards") == 4 else None


def keys_are_counted(cluster):
    """By the scrub; a server that has just begun looks at what that found at once."""
    cluster.succeed("scrub", "--wait")
    servers = [cluster.named[name] for name in ("g1-1", "g2-1")]
    for server in servers:
        server.stop(timeout=DEADLINE_S)
        server.start()
    keys = int(cluster.succeed("count"))
    until("all keys are told", lambda: sum(value(parse(each.scrape()), "shardkv_shard_keys") for each in servers) == keys)


def slow_call_is_told_in_json(cluster):
    """With the caller's trace, and where the time went."""
    trace = "4bf92f3577b34da6a3ce929d0e0e4736"
    server, address = cluster.named["g2-1"], cluster.addresses["g2-1"]
    server.stop(timeout=DEADLINE_S)
    server.start("--log-format=json", "--slow=1us")
    until("it leads again", lambda: server.logged('"role":"leader"'))
    classes = classes_of([Reflection(PROTO, address, "v1").file(file_containing_symbol="shardkv.v1.Kv")])
    request, reply = classes("shardkv.v1.PutRequest"), classes("shardkv.v1.WriteResponse")
    keys = (b"k%d" % i for i in range(PUTS))  # half of them are this group's
    with grpc.insecure_channel(address) as channel:

        def put_and_look():
            call(channel, "shardkv.v1.Kv/Put", request(key=next(keys), value=b"v"), reply,
                 metadata=[("traceparent", f"00-{trace}-00f067aa0ba902b7-01")])
            return server.logged(f'.*{trace}.*gathered_ms.*')

        line = json.loads(until("a slow put is told", put_and_look)[0])
    assert line["event"] == "call.slow" and line["trace"] == trace and line["method"].endswith("Kv/Put"), line
    server.stop(timeout=DEADLINE_S)
    server.start()
    until("it leads again", lambda: server.logged("role=leader"))


def named_metrics_exist(told):
    """In the dashboard, the alert rules and the page for operators."""
    there = set()
    for families in told.values():
        for family in families.values():
            there.add(family.name)
            there.update(name for name, _ in family.samples)
    there.add("shardkv_replica_up")  # a node adds it when it merges its replicas' metrics
    for path in ("node/observability.c", "node/web/cluster_metrics.c"):  # this cluster has no nodes
        with open(f"{SOURCE}/{path}", encoding="utf-8") as file:
            there.update(re.findall(r'"(shardkv_\w+)"', file.read()))
    with open(f"{SOURCE}/gateway/etcd/log/keyspace.c", encoding="utf-8") as file:  # nor a gateway
        there.update("shardkv_" + name for name in re.findall(r"(?m)^METRIC\((\w+), GAUGE", file.read()))
    for path, least in (("deploy/watch/dashboard.json", 25), ("deploy/watch/dashboard-nodes.json", 10),
                        ("deploy/watch/alerts.yml", 10), ("docs/operations/monitor.md", 10)):
        with open(f"{SOURCE}/{path}", encoding="utf-8") as file:
            named = set(re.findall(r"\b(?:shardkv|process)_[a-z0-9_]+", file.read()))
        assert len(named) >= least, (path, named)
        assert named <= there, f"{path} names metrics that no server has: {sorted(named - there)}"
    for name, flags in (("dashboard.json", []), ("dashboard-nodes.json", ["--nodes"])):
        with open(f"{SOURCE}/deploy/watch/{name}", encoding="utf-8") as file:
            dashboard = file.read()
        made = subprocess.run([f"{SOURCE}/deploy/watch/gen-dashboard.py", *flags], capture_output=True, text=True, check=True).stdout
        assert json.loads(dashboard) and dashboard == made, f"{name} is not what gen-dashboard.py makes"


STANDARD = ["grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection", "grpc.reflection.v1alpha.ServerReflection"]


def reflection_describes_the_services(cluster):
    wanted = {
        "c1": sorted(["shardkv.api.v1.KeyValue", "shardkv.peer.v1.Peer", "shardkv.v1.Admin", "shardkv.v1.Controller", *STANDARD]),
        "g1-1": sorted(["shardkv.api.v1.KeyValue", "shardkv.peer.v1.Peer", "shardkv.peer.v1.ShardMove",
                        "shardkv.v1.Admin", "shardkv.v1.Kv", *STANDARD]),
    }
    for server, services in wanted.items():
        for version in ("v1", "v1alpha"):
            reflection = Reflection(PROTO, cluster.addresses[server], version)
            assert reflection.services() == services, reflection.services()
            for service in services:
                file = reflection.file(file_containing_symbol=service)
                assert f"{file.package}." in service and file == reflection.file(file_by_filename=file.name)
                for method in next(each for each in file.service if service.endswith(f".{each.name}")).method:
                    assert reflection.file(file_containing_symbol=f"{service}.{method.name}") == file
                    assert reflection.file(file_containing_symbol=method.input_type[1:]) == file
            answers = reflection.ask({"file_containing_symbol": "shardkv.v1.Nobody"}, {"file_by_filename": "../shardkv.proto"},
                                     {"file_containing_symbol": ""}, {"all_extension_numbers_of_type": "shardkv.v1.PutRequest"},
                                     {"all_extension_numbers_of_type": "nobody"}, {})
            assert [answer.error_response.error_code for answer in answers] == [5, 5, 5, 0, 5, 12], answers
            assert answers[3].all_extension_numbers_response.base_type_name == "shardkv.v1.PutRequest", answers[3]


def health_follows_the_group(cluster, leader):
    """Serving with a majority, not without; heard by who watches; and what needs no group is served all the time."""
    health = Health(PROTO)
    address = cluster.addresses[leader]
    for name, server in cluster.addresses.items():
        assert health.check(server) == "SERVING", name
        assert health.check(server, "shardkv.v1.Admin") == "SERVING", name
        assert health.check(server, "nobody.v1.None") == "NOT_FOUND", name
    assert health.check(address, "shardkv.v1.Kv") == "SERVING"
    assert health.check(cluster.controllers, "shardkv.v1.Kv") == "NOT_FOUND"
    followers = [server for server in cluster.groups[1] if server.name != leader]
    with grpc.insecure_channel(address) as channel:
        assert next(health.watch(channel, "nobody.v1.None")) == "SERVICE_UNKNOWN"
        told = health.watch(channel, "shardkv.v1.Kv")
        assert next(told) == "SERVING"
        for server in followers:
            server.kill()
        assert next(told) == "NOT_SERVING"
        assert health.check(address) == "NOT_SERVING"
        assert health.check(address, "grpc.health.v1.Health") == "SERVING"  # for whoever restarts what hangs
        for server in followers:
            server.start()
        assert next(told) == "SERVING"
        until("all serve again", lambda: all(health.check(server) == "SERVING" for server in cluster.addresses.values()))
        # Whoever is told to stop says so before it ends, and ends in order.
        assert cluster.named[leader].stop(timeout=DEADLINE_S) == 0
        assert next(told) == "NOT_SERVING"
        cluster.named[leader].start()


def main():
    if not shutil.which("promtool"):
        print("SKIP: 'promtool check metrics', because promtool is not installed", flush=True)
    with MonitoredCluster(BINARIES) as cluster:
        until("the controller leads", lambda: cluster.named["c1"].logged("role=leader"))
        refused_addresses(cluster)
        until("group 1 has a leader", lambda: any(server.logged("role=leader") for server in cluster.groups[1]))
        cluster.succeed("join", f"1={','.join(cluster.addresses[f'g1-{i}'] for i in (1, 2, 3))}", "--wait")
        leader = states_are_right(cluster, counts_are_right(cluster))
        unary_calls_are_counted(cluster, leader)
        reload_drops_no_call(cluster, leader)
        named_metrics_exist(moves_are_counted(cluster))
        reflection_describes_the_services(cluster)
        slow_call_is_told_in_json(cluster)
        health_follows_the_group(cluster, leader)
        keys_are_counted(cluster)
    print("metrics, health, reflection, dashboard and rules: all as they should be")


if __name__ == "__main__":
    main()
