"""The measurements. Each part yields samples: (row, unit, figure), or (row, unit, figure, baseline, its figure)."""
import json
import re
import shlex
import tempfile

from systems import REPLICAS, Etcd, Redis, Shardkv, await_ready, run, timed

ROW_BYTES = 16 + 128
SMALL = "100,000 keys"


def tail_latency(cluster, row, peak, **options):
    latency = cluster.bench("put", rate=int(peak / 2), outstanding=16384, **options)["latency"]
    return row, "ms", latency["p99_ns"] / 1e6, "p50", latency["p50_ns"] / 1e6


def cpu_costs(cluster, row, operation, **options):
    """Returns the sample, and the rate of the run."""
    before = {(1, i): cluster.cpu_seconds((1, i)) for i in REPLICAS}
    result = cluster.bench(operation, warm_up="0s", **options)
    done = result["outcomes"]["done"]
    costs = {name: (cluster.cpu_seconds(name) - start) / done * 1e6 for name, start in before.items()}
    sample = f"leader CPU per {row}", "µs", costs[cluster.leader()], "all three replicas", sum(costs.values())
    return sample, result["per_second"]


def uncached_gets(args, cluster):
    budget = max(args.keys * ROW_BYTES // 10, 128 << 20)
    cluster.restart(f"--memory={budget}")
    db_bench = ["db_bench", f"--db={cluster.directory}/db_bench", f"--num={args.keys}", "--key_size=16",
                "--value_size=128", "--compression_type=lz4", "--compression_ratio=0.55", "--bloom_bits=10",
                f"--cache_size={budget}", "--cache_index_and_filter_blocks", "--partition_index_and_filters"]
    run(*db_bench, "--benchmarks=fillseq,flush,waitforcompaction", "--disable_wal")
    await_ready(cluster.is_idle)
    for turn in range(args.rounds + 1):
        ours = cluster.rate("get", keys=args.keys)
        output = run(*db_bench, "--benchmarks=readrandom", "--use_existing_db", f"--threads={args.cores}",
                     "--duration=2", f"--seed={turn + 1}")
        if turn:  # the first turn fills the page cache
            yield ("get, data ten times `--memory`", "op/s", ours, "`db_bench readrandom`",
                   int(re.search(r"micros/op (\d+) ops/sec", output)[1]))


def ycsb(args, cluster):
    keys = args.keys
    for workload in "ABCFDE":  # the order that YCSB recommends
        for _ in range(args.rounds):
            result = cluster.ycsb(workload, keys, 2)
            keys += result["inserted"]
            yield f"YCSB {workload}", "op/s", result["per_second"]


def keys(args):
    with Shardkv(args.programs) as small, Shardkv(args.programs) as large:
        small.preload()
        small_puts = small.rate("put", duration="5s")
        yield "load new keys", "op/s", args.keys / timed(large.preload, keys=args.keys), f"put, {SMALL}", small_puts
        after_load = large.rate("get", keys=args.keys)
        await_ready(large.is_idle)
        yield "get, directly after the load", "op/s", after_load, SMALL, small.rate("get")
        for _ in range(args.rounds):
            for choice in ("uniform", "zipfian"):
                yield (f"get, {choice}", "op/s", large.rate("get", keys=args.keys, distribution=choice),
                       SMALL, small.rate("get"))
        yield "memory per key", "B", large.metric(large.leader(), "process_resident_memory_bytes") / args.keys
        yield "SST files per key", "B", sum(f.stat().st_size for f in large.directory.glob("1-1/**/*.sst")) / args.keys
        yield cpu_costs(large, "get", "get", keys=args.keys, reads="leader")[0]
        yield cpu_costs(large, "follower read", "get", keys=args.keys, reads="followers")[0]
        baseline = small.rate("put", duration="10s")
        # Long enough to include the compaction that these puts cause.
        costs, sustained = cpu_costs(large, "put", "put", keys=args.keys, duration="90s")
        yield "put, existing keys", "op/s", sustained, SMALL, baseline
        yield costs
        large.spawn("compact", args.programs / "shardctl", *large.target, "compact")
        for _ in range(args.rounds):
            yield tail_latency(large, "put at half of peak, p99", sustained, keys=args.keys, duration="4s")
        yield from ycsb(args, large)
        await_ready(large.is_idle)
        usual = large.rate("get", keys=args.keys)
        large.processes[large.leader()].kill()
        yield "get, first 2 s after a failover", "op/s", large.rate("get", keys=args.keys, warm_up="0s"), "before", usual
        yield from uncached_gets(args, large)


def redis(args):
    name = Redis.NAME.capitalize()
    with Shardkv(args.programs) as cluster, Redis() as peer:
        cluster.preload()
        peer.requests_per_second("set", 16, 700_000)
        for _ in range(args.rounds):
            yield (f"put, {SMALL}, 64 in flight", "op/s", cluster.rate("put", outstanding=64),
                   f"{name}, 64 connections", peer.requests_per_second("set", 1, 100_000))
            peak = cluster.rate("put")
            yield f"put, {SMALL}", "op/s", peak, f"{name}, 64 pipelines", peer.requests_per_second("set", 16, 400_000)
            await_ready(peer.is_idle)
            yield (f"get, {SMALL}", "op/s", cluster.rate("get"),
                   f"{name}, 64 pipelines", peer.requests_per_second("get", 16, 1_500_000))
            yield tail_latency(cluster, f"put at half of peak, {SMALL}, p99", peak)


def etcd(args):
    options = {"keys": 5000, "value_size": "64KiB", "timeout": "60s"}
    with Shardkv(args.programs) as cluster, Etcd(args.programs) as peer:
        cluster.preload(**options)
        peer.preload(**options)
        for operation in ("get", "put"):
            for _ in range(args.rounds):
                await_ready(peer.is_idle)
                ours = cluster.rate(operation, **options)
                await_ready(cluster.is_idle)
                yield f"{operation}, 64 KiB values", "op/s", ours, "etcd", peer.rate(operation, **options)


def scans(args):
    with Shardkv(args.programs, shards=1024) as many, Shardkv(args.programs, shards=1) as one:
        many.preload()
        one.preload()
        for _ in range(args.rounds):
            for row, workload in ("first ten rows", "first"), ("ten rows from a random key", "ten"):
                times = [cluster.ycsb(workload, 100_000, 1)["p50_ns"] / 1e6 for cluster in (many, one)]
                yield f"{row}, 1,024 shards", "ms", times[0], "one shard", times[1]


def owner(cluster):
    return json.loads(cluster.ctl("query", "--json"))["owners"][0]


def migrate(cluster, group):
    """Returns when the group serves the only shard."""
    cluster.ctl("move", 0, group)
    await_ready(lambda: "move.taken_over" in (cluster.directory / "log").read_text())


def bulk(args):
    rows = args.keys * 3 // 4  # 1 GiB at ten million keys
    megabytes = rows * ROW_BYTES / 1e6
    with tempfile.TemporaryDirectory(prefix="shardkv-bench-") as files:
        with Shardkv(args.programs, shards=1) as source:
            source.preload(keys=rows)
            source.ctl("export", "--confirm=never", f"--output={files}/rows.jsonl")
            source.ctl("backup", "--rate=none", f"{files}/backup")
        with Shardkv(args.programs, shards=1) as cluster:
            load = megabytes / timed(cluster.ctl, "load", f"{files}/rows.jsonl")
        with Shardkv(args.programs, shards=1, groups=2) as cluster:
            restore = megabytes / timed(cluster.ctl, "restore", f"{files}/backup")
            yield "`load` of a JSON Lines file", "MB/s", load, "`restore`", restore
            cluster.ctl("moves", "limit", "max")
            await_ready(cluster.is_idle)
            seconds = timed(migrate, cluster, 3 - owner(cluster))
            yield "migration, until the handover", "MB/s", megabytes / seconds, "`restore`", restore
            seconds += timed(cluster.ctl, "wait")
            yield "migration, until the old copy is deleted", "MB/s", megabytes / seconds, "`restore`", restore


def join_under_load(args, servers):
    """Returns the migration's MB/s, and the clients' p99 and longest wait in milliseconds."""
    rows = args.keys // 10
    with Shardkv(args.programs, groups=2, spare=1, servers=servers) as cluster:
        cluster.preload(keys=rows)
        command = shlex.join([str(args.programs / "shardctl"), *cluster.target, "join", "--wait",
                              f"2={cluster.members(2)}"])
        result = cluster.bench("put", "--until-event", mix="get=50,put=50", keys=rows, warm_up="2s", duration="10m",
                               event=f"{command} >&2", event_at="1ms")
    if not result["event"]["ran"] or result["event"]["status"]:
        raise RuntimeError(f"the join failed: {result}")
    return (rows / 2 * ROW_BYTES * 1e3 / result["event"]["took_ns"],
            result["latency"]["p99_ns"] / 1e6, result["latency"]["max_ns"] / 1e6)


def join(args):
    rows = (("join under full load", "MB/s"), ("clients' p99 in that join", "ms"), ("clients' longest wait", "ms"))
    for row, new, old in zip(rows, join_under_load(args, None), join_under_load(args, args.release), strict=True):
        yield *row, new, "0.4.0", old


PARTS = {part.__name__: part for part in (keys, redis, etcd, scans, bulk, join)}
