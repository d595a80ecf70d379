package tests

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	kv "shardkv"
	api "shardkv/api/v1"
)

func keysOf(s *kv.Scanner) (keys []string) {
	s.All()(func(entry kv.Entry, err error) bool {
		keys = append(keys, must(entry, err).Key)
		return true
	})
	return keys
}

func fill(db *kv.Client, prefix string, count int) (keys []string) {
	rows := map[string][]byte{}
	for i := 0; i < count; i++ {
		keys = append(keys, fmt.Sprintf("%s%04d", prefix, i))
		rows[keys[i]] = make([]byte, 200)
	}
	check(db.PutMany(ctx, rows))
	return keys
}

func TestCursorInsideResponse(t *testing.T) {
	db, p := start(t)
	keys := fill(db, p+"\xff{t}", 5)
	for _, options := range []kv.ScanOptions{
		{Prefix: p}, {Prefix: p + "\xff", Reverse: true}, {Prefix: p, Tag: "t"},
		{Start: p + "\x00", End: keys[4]}, {Prefix: p, Start: keys[1], End: "z"},
	} {
		all, s := keysOf(db.Scan(ctx, options)), db.Scan(ctx, options)
		equal(t, s.Next() && s.Next(), true)
		s.Close()
		options.Cursor = s.Cursor()
		equal(t, keysOf(db.Scan(ctx, options)), all[2:])
	}
}

func TestScanResumesAndRangeIsDeleted(t *testing.T) {
	db, p := start(t)
	keys := fill(db, p, 1500)
	resumed := proxied(t, cutNth(t, 2, isReply)).Scan(ctx, kv.ScanOptions{Prefix: p, Limit: 1400})
	equal(t, keysOf(resumed), keys[:1400])
	equal(t, resumed.Changed(), true)
	s := proxied(t, cutNth(t, 2, isReply)).Scan(ctx, kv.ScanOptions{Prefix: p, Consistent: true})
	for s.Next() {
	}
	fails(t, s.Err(), kv.ErrSnapshotLost)

	equal(t, must(db.DeleteRange(ctx, kv.DeleteRangeOptions{Prefix: p, DryRun: true})), 1500)
	canceled, cancel := context.WithCancel(ctx)
	defer cancel()
	options := kv.DeleteRangeOptions{Prefix: p, Start: keys[1], BatchKeys: 300, Progress: func(int64) { cancel() }}
	first, err := db.DeleteRange(canceled, options)
	fails(t, err, kv.ErrUnknownOutcome, context.Canceled)
	equal(t, first, 300)
	equal(t, first+must(db.DeleteRange(ctx, options)), 1499)
	s = db.Scan(ctx, kv.ScanOptions{Prefix: p})
	equal(t, keysOf(s), keys[:1])
	equal(t, s.Changed(), false)
	equal(t, must(db.DeleteRange(ctx, kv.DeleteRangeOptions{Prefix: p, SkipCount: true})), 1)
	equal(t, must(db.Count(ctx, kv.ScanOptions{Prefix: p})), 0)
}

// nextChange skips the outages of a loaded machine.
func nextChange(w *kv.Watcher) string {
	for event := range w.C {
		if event.Type != kv.EventOutage && event.Type != kv.EventRecovered {
			return string(event.Type) + string(event.Value)
		}
	}
	return fmt.Sprint(w.Err())
}

func TestWatchResumes(t *testing.T) {
	db, key := start(t)
	hasEvents := func(m message) bool { return m.isReply && len(decode(m, &api.WatchResponse{}).Events) > 0 }
	w := must(proxied(t, cutNth(t, 2, hasEvents)).Watch(ctx, kv.WatchOptions{Key: key}))
	for i := 0; i < 3; i++ {
		sum := must(db.Increment(ctx, key, 1))
		equal(t, nextChange(w), fmt.Sprint("put", sum))
	}
	check(db.Delete(ctx, key))
	must(db.Put(ctx, key, one, kv.TTL(time.Millisecond)))
	w.Close()
	check(w.Err())

	canceled, cancel := context.WithCancel(ctx)
	w = must(db.Watch(canceled, kv.WatchOptions{Key: key, ResumeToken: w.ResumeToken()}))
	equal(t, []string{nextChange(w), nextChange(w), nextChange(w)}, []string{"delete", "put1", "expired"})
	cancel()
	nextChange(w)
	fails(t, w.Err(), context.Canceled)
}

func Test_FullWatchOutlastsOutage(t *testing.T) {
	db, key := start(t)
	var isDown atomic.Bool
	flaky := proxied(t, func(message) action { return cutIf(isDown.Load()) }, kv.WithTimeout(2*time.Second))
	var w *kv.Watcher
	eventually(func() bool { w, _ = flaky.Watch(ctx, kv.WatchOptions{Key: key}); return w != nil })
	isDown.Store(true)
	must(db.Put(ctx, key, one))
	equal(t, (<-w.C).Type, kv.EventOutage)
	isDown.Store(false)
	equal(t, (<-w.C).Type, kv.EventRecovered)
	equal(t, nextChange(w), "put1")
}

func Test_FullManyWatchesDoNotBlockCalls(t *testing.T) {
	_, key := start(t)
	db := connect(t, kv.WithAddresses(nodes[0]))
	watchers := make([]*kv.Watcher, 600)
	concurrently(len(watchers), func(i int) { watchers[i] = must(db.Watch(ctx, kv.WatchOptions{Key: key})) })
	concurrently(len(watchers), func(int) { must(db.Exists(ctx, key)) })
	must(db.Put(ctx, key, one))
	for _, w := range watchers {
		equal(t, nextChange(w), "put1")
	}
}
