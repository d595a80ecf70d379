#!/usr/bin/python3
"""Runs every feature of shardkv at once on real processes, under faults. docs/development/mixed-workload.md describes the checks."""
# What each workload checks:
#
#   api-calls           KeyValue writes, retried with request IDs through random servers, execute exactly once
#   api-streams         KeyValue scans, snapshot reads and resumed watches show exactly what was written and range-deleted
#   registers           operations on shared keys are linearizable
#   follower-reads      the same when followers serve the gets, which their metrics must confirm
#   stale-reads         a stale get sees every write that is older than its bound
#   appends             each append applies once, in order; versions keep rising after a restore
#   transactions        bank transfers, which also create and delete accounts, preserve the total
#   interactive         interactive transactions have no dependency cycle
#   large-transactions  transactions of several chunks are atomic, beside each other and small ones
#   etcd                the clients of two etcd gateways have a strictly serializable history
#   locks               holders never overlap, their fencing tokens increase, and waiters are served in order
#   range-deletes       a deletion removes exactly its range, and reports a true count
#   ordered-deletes     with --ordered: an append after a range deletion does not see the deleted value
#   loads               a sorted load keeps the last duplicate, overwrites keys, and reports a true resume line
#   bulk                static rows and batches of small and large values stay intact
#   snapshots, consistent-scans, exports, jobs
#                       the result has the bank's total and every previously acknowledged write
#   large-snapshots     a snapshot of 2,000 keys has the bank's total
#   backups, slow-backups, aborted-backups
#                       the same after a restore; an interrupted backup is complete or unusable
#   pitr                the same after point-in-time recovery, up to the end of the printed interval
#   chains              every restore, whole export and large snapshot has a prefix of a chain of puts across all shards
#   retention           after encrypted backups are pruned by age, a time within the retention period is restorable
#   scans               rows arrive once, in order, with values from the time of the scan
#   queue               scans from both ends are correct across many deleted rows
#   compactions         forced compactions change no row, snapshot or backup
#   counters            each increment counts once and returns a distinct value; transactions are atomic; TTLs are kept
#   ttls                keys expire on time and never reappear; touch and persist take effect
#   watches             resumed watches deliver each change once, in order; only a restart or Raft snapshot may cause lost
#   authorization       exactly the permitted calls are allowed, as permissions change
#   token-rotations     the token in use is never refused, and the other one is after the rotation
#   credentials         every shard refuses an expired or revoked credential, and its watch closes
#   tenant-jobs         a MapReduce job can read neither forbidden rows nor the worker's key
#   quotas              rate limits hold; a full storage quota refuses writes until rows are deleted
#
# With --old, one group, or all nodes, also roll back once, except in the quick run.
#
# With --ordered, most keys are in ordered prefixes, and the bank has accounts of both kinds. The ranges workload splits,
# moves and merges ranges constantly. The series workload adds a prefix under load, and checks short scans of ascending
# keys. The quick run also kills the owner's leader in a split, a move and a merge.

from __future__ import annotations

import argparse
import contextlib
import os
import shlex
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[3] / "client" / "python"))
sys.path.insert(1, str(Path(__file__).resolve().parent / "workloads"))
sys.path.insert(2, str(Path(__file__).resolve().parent / "workloads/gateway"))
sys.path.insert(3, str(Path(__file__).resolve().parent / "workloads/etcd"))
sys.path.insert(4, str(Path(__file__).resolve().parent / "checks"))

