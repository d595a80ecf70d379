package tests

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	kv "shardkv"
)

var long = kv.LockOptions{TTL: time.Hour}

func queueOf(name string) string { return name + ".lock{" + name + ".lock}.lock" }

func awaitWaiters(db *kv.Client, name string, count int) {
	eventually(func() bool { return len(text(db, queueOf(name))) == 32*count })
}

func TestLockGuardAndLoss(t *testing.T) {
	db, name := start(t)
	first := must(db.Lock(ctx, name, long))
	fails(t, errOf(db.TryLock(ctx, name, long)), kv.ErrLocked)
	write := func(tx *kv.Tx) error { tx.Require(first.Guard()); return tx.Put(name, one) }
	check(db.Transact(ctx, write))
	check(db.Delete(ctx, name+".lock"))
	second := must(db.TryLock(ctx, name, long))
	equal(t, second.Token() > first.Token(), true)
	fails(t, db.Transact(ctx, write), kv.ErrConditionFailed)
	fails(t, first.Release(), kv.ErrLockLost)
	check(second.Release())
	check(second.Release())
	equal(t, second.Context().Err(), context.Canceled)

	must(db.Put(ctx, name+".lock", one))
	fails(t, errOf(db.Lock(ctx, name, long)), kv.ErrInvalid)
	equal(t, text(db, name+".lock"), "1")
	fails(t, errOf(db.Lock(ctx, "other", long)), kv.ErrDenied)
}

func TestLockWaitersOfGoAndCAreServedInOrder(t *testing.T) {
	db, name := start(t)
	holder, done := must(db.Lock(ctx, name, long)), make(chan error)
	canceled, cancel := context.WithCancel(ctx)
	for i := 0; i < 6; i++ {
		go func(i int) {
			switch i {
			case 2:
				done <- errOf(db.Lock(canceled, name, long))
			case 1, 4:
				done <- shardctl("lock", name, "--ttl=1h", "--", "shardctl", "--timeout=60s", "append", name, fmt.Sprint(i)).Run()
			default:
				lock := must(db.Lock(ctx, name, long))
				must(db.Append(ctx, name, fmt.Append(nil, i)))
				done <- lock.Release()
			}
		}(i)
		awaitWaiters(db, name, i+1)
	}
	cancel()
	fails(t, <-done, context.Canceled)
	check(holder.Release())
	for i := 0; i < 5; i++ {
		check(<-done)
	}
	equal(t, text(db, name), "01345")
	equal(t, keysOf(db.Scan(ctx, kv.ScanOptions{Prefix: name})), []string{name})
}

func TestLockRespectsOnlyLiveWaiters(t *testing.T) {
	db, name := start(t)
	id := strings.Repeat("a", 32)
	check(db.PutMany(ctx, map[string][]byte{queueOf(name): []byte(id), queueOf(name) + id + ".lock": nil}))
	fails(t, errOf(db.TryLock(ctx, name, long)), kv.ErrLocked)
	check(db.Touch(ctx, queueOf(name)+id+".lock", 100*time.Millisecond))
	must(db.Lock(ctx, name, long))
}

func TestLockExcludesWithAndWithoutQueue(t *testing.T) {
	db, p := start(t)
	must(db.Put(ctx, queueOf(p+"foreign"), one))
	for _, name := range []string{p, p + "foreign", p + strings.Repeat("n", 3000)} {
		concurrently(6, func(int) {
			lock := must(db.Lock(ctx, name, long))
			must(db.Put(ctx, name, []byte(text(db, name)+"x")))
			check(lock.Release())
		})
		equal(t, text(db, name), "xxxxxx")
	}
	equal(t, text(db, queueOf(p+"foreign")), "1")
}

func Test_FullLockIsRenewedUntilCutOff(t *testing.T) {
	db, name := start(t)
	var isDown atomic.Bool
	short := kv.LockOptions{TTL: 8 * time.Second}
	first := must(proxied(t, func(message) action { return cutIf(isDown.Load()) }).Lock(ctx, name, short))
	version := must(db.Get(ctx, name+".lock")).Version
	second := make(chan *kv.Lock)
	go func() { second <- must(db.Lock(ctx, name, short)) }()
	awaitWaiters(db, name, 1)
	id := text(db, queueOf(name))
	check(db.Delete(ctx, queueOf(name)+id+".lock"))
	eventually(func() bool { return !strings.Contains(text(db, queueOf(name)), id) }) // The waiter joins again.
	eventually(func() bool { return must(db.Get(ctx, name+".lock")).Version > version })
	check(first.Err())

	isDown.Store(true)
	successor := <-second
	equal(t, first.Held(), false)
	fails(t, first.Err(), kv.ErrLockLost)
	check(db.Delete(ctx, name+".lock"))
	<-successor.Context().Done()
	fails(t, successor.Release(), kv.ErrLockLost)
}

func TestElection(t *testing.T) {
	db, name := start(t)
	fails(t, errOf(db.Leader(ctx, name)), kv.ErrNotFound)
	leaders := must(db.Observe(ctx, name))
	defer leaders.Close()
	for _, value := range []string{"host a", "\xff\n"} {
		equal(t, <-leaders.C, kv.Leader{})
		term := must(db.Campaign(ctx, name, []byte(value), time.Hour))
		leader := kv.Leader{Value: []byte(value), Token: term.Token()}
		equal(t, <-leaders.C, leader)
		equal(t, must(db.Leader(ctx, name)), leader)
		check(term.Release())
	}
}
