package tests

import (
	"bytes"
	"context"
	"math"
	"strings"
	"testing"
	"time"

	kv "shardkv"
)

func TestKeys(t *testing.T) {
	db, key := start(t)
	key += "\x00\xff"
	fails(t, errOf(db.Get(ctx, key)), kv.ErrNotFound)
	fails(t, db.Touch(ctx, key, time.Hour), kv.ErrNotFound)
	version := must(db.Put(ctx, key, nil, kv.TTL(time.Hour)))
	equal(t, must(db.Exists(ctx, key)), true)
	equal(t, fails(t, errOf(db.CompareAndSet(ctx, key, one, 0)), kv.ErrVersionMismatch).Version, version)
	must(db.CompareAndSet(ctx, key, one, version, kv.KeepTTL()))
	must(db.Append(ctx, key, one))
	equal(t, must(db.Increment(ctx, key, 0)), 11)
	equal(t, must(db.TTL(ctx, key)).Round(time.Hour), time.Hour)
	eventually(func() bool { // A stale read has no TTL.
		entry, _ := db.Get(ctx, key, kv.MaxStaleness(time.Second))
		return string(entry.Value) == "11" && entry.TTL == 0
	})
	check(db.Persist(ctx, key))
	equal(t, must(db.TTL(ctx, key)), 0)
	fails(t, errOf(db.Increment(ctx, key, math.MaxInt64)), kv.ErrOverflow)
	must(db.Put(ctx, key, []byte("+1")))
	equal(t, fails(t, errOf(db.Increment(ctx, key, 1)), kv.ErrNotInteger).Code, 41)
	fails(t, errOf(must(db.Get(ctx, key)).Int()), kv.ErrNotInteger)
	check(db.Delete(ctx, key))
	equal(t, must(db.Exists(ctx, key)), false)
	fails(t, errOf(db.Put(ctx, "other", one)), kv.ErrDenied)
}

func TestInvalidArguments(t *testing.T) {
	db, key := start(t)
	for _, err := range []error{
		errOf(db.Get(ctx, "")),
		errOf(db.Get(ctx, key, nil)),
		errOf(db.Put(ctx, key, one, kv.TTL(30))),
		errOf(db.Put(ctx, key, one, kv.RequestID(""))),
		errOf(db.Put(ctx, key, one, kv.RequestID("\xff"))),
		errOf(db.Append(ctx, key, one, kv.TTL(time.Hour))),
		errOf(db.Batch(ctx, kv.OpPut(key, one), kv.Op{})),
		errOf(db.Txn(ctx, kv.Txn{If: []kv.Condition{{}}})),
		errOf(db.Txn(ctx, kv.Txn{Then: []kv.Op{kv.OpGet(key)}})),
		errOf(db.Count(ctx, kv.ScanOptions{Limit: -1})),
		errOf(db.Count(ctx, kv.ScanOptions{Prefix: key, Cursor: one})),
		errOf(db.DeleteRange(ctx, kv.DeleteRangeOptions{})),
		errOf(db.DeleteRange(ctx, kv.DeleteRangeOptions{Start: key})),
		errOf(db.Watch(ctx, kv.WatchOptions{Key: key, Prefix: key})),
		errOf(db.Lock(ctx, key, kv.LockOptions{TTL: 10})),
		errOf(db.Leader(ctx, "")),
		db.Transact(ctx, nil),
	} {
		fails(t, err, kv.ErrInvalid)
	}
	fails(t, errOf(db.Get(ctx, strings.Repeat("k", 4097))), kv.ErrTooLarge)
	large := kv.OpPut(key, make([]byte, 8<<20))
	fails(t, errOf(db.Txn(ctx, kv.Txn{Then: []kv.Op{large, large, large}})), kv.ErrTooLarge)
	equal(t, must(db.Exists(ctx, key)), false)
}

func TestBatchTxnAndSnapshot(t *testing.T) {
	db, p := start(t)
	version := must(db.Put(ctx, p+"a", []byte("text")))
	results, err := db.Batch(ctx, kv.OpGet(p+"none"), kv.OpIncrement(p+"n", 5), kv.OpCompareAndSet(p+"a", one, 0))
	fails(t, err, kv.ErrVersionMismatch, kv.ErrUnknownOutcome)
	equal(t, results[0], kv.Result{Entry: kv.Entry{Key: p + "none"}})
	equal(t, results[1].Counter, 5)
	equal(t, fails(t, results[2].Err, kv.ErrVersionMismatch).Version, version)

	txn := kv.Txn{If: []kv.Condition{kv.IfExists(p + "a"), kv.IfValue(p+"n", []byte("5"))}, Then: []kv.Op{kv.OpIncrement(p+"n", 1)}}
	must(db.Txn(ctx, txn))
	equal(t, fails(t, errOf(db.Txn(ctx, txn)), kv.ErrConditionFailed).Step, 1)
	fails(t, errOf(db.Txn(ctx, kv.Txn{Then: []kv.Op{kv.OpIncrement(p+"a", 1)}})), kv.ErrNotInteger)
	equal(t, must(db.Snapshot(ctx, p+"none", p+"a")), []kv.Entry{{Key: p + "none"}, {Key: p + "a", Value: []byte("text"), Version: version}})
}