import faults  # noqa: E402
import half_broken  # noqa: E402
import lost_majority  # noqa: E402
import network  # noqa: E402
import node_faults  # noqa: E402
import quick  # noqa: E402
import quick_nodes  # noqa: E402
import ranges  # noqa: E402
import resource_growth  # noqa: E402
import scenarios  # noqa: E402
from api_calls import ApiCalls  # noqa: E402
from api_streams import ApiStreams  # noqa: E402
from backups import Backups, InterruptedBackups, PointInTime, SlowBackups  # noqa: E402
from bank import Bank, Snapshots  # noqa: E402
from bulk import Bulk  # noqa: E402
from chains import Chains  # noqa: E402
from cluster import OBSERVER, PATIENCE_S, ManualCluster, Violation, expect  # noqa: E402
from counters import Counters  # noqa: E402
from credentials import Credentials  # noqa: E402
from etcd_clients import EtcdClients  # noqa: E402
from follower_reads import FollowerReads, StaleReads  # noqa: E402
from gateways import KILL, Gateways  # noqa: E402
from interactive import Interactive  # noqa: E402
from large_snapshots import LargeSnapshots  # noqa: E402
from large_txns import LargeTransactions  # noqa: E402
from loads import Loads  # noqa: E402
from locks import Locks  # noqa: E402
from matrix import Matrix  # noqa: E402
from node_cluster import NodeCluster  # noqa: E402
from ordered_deletes import OrderedDeletes  # noqa: E402
from range_deletes import RangeDeletes  # noqa: E402
from ranges import Ranges, Series  # noqa: E402
from readers import ConsistentScans, Exports, Jobs, Scans, image_of_export  # noqa: E402
from redis_activity import RedisActivity  # noqa: E402
from redis_caching import RedisCaching  # noqa: E402
from redis_dumps import RedisDumps  # noqa: E402
from redis_export import RedisExport  # noqa: E402
from redis_functions import RedisFunctions  # noqa: E402
from redis_groups import RedisGroups  # noqa: E402
from redis_import import RedisImport  # noqa: E402
from redis_key_counts import RedisKeyCounts  # noqa: E402
from redis_keys import (  # noqa: E402
    RedisCounters,
    RedisPipelines,
    RedisTransfers,
    RedisTtls,
)
from redis_large import RedisLargeCommits, RedisRanking  # noqa: E402
from redis_messages import RedisPubSub, RedisQueue, RedisStreams  # noqa: E402
from redis_notifications import RedisNotifications  # noqa: E402
from redis_types import RedisFieldTtls, RedisVisits  # noqa: E402
from redis_workload import RedisWorkload  # noqa: E402
from registers import Appends, Registers  # noqa: E402
from retention import EncryptedRetention  # noqa: E402
from schedule import Schedule  # noqa: E402
from space import Compactions, Queue  # noqa: E402
from tenant_jobs import TenantJobs  # noqa: E402
from tenants import (  # noqa: E402
    Authorization,
    Quotas,
    await_policies,
    enable_authorization,
)
from token_rotations import TokenRotations  # noqa: E402
from ttl import Ttls  # noqa: E402
from watches import Watches  # noqa: E402
from workload import Round, Workload, now  # noqa: E402

WORKLOADS: dict[str, type[Workload]] = {kind.name: kind for kind in (
    Loads, Locks, RangeDeletes, Registers, Appends, Counters, Bank, Snapshots, Bulk, Scans, ConsistentScans, Ttls,
    Watches, FollowerReads, StaleReads, Backups, SlowBackups, ApiCalls, ApiStreams, InterruptedBackups, PointInTime,
    LargeSnapshots, TokenRotations,
    Exports, Jobs, TenantJobs, Authorization, Quotas, EncryptedRetention, Compactions, Queue, Credentials, Chains,
    LargeTransactions, Interactive, Ranges, Series, OrderedDeletes, EtcdClients,
    RedisActivity, RedisCaching,
    RedisFieldTtls, RedisVisits, RedisDumps,
    RedisCounters, RedisTransfers, RedisPipelines, RedisTtls, RedisQueue, RedisPubSub, RedisStreams, RedisGroups,
    RedisExport, RedisFunctions, RedisImport,
    RedisNotifications,
    RedisKeyCounts, RedisLargeCommits, RedisRanking)}
