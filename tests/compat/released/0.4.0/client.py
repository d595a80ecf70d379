"""An application written for version 0.4.0 of the Python package."""
import shardkv

with shardkv.connect(timeout=60) as db:

    @db.transactional
    def reserve(tx, item, count):
        left = int(tx.get(item)) - count
        tx.put(item, str(left))
        tx.incr("py4/reserved", count)
        return left

    db.put("py4/stock", "9")
    assert reserve("py4/stock", 4) == 5
    assert [str(row) for row in db.scan(prefix="py4/")] == ["4", "5"]
    assert [str(row) for row in db.scan(prefix="py4/", start="py4/s", limit=1)] == ["5"]
print("works")
