"""Who sees what of the ranges in Admin.Status, and how a node cluster pauses and reports its splits."""
import json
import os
import random
import time
from pathlib import Path

import grpc
import ordered
from nodes import Nodes, wait_for

# Fields of StatusRequest.
WITHOUT_SIZES, WITH_RANGES, WITH_STATS, SPLIT_ABOVE_ONE_BYTE = b"\x18\x01", b"\xf0\x01\x01", b"\xf8\x01\x01", b"\x80\x02\x01"
SERVING_SHARD_4 = b"\x08\x04\x10\x01\x18"  # the start of a ShardStatus


def status(cluster, request, token=None):
    (address,) = (group["replicas"][0]["address"] for group in cluster.report()["groups"] if group["id"] != 0)
    credentials = grpc.ssl_channel_credentials(*((cluster.profile / name).read_bytes() for name in ("ca.pem", "root.key", "root.pem")))
    with grpc.secure_channel(address, credentials, [("grpc.enable_http_proxy", 0)]) as channel:
        metadata = [("authorization", f"Bearer {token}")] if token else []
        return channel.unary_unary("/shardkv.v1.Admin/Status")(WITHOUT_SIZES + request, timeout=60, metadata=metadata)


def main():
    with Nodes(Path(os.environ["SHARDKV_BIN_DIR"]).parent) as cluster:
        cluster.join = cluster[1].host
        cluster.create(1, "--shards=4", "--replicas=1")
        assert "ranges" not in ordered.ctl(cluster, "status")
        cluster.ctl("role", "add", "public")
        cluster.ctl("role", "grant-permission", "public", "read", "public/")
        cluster.ctl("user", "add", "guest", "--role=public")
        token = ordered.ctl(cluster, "user", "token", "guest")["token"]
        cluster.ctl("node", "pause")
        ordered.add(cluster, "t/", automatic=True)
        with cluster.connect() as client:
            client.put_many({f"t/private/{i:03d}": random.randbytes(1500) for i in range(1000)})

        assert SERVING_SHARD_4 in status(cluster, WITH_RANGES)
        assert SERVING_SHARD_4 not in status(cluster, b"")
        assert b"t/private/" in status(cluster, WITH_STATS + SPLIT_ABOVE_ONE_BYTE)
        assert b"private" not in status(cluster, WITH_STATS + SPLIT_ABOVE_ONE_BYTE, token)

        wait_for(lambda: cluster.report().get("ranges", {}).get("paused"), "the report shows the pause")
        time.sleep(3)  # another round of the planner
        assert len(ordered.ranges(cluster)) == 1
        cluster.ctl("node", "resume")
        jobs = wait_for(lambda: cluster.report()["ranges"]["jobs"], "the range splits")
        assert (jobs[-1]["kind"], jobs[-1]["reason"]) == ("split", "split-size"), jobs
        assert "private" not in json.dumps(cluster.settle(1)) + cluster.ctl("status", "--json")


if __name__ == "__main__":
    main()