REDIS_WORKLOADS = {name for name, kind in WORKLOADS.items() if issubclass(kind, RedisWorkload)}
GATEWAY_WORKLOADS = {*REDIS_WORKLOADS, EtcdClients.name}
ALWAYS_SET_UP = (Bank.name, Bulk.name, Ttls.name)  # readers and scripted faults use their models
FAULTS = faults.NAMES + scenarios.NAMES + [scenarios.YOUNG_BACKUP]
PROGRAMS = ("bin/shardkv", "bin/shardctrler", "bin/shardctl", "bin/shardkv-worker", "bin/shardkv-redis", "bin/lincheck",
            "bin/shardkv-etcd", "lib/libshardkv.so")
EXIT_SKIPPED = 77
REPORTED_EVENTS = ("log.compact", "snapshot.restored", "shard.installed", "txn.settled")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"Workloads: {', '.join(WORKLOADS)}. Faults: {', '.join(FAULTS)}. "
                                     f"Faults with --nodes: {', '.join(node_faults.NAMES)}.")
    add = parser.add_argument
    add("--build", type=Path, default=Path("build/release"), help="build directory with bin/ and lib/ (build/release)")
    add("--observer", type=Path, metavar="PROGRAM", help="a faster shardctl for `status`, `health` and the like (that of --build)")
    add("--client-lib", type=Path, metavar="FILE", help="the libshardkv.so that the workloads load (that of --build)")
    add("--quick", action="store_true", help="one short round with a few fixed faults and no wall-clock bounds")
    add("--nodes", action="store_true", help="run on `shardkv node` processes, with faults of whole machines")
    add("--ordered", action="store_true", help="use ordered prefixes, and split, move and merge their ranges")
    add("--seed", type=int, help=f"seed of the first round (the time of day; {quick.SEED} with --quick)")
    add("--minutes", type=float, default=0, help="total duration; with 0, one round injects each fault once (0)")
    add("--round-minutes", type=float, default=15, help="start again from an empty cluster after this long (15)")
    add("--workloads", default=",".join(WORKLOADS), help="comma-separated workloads to run (all)")
    add("--faults", help="comma-separated faults to inject (all)")
    add("--skip", default="", help="comma-separated workloads and faults to leave out")
    add("--old", type=Path, metavar="DIR", help="start each round on the servers in DIR/bin, and upgrade under load")
    add("--require-overlap", action="store_true", help="fail if a pair never overlapped; implied by 30 minutes or more")
    add("--check-growth", action="store_true", help="fail if memory, threads or open files grow; needs a round of two hours")
    add("--keep-going", action="store_true", help="after a failure, let the other workloads finish the round")
    add("--dir", type=Path, help="where to create the data directory, which is kept after a failure (TMPDIR)")
    arguments = parser.parse_args()
    if arguments.seed is None:
        arguments.seed = quick.SEED if arguments.quick else int(time.time())

    def names(text: str, known: list[str]) -> list[str]:
        given = [name for name in text.split(",") if name]
        for name in given:
            if name not in known:
                parser.error(f"unknown name '{name}'; choose from {', '.join(known)}")
        return given

    if arguments.nodes and arguments.old and (arguments.quick or arguments.faults is None or "revert-to-alone" in arguments.faults):
        parser.error("--nodes with --old needs --faults, without revert-to-alone, and cannot be --quick")
    known = node_faults.NAMES if arguments.nodes else FAULTS
    skipped = names(arguments.skip, [*WORKLOADS, *known])
    skipped += [] if arguments.ordered else [Ranges.name, Series.name, OrderedDeletes.name]
    arguments.workloads = [name for name in names(arguments.workloads, list(WORKLOADS)) if name not in skipped]
    optional = node_faults.OPTIONAL if arguments.nodes else []
    chosen = known if arguments.faults is None else names(arguments.faults, known + optional)
    arguments.faults = [name for name in chosen if name not in skipped]
    if arguments.quick:
        if arguments.faults != known or arguments.minutes or arguments.require_overlap:
            parser.error("--quick has a fixed schedule; it takes no choice of faults, --minutes or --require-overlap")
        arguments.faults = quick_nodes.FAULTS if arguments.nodes else quick.FAULTS
    if {*lost_majority.NAMES} & {*arguments.faults}:  # a forced recovery discards the history that the checker needs
        arguments.workloads = [name for name in arguments.workloads if name != EtcdClients.name]
    if GATEWAY_WORKLOADS.isdisjoint(arguments.workloads):
        arguments.faults = [name for name in arguments.faults if name != KILL]
    arguments.build = arguments.build.resolve()
    arguments.observer = arguments.observer or arguments.build / "bin/shardctl"
    needed = [arguments.observer, *(arguments.build / name for name in PROGRAMS)]
    arguments.faults_build = arguments.build if {*half_broken.NAMES} & set(arguments.faults) else None
    arguments.stall_library = None
    if {*faults.STALLS, "journal-faults"} & set(arguments.faults):
        arguments.stall_library = arguments.build / "tests/libstall-server.so"
        needed.append(arguments.stall_library)
    if arguments.old:
        arguments.old = arguments.old.resolve()
        needed += [arguments.old / "bin" / name for name in ("shardkv", "shardctrler")]
    for path in needed:
        if not path.exists():
            parser.error(f"{path} does not exist; build it, or check --build and --old")
    return arguments


