"""A large shard migrates at full speed and returns, so that both groups ingest SST files."""
from __future__ import annotations

import random
import signal

from cluster import PATIENCE_S, Group, expect, holds_within
from faults import Faults
from keys import SHARD_COUNT, key_in

# The workloads' rows share the file with this ballast, which makes the chunk large enough to be ingested.
BALLAST_ROWS, BALLAST_BYTES = 4, 500_000


def ingestions(group: Group, shard: int) -> int:
    return sum(server.log.read_text(errors="replace").count(f"move.ingesting shard={shard} ") for server in group.servers)


def migrate(faults: Faults, shard: int, target: Group, kill_leader: bool) -> None:
    cluster, before = faults.cluster, ingestions(target, shard)
    victim = cluster.leader(target) or target.servers[0]
    faults.move(shard, target.id)
    expect(holds_within(lambda: ingestions(target, shard) > before, PATIENCE_S), f"group {target.id} ingested no SST file")
    if kill_leader:
        cluster.stop(victim, signal.SIGKILL)
        cluster.start(victim)
        cluster.await_healthy(victim)
    cluster.await_migrations()
    for server in target.servers:
        expect("move.ingest_failed" not in server.log.read_text(errors="replace"), f"{server} built a wrong SST file")


def there_and_back(faults: Faults, rng: random.Random) -> None:
    cluster, db = faults.cluster, faults.round.workloads["bulk"].db
    shard = rng.randrange(SHARD_COUNT)
    source = cluster.owners()[shard]
    target = rng.choice([group for group in faults.members if group != source])
    ballast = {key_in(shard, "volume/", f"sst{i}"): rng.randbytes(BALLAST_BYTES) for i in range(BALLAST_ROWS)}
    with faults.injecting("sst-migration", f"shard {shard} from group {source} to {target} and back"):
        for key, value in ballast.items():
            db.put(key, value, timeout=PATIENCE_S)
        cluster.ctl.until_done("moves", "limit", "max")
        migrate(faults, shard, cluster.groups[target], kill_leader=True)
        migrate(faults, shard, cluster.groups[source], kill_leader=False)
        cluster.ctl.until_done("moves", "limit", "none")
        for key, value in ballast.items():
            row = db.get(key, timeout=PATIENCE_S)
            expect(row is not None and row.value == value, f"{key} changed in the migration")
            db.delete(key, timeout=PATIENCE_S)
