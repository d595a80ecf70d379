package tests

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	kv "shardkv"
	api "shardkv/api/v1"
)

var errOwn = errors.New("the function's own error")

func addOne(tx *kv.Tx, key string) error {
	entries, err := tx.GetMany(key)
	if err != nil {
		return err
	}
	return tx.Put(key, fmt.Append(nil, must(entries[0].Int())+1))
}

func TestTxSeesOwnWrites(t *testing.T) {
	db, p := start(t)
	must(db.Put(ctx, p+"gone", one))
	var escaped *kv.Tx
	entries := must(kv.TransactValue(ctx, db, func(tx *kv.Tx) ([]kv.Entry, error) {
		escaped = tx
		buffer := []byte("a")
		tx.Put(p+"a", buffer, kv.TTL(time.Hour))
		buffer[0] = 'b'
		tx.Transact(ctx, func(joined *kv.Tx) error { return joined.Append(p+"a", buffer) })
		tx.Delete(p + "gone")
		concurrently(8, func(int) { tx.Increment(p+"n", 1); tx.Get(p + "n") })
		if _, err := tx.Get(p + "gone"); !errors.Is(err, kv.ErrNotFound) {
			return nil, fmt.Errorf("expected ErrNotFound: %v", err)
		}
		return tx.Scan(kv.ScanOptions{Prefix: p, Reverse: true})
	}))
	equal(t, len(entries), 2)
	equal(t, entries[0], kv.Entry{Key: p + "n", Value: []byte("8"), Version: kv.Uncommitted})
	equal(t, text(db, p+"a"), "ab")
	equal(t, must(db.TTL(ctx, p+"a")).Round(time.Hour), time.Hour)
	fails(t, escaped.Put(p, one), kv.ErrTxDone)
	fails(t, errOf(escaped.Get(p)), kv.ErrTxDone)
}

func TestTxSpansSeveralMessages(t *testing.T) {
	db, p := start(t)
	entries := must(kv.TransactValue(ctx, db, func(tx *kv.Tx) ([]kv.Entry, error) {
		var keys []string
		for i := 0; i < 1100; i++ {
			keys = append(keys, fmt.Sprint(p, "{t}", i))
			tx.Put(keys[i], make([]byte, 300))
		}
		return tx.GetMany(keys...)
	}))
	equal(t, entries[1099].Key, p+"{t}1099")
	equal(t, must(db.Count(ctx, kv.ScanOptions{Prefix: p})), 1100)
}

func TestTxPermanentErrorsAreNotRetried(t *testing.T) {
	_, p := start(t)
	db := connect(t, kv.WithAddresses(nodes[0]))
	must(db.Put(ctx, p+"text", []byte("x")))
	canceled, cancel := context.WithCancel(ctx)
	defer cancel()
	run := func(function func(*kv.Tx) error) error {
		attempts := 0
		err := db.Transact(canceled, func(tx *kv.Tx) error { attempts++; tx.Put(p, one); return function(tx) })
		equal(t, attempts, 1)
		return err
	}
	equal(t, run(func(tx *kv.Tx) error { tx.Get(p); return errOwn }), errOwn)
	fails(t, run(func(tx *kv.Tx) error { tx.Put("", one); return nil }), kv.ErrInvalid)
	fails(t, run(func(tx *kv.Tx) error { tx.Get("other"); return nil }), kv.ErrDenied)
	fails(t, run(func(tx *kv.Tx) error { return tx.Increment(p+"text", 1) }), kv.ErrNotInteger)
	equal(t, fails(t, run(func(tx *kv.Tx) error { return tx.Require(kv.IfAbsent(p + "text")) }), kv.ErrConditionFailed).Step, 1)
	func() {
		defer func() { equal[any](t, recover(), errOwn) }()
		run(func(*kv.Tx) error { panic(errOwn) })
	}()
	fails(t, run(func(*kv.Tx) error { cancel(); return nil }), context.Canceled)
	equal(t, must(db.Exists(ctx, p)), false)
}