def start_thread(round_: Round, name: str, target: object, *arguments: object, fatal: bool = False) -> threading.Thread:
    def guarded() -> None:
        assert callable(target)
        with round_.reporting(name, fatal):
            target(*arguments)

    thread = threading.Thread(target=guarded, name=name, daemon=True)
    thread.start()
    return thread


def play(round_: Round, arguments: argparse.Namespace, seconds: float, cleanup: contextlib.ExitStack) -> None:
    cluster = round_.cluster
    cluster.create()
    enable_authorization(cluster)
    if arguments.ordered:
        ranges.check_coverage(WORKLOADS.values())
        ranges.add_prefixes(round_, ranges.PREFIXES)
    db = cleanup.enter_context(cluster.connect())

    def set_up(name: str) -> None:
        workload = WORKLOADS[name](round_, db)
        workload.set_up()
        cleanup.callback(workload.close)
        round_.workloads[name] = workload

    for name in ALWAYS_SET_UP:
        set_up(name)
    if arguments.nodes:
        machines = node_faults.NodeFaults(round_)
        node_faults.prepare(round_, quick.SEED_ROWS if arguments.quick else node_faults.SEED_ROWS)
    elif arguments.quick:
        quick.prepare(round_)
    else:
        scenarios.load_young_group(round_, with_backup=scenarios.YOUNG_BACKUP in arguments.faults)
    if REDIS_WORKLOADS.intersection(arguments.workloads):
        round_.gateways = Gateways(cluster)
        round_.gateway_pairs.append(round_.gateways)
    for name in arguments.workloads:
        if name not in ALWAYS_SET_UP:
            set_up(name)
    running = [round_.workloads[name] for name in arguments.workloads]
    await_policies(cluster)
    if not arguments.old:
        round_.start_gateways()
    loop = quick.loop if arguments.quick else Workload.loop
    round_.note("the workloads start", show=True)
    threads = [start_thread(round_, workload.name, loop, workload, thread)
               for workload in running for thread in range(workload.threads)]
    with resource_growth.sampling(cluster.process_ids, round_.directory / "resources.tsv") as samples:
        if arguments.quick and arguments.nodes:
            round_.resting.set()  # otherwise the workloads saturate sanitized servers, and every phase takes minutes
            machines.settle()
            quick_nodes.QuickNodeSchedule(round_, running, machines).run()
        elif arguments.quick:
            quick.QuickManualSchedule(round_, running).run()
        elif arguments.nodes:
            machines.run(arguments.faults, seconds)
        else:
            Schedule(round_, [name for name in arguments.faults if name != scenarios.YOUNG_BACKUP]).run(seconds)

    round_.note("the faults are over", show=True)
    usage, growth = resource_growth.evaluate(samples)
    round_.note(f"resources in the last three quarters:\n{usage}", show=arguments.check_growth)
    round_.ending.set()
    deadline = now() + 2 * PATIENCE_S
    for thread in threads:
        thread.join(5)
        if thread.is_alive():
            round_.note(f"waiting for {thread.name}", show=True)
            thread.join(max(0, deadline - now()))
        if frame := sys._current_frames().get(thread.ident or 0) if thread.is_alive() else None:
            raise Violation(f"{thread.name} makes no progress, although the faults are over. Its last error was "
                            f"{round_.workloads[thread.name].last_error!r}, and it is at\n{''.join(traceback.format_stack(frame))}")
    round_.await_checks()
    round_.note("final checks of the workloads", show=True)
    for workload in running:
        if not round_.aborted.is_set() and not any(failure.startswith(workload.name) for failure in round_.failures):
            with round_.reporting(workload.name):
                expect(workload.progress > 0, "made no progress")
                workload.finish()
    check_final_state(round_)
    if arguments.nodes:
        machines.settle()
        cluster.shut_down()
        round_.note("all processes have shut down", show=True)
    expect(not (arguments.check_growth and growth), "; ".join(growth))