func Test_FullValuesBeyondOneMessage(t *testing.T) {
	db, p := start(t)
	keys, value := []string{p + "a", p + "b", p + "c"}, bytes.Repeat(one, 7<<20)
	check(db.PutMany(ctx, map[string][]byte{keys[0]: value, keys[1]: value, keys[2]: value}))
	entries := append(must(db.GetMany(ctx, keys...)), must(db.Snapshot(ctx, keys...))...)
	equal(t, len(entries), 6)
	for _, entry := range entries {
		equal(t, bytes.Equal(entry.Value, value), true)
	}
}

func TestLostReplyIsExecutedOnce(t *testing.T) {
	_, key := start(t)
	lossy := func() *kv.Client { return proxied(t, cutNth(t, 1, isReply)) }
	add := kv.OpIncrement(key, 1)
	must(lossy().Txn(ctx, kv.Txn{If: []kv.Condition{kv.IfAbsent(key)}, Then: []kv.Op{add}}))
	must(lossy().Batch(ctx, add, add))
	equal(t, must(lossy().Increment(ctx, key, 1)), 4)
}

func TestOnlyStoredResultSettlesEarlierAttempt(t *testing.T) {
	lossy := func() *kv.Client { return proxied(t, cutNth(t, 1, func(message) bool { return true })) }
	fails(t, errOf(lossy().CompareAndSet(ctx, "go/absent", one, 1)), kv.ErrVersionMismatch)
	fails(t, lossy().Delete(ctx, "other"), kv.ErrDenied, kv.ErrUnknownOutcome)
}

func TestUnknownWriteCanBeRepeated(t *testing.T) {
	db, key := start(t)
	canceled, cancel := context.WithCancel(ctx)
	defer cancel()
	lossy := proxied(t, func(m message) action {
		if m.isReply {
			cancel()
		}
		return cutIf(m.isReply)
	})
	id := fails(t, errOf(lossy.Increment(canceled, key, 1)), kv.ErrUnknownOutcome, context.Canceled).RequestID
	fails(t, errOf(db.Increment(canceled, key, 1)), context.Canceled)
	equal(t, must(db.Increment(ctx, key, 1, kv.RequestID(id))), 1)
}

func Test_FullHungServerLeavesTimeForTheNext(t *testing.T) {
	db, key := start(t)
	hung := func(m message) action { return []action{ignore, pass}[m.proxy] }
	a, b, c := proxied(t, hung), proxied(t, hung), proxied(t, hung)
	calls := []func(){
		func() { must(a.Increment(ctx, key, 1)) },
		func() { must(b.Count(ctx, kv.ScanOptions{Prefix: key})) },
		func() { check(c.Transact(ctx, func(tx *kv.Tx) error { return addOne(tx, key) })) },
	}
	concurrently(len(calls), func(i int) { calls[i]() })
	equal(t, text(db, key), "2")
}

func TestClose(t *testing.T) {
	db, p := start(t)
	other := connect(t)
	must(other.Lock(ctx, p+"busy", long))
	lock, watcher := must(db.Lock(ctx, p, long)), must(db.Watch(ctx, kv.WatchOptions{Key: p}))
	waiting := make(chan error)
	go func() { waiting <- errOf(db.Lock(ctx, p+"busy", long)) }()
	awaitWaiters(other, p+"busy", 1)
	fails(t, db.Transact(ctx, func(tx *kv.Tx) error { db.Close(); return tx.Put(p, one) }), kv.ErrClosed)
	equal(t, <-watcher.C, kv.Event{})
	for _, err := range []error{<-waiting, watcher.Err(), db.Delete(ctx, p), errOf(db.Count(ctx, kv.ScanOptions{}))} {
		fails(t, err, kv.ErrClosed)
	}
	equal(t, lock.Held(), false)
	equal(t, must(other.Exists(ctx, p+".lock")), false)
}
