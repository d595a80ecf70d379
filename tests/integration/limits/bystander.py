"""A second user, in a process of its own. It writes and reads through each interface, and no call may fail.

    bystander.py BUILD HOST CERTIFICATES TOKEN_FILE

For each line of input, it completes another round on each interface, and prints the latencies since the last line.
"""
from __future__ import annotations

import itertools
import json
import os
import queue
import ssl
import sys
import threading
import time
import traceback
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path += [f"{ROOT}/tests/support/python", f"{ROOT}/client/python"]
import grpc  # noqa: E402
from key_value_api import KeyValue  # noqa: E402
from redis_gateway import Client  # noqa: E402


def repeat(call, latencies):
    try:
        for number in itertools.count():
            began = time.monotonic()
            value = call(b"shop/%s/%d" % (call.__name__.encode(), number % 16), b"%d" % number)
            assert value == b"%d" % number, value
            latencies.put(time.monotonic() - began)
            time.sleep(0.02)
    except Exception:  # noqa: BLE001
        traceback.print_exc()
        os._exit(1)


def main(build, host, directory, token_file):
    os.environ["SHARDKV_LIBRARY"] = f"{build}/lib/libshardkv.so"
    import shardkv
    ca, private, certificate = (Path(directory, name) for name in ("ca.pem", "shop.key", "shop.pem"))
    db = shardkv.connect(f"{host}:7400", open_timeout=30, timeout=60, tls_ca_file=ca, tls_certificate_file=certificate,
                         tls_key_file=private)
    kv = KeyValue(f"{host}:7400", grpc.ssl_channel_credentials(ca.read_bytes(), private.read_bytes(), certificate.read_bytes()))
    gateway = Client(6379, host, ssl.create_default_context(cafile=ca))
    assert gateway("AUTH", Path(token_file).read_text()) == "OK"

    def library(key, value):
        db.put(key, value)
        return db.get(key).value

    def key_value(key, value):
        kv("Put", key=key, value=value)
        return kv("Get", key=key).value

    def redis(key, value):
        """One script, because the other user may flush the database."""
        return gateway("EVAL", "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])", 1, key, value)

    queues = {call: queue.SimpleQueue() for call in (library, key_value, redis)}
    for item in queues.items():
        threading.Thread(target=repeat, args=item, daemon=True).start()
    for _ in sys.stdin:
        print(json.dumps({call.__name__: [times.get() for _ in range(times.qsize() + 1)] for call, times in queues.items()}), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