def check_final_state(round_: Round) -> None:
    round_.note("final export, scrub and health check", show=True)
    ctl, began = round_.cluster.ctl, now()
    export = ctl.until_done("export", "--confirm=always").out
    round_.check_image(image_of_export("the final export", export, began, now(), True))
    scrub = ctl("scrub", "--wait", f"--wait-timeout={PATIENCE_S}s", "--timeout=1m")
    expect(scrub.code == 0, f"the final scrub failed: {scrub.out} {scrub}")
    ctl.until_done("health")
    round_.cluster.check_processes()
    round_.note("the round is over", show=True)


def run_round(arguments: argparse.Namespace, net: network.Network, matrix: Matrix, seed: int, seconds: float) -> bool:
    directory = Path(tempfile.mkdtemp(prefix=f"shardkv-mixed-{seed}-", dir=arguments.dir)).resolve()
    print(f"== round with seed {seed} in {directory}", flush=True)
    kind = NodeCluster if arguments.nodes else ManualCluster
    cluster = kind(directory, net, arguments.programs / "bin", (arguments.old or arguments.programs) / "bin",
                   timeout_s=PATIENCE_S if arguments.quick else 3)
    cluster.stall_library = arguments.stall_library
    if isinstance(cluster, NodeCluster):
        cluster.settings = quick_nodes.SETTINGS if arguments.quick else []
        cluster.server_settings = resource_growth.SERVER_SETTINGS if arguments.check_growth else []
        cluster.starts_alone = "revert-to-alone" in arguments.faults
        cluster.faults_build = arguments.faults_build
    round_ = Round(cluster, matrix, seed, arguments.keep_going, timed=not arguments.quick)
    cleanup = contextlib.ExitStack()
    try:
        driver = start_thread(round_, "cluster", play, round_, arguments, seconds, cleanup, fatal=True)
        while driver.is_alive() and not round_.aborted.wait(0.25):
            with round_.reporting("servers", fatal=True):
                cluster.read_logs()
                cluster.check_processes()
    finally:
        round_.aborted.set()
        cluster.close()
    print("checked steps:", ", ".join(f"{name} {workload.progress}" for name, workload in round_.workloads.items()))
    counts = dict(round_.counts) | {event: cluster.event_counts[event] for event in REPORTED_EVENTS}
    print("events:", ", ".join(f"{name} {count}" for name, count in sorted(counts.items())), flush=True)
    if not round_.failures:
        cleanup.close()
        shutil.rmtree(directory)
        return True
    for failure in round_.failures:
        print(f"FAILED {failure}")
    print(f"Data and logs are in {directory}. The same seed repeats the choices, but not the timing:")
    print(" ", replay_command(arguments, seed, seconds))
    return False