func TestTxSwallowedConflictIsRetried(t *testing.T) {
	for _, result := range []error{nil, errOwn} {
		db, p := start(t)
		attempts := 0
		check(db.Transact(ctx, func(tx *kv.Tx) error {
			if attempts++; attempts > 1 {
				return addOne(tx, p+"a")
			}
			tx.Get(p + "a")
			check(db.PutMany(ctx, map[string][]byte{p + "a": one, p + "b": one}))
			fails(t, errOf(tx.Get(p+"b")), kv.ErrConflict)
			return result
		}))
		equal(t, text(db, p+"a"), "2")
	}
}

func TestTxPhantomIsRetried(t *testing.T) {
	db, p := start(t)
	check(db.Transact(ctx, func(tx *kv.Tx) error {
		rows, _ := tx.Scan(kv.ScanOptions{Prefix: p + "row"})
		if len(rows) == 0 {
			must(db.Put(ctx, p+"row1", one))
		}
		return tx.Increment(p+"count", int64(len(rows)))
	}))
	equal(t, text(db, p+"count"), "1")
}

func Test_FullTxConflictUntilDeadline(t *testing.T) {
	db, p := start(t)
	const timeout = 3 * time.Second
	hasty := connect(t, kv.WithAddresses(nodes[0]), kv.WithTimeout(timeout))
	eventually(func() bool { // On a loaded machine, the time may be over before the conflict.
		var read error
		err := hasty.Transact(ctx, func(tx *kv.Tx) error {
			tx.Get(p + "a")
			check(db.PutMany(ctx, map[string][]byte{p + "a": one, p + "b": one}))
			_, read = tx.Get(p + "b")
			time.Sleep(timeout)
			return read
		})
		return errors.Is(read, kv.ErrConflict) && fails(t, err, kv.ErrConflict) != nil
	})
}

func TestTxHotKey(t *testing.T) {
	db, key := start(t)
	const workers, commits = 16, 16 * 10
	var attempts atomic.Int64
	concurrently(workers, func(int) {
		for i := 0; i < commits/workers; i++ {
			check(db.Transact(ctx, func(tx *kv.Tx) error { attempts.Add(1); return addOne(tx, key) }))
		}
	})
	equal(t, text(db, key), fmt.Sprint(commits))
	t.Logf("%d attempts for %d commits", attempts.Load(), commits)
	equal(t, attempts.Load() <= 2*commits, true)
}

func TestTxStreamBreaksAtEachMessage(t *testing.T) {
	for i, name := range []string{"get", "ACTIVE", "finish", "PREPARED", "commit", "COMMITTED"} {
		t.Run(name, func(t *testing.T) {
			db, key := start(t)
			flaky := proxied(t, cutNth(t, i+1, func(m message) bool { return m.method == "Interact" }))
			attempts := 0
			check(flaky.Transact(ctx, func(tx *kv.Tx) error { attempts++; tx.Append(key+"log", one); return addOne(tx, key) }))
			equal(t, text(db, key)+text(db, key+"log"), "11")
			equal(t, attempts == 1, name == "COMMITTED")
		})
	}
}

func TestTxUnresolvedCommitStaysUnknown(t *testing.T) {
	db, key := start(t)
	canceled, cancel := context.WithCancel(ctx)
	defer cancel()
	verdicts := 0
	flaky := proxied(t, func(m message) action {
		if !isReply(m) || decode(m, &api.InteractResponse{}).State != api.InteractResponse_COMMITTED {
			return pass
		}
		if verdicts++; verdicts == 3 {
			cancel()
		}
		return cut
	})
	fails(t, flaky.Transact(canceled, func(tx *kv.Tx) error { return addOne(tx, key) }), kv.ErrUnknownOutcome, context.Canceled)
	equal(t, text(db, key), "1")
}