def replay_command(arguments: argparse.Namespace, seed: int, seconds: float) -> str:
    command = [sys.argv[0], f"--build={arguments.build}", f"--seed={seed}", *(["--nodes"] if arguments.nodes else [])]
    command += ["--ordered"] if arguments.ordered else []
    command += [f"--old={arguments.old}"] if arguments.old else []
    command += ["--check-growth"] if arguments.check_growth else []
    if arguments.quick:
        return shlex.join([*command, "--quick", "--workloads=" + ",".join(arguments.workloads)])
    command.append(f"--minutes={seconds / 60:.3g}")
    if seconds > 15 * 60:
        command.append(f"--round-minutes={arguments.round_minutes:g}")
    command.append("--faults=" + ",".join(arguments.faults))
    if skipped := [name for name in WORKLOADS if name not in arguments.workloads]:
        command.append("--skip=" + ",".join(skipped))
    return shlex.join(command)


def run(arguments: argparse.Namespace, net: network.Network) -> bool:
    require_overlap = arguments.require_overlap or arguments.minutes >= 30
    if not net.can_partition and "partition" in arguments.faults:
        print("The kernel refuses network namespaces, so partitions cannot be injected.")
        if require_overlap:
            print("FAILED: a long run needs them; pass --skip=partition to run without.")
            return False
        arguments.faults.remove("partition")
    exclusive = [name for name in arguments.faults if arguments.nodes or (name in scenarios.NAMES and name != "lull")]
    matrix = Matrix(arguments.workloads, [name for name in arguments.faults if name in faults.NAMES and name not in exclusive],
                    exclusive + (["upgrade"] if arguments.old else []))
    matrix.is_enforced = require_overlap
    for name in GATEWAY_WORKLOADS:
        matrix.exempt(name, "upgrade")
    deadline, seed = now() + arguments.minutes * 60, arguments.seed
    while True:
        passed = run_round(arguments, net, matrix, seed, max(0, min(deadline - now(), arguments.round_minutes * 60)))
        seed += 1
        if not passed or now() >= deadline:
            break
    if not arguments.quick:
        print(matrix.render())
    if passed and require_overlap and matrix.missing():
        print("FAILED: these pairs never overlapped:", ", ".join(" and ".join(pair) for pair in matrix.missing()))
        return False
    return passed


def main() -> None:
    arguments = parse_arguments()
    if arguments.nodes or not arguments.quick:
        network.enter_namespace()
    if arguments.nodes and not network.is_in_namespace():
        print("SKIPPED: --nodes needs network namespaces, which the kernel refuses.")
        sys.exit(EXIT_SKIPPED)
    for name in [name for name in os.environ if name.lower().endswith("_proxy") or name == "SHARDKV_TOKEN"]:
        del os.environ[name]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    code = 130
    with (tempfile.TemporaryDirectory(prefix="shardkv-mixed-programs-", dir=arguments.dir) as programs,
          contextlib.closing(network.Network()) as net, contextlib.suppress(KeyboardInterrupt)):
        arguments.programs = Path(programs).resolve()  # a copy, so that a rebuild does not change a running test
        for name in PROGRAMS:
            (arguments.programs / name).parent.mkdir(exist_ok=True)
            shutil.copy(arguments.build / name, arguments.programs / name)
        shutil.copy(arguments.observer, arguments.programs / "bin" / OBSERVER)
        os.environ["SHARDKV_LIBRARY"] = str(arguments.client_lib or arguments.programs / PROGRAMS[-1])
        code = 0 if run(arguments, net) else 1
    print({0: "PASSED", 1: "FAILED", 130: "INTERRUPTED"}[code], flush=True)
    os._exit(code)  # after a failure, workload threads may still be blocked in the library


if __name__ == "__main__":
    main()
