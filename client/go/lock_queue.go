package shardkv

import (
	"context"
	"strings"
	"time"
)

const (
	waiterIDBytes = 32
	waiterTTLMax  = 30 * time.Second
	queueTTL      = time.Hour
	queueRenewal  = 10 * time.Minute
	pruneAttempts = 3
)

// lockQueue is one acquisition's use of the queue of waiters, which only orders their claims.
type lockQueue struct {
	key    string
	ttl    time.Duration
	id     string
	usable bool

	ids     string // as last read
	version uint64

	joined  time.Time // when the first join with this ID was sent
	refused bool      // The servers did not accept a join.
	// staying is nil until this waiter is listed, and ends if its waiter key has expired.
	staying context.Context
}

func newLockQueue(lockKey string, ttl time.Duration) *lockQueue {
	key := lockKey + "{" + lockKey + "}" + lockSuffix
	if ttl > waiterTTLMax {
		ttl = waiterTTLMax
	}
	return &lockQueue{key: key, ttl: ttl, id: randomID(), usable: len(key)+waiterIDBytes+len(lockSuffix) <= keyBytesMax}
}

func (q *lockQueue) waiterKey(id string) string {
	return q.key + id + lockSuffix
}

func (q *lockQueue) read(store lockStore) *Error {
	if q.ids, q.version = "", 0; !q.usable {
		return nil
	}
	entry, failure := store.get(q.key)
	if failure.has(ErrDenied) {
		return nil // Reading the lock's key gives the error that names it.
	}
	ids := string(entry.Value)
	if q.usable = len(ids)%waiterIDBytes == 0 && strings.Trim(ids, "0123456789abcdef") == ""; q.usable {
		q.ids, q.version = ids, entry.Version
	}
	return failure
}

// refresh reads the queue. From the time that it lists this waiter, the waiter key is renewed until
// the store's context ends.
func (q *lockQueue) refresh(store lockStore) *Error {
	if q.staying != nil && q.staying.Err() != nil && store.ctx.Err() == nil {
		q.id, q.staying, q.joined = randomID(), nil, time.Time{}
	}
	failure := q.read(store)
	if q.staying == nil && strings.Contains(q.ids, q.id) {
		ctx, stop := context.WithCancel(store.ctx)
		q.staying = ctx
		q.stay(store.client.urgentStore(ctx, q.ttl/2), stop)
	}
	return failure
}

func (q *lockQueue) stay(store lockStore, expired func()) {
	touchWaiter, touchQueue := OpTouch(q.waiterKey(q.id), q.ttl), OpTouch(q.key, queueTTL)
	go keepRenewing(store.ctx, q.joined, q.ttl/renewalsPerTTL, func(time.Time) bool {
		failure := store.write(touchWaiter)
		if failure.has(ErrNotFound) {
			expired()
		}
		return failure == nil
	})
	go keepRenewing(store.ctx, time.Now(), queueRenewal, func(time.Time) bool {
		failure := store.write(touchQueue)
		return failure == nil || !failure.isTransient()
	})
}

func (q *lockQueue) shouldJoin() bool {
	return q.usable && !q.refused && !strings.Contains(q.ids, q.id)
}

func (q *lockQueue) join(store lockStore) *Error {
	condition, add := IfExists(q.key), OpAppend(q.key, []byte(q.id))
	if q.version == 0 {
		condition, add = IfAbsent(q.key), OpPut(q.key, []byte(q.id), TTL(queueTTL))
	}
	if q.joined.IsZero() {
		q.joined = time.Now()
	}
	_, failure := store.writeIf(condition, add, OpPut(q.waiterKey(q.id), nil, TTL(q.ttl)))
	if failure == nil || failure.isTransient() {
		return failure
	}
	q.refused = !failure.has(ErrConditionFailed)
	return nil
}

// departure deletes the waiter key, which wakes the successor.
func (q *lockQueue) departure() []Op {
	if q.joined.IsZero() {
		return nil
	}
	return []Op{OpDelete(q.waiterKey(q.id))}
}

// predecessor returns the key of the last live waiter before this one, or "".
func (q *lockQueue) predecessor(store lockStore) (string, *Error) {
	earlier, _, _ := strings.Cut(q.ids, q.id)
	return q.lastLive(store, earlier)
}

// lastLive prunes the IDs that it skips.
func (q *lockQueue) lastLive(store lockStore, ids string) (key string, _ *Error) {
	end := len(ids)
	for ; end >= waiterIDBytes; end -= waiterIDBytes {
		waiter, failure := store.get(q.waiterKey(ids[end-waiterIDBytes : end]))
		if failure != nil {
			return "", failure
		}
		if waiter.Exists() {
			key = waiter.Key
			break
		}
	}
	if end < len(ids) {
		scratch := *q // The caller continues with what it has read.
		scratch.prune(store, ids[end:])
	}
	return key, nil
}

func (q *lockQueue) prune(store lockStore, dead string) {
	for attempt := 0; attempt < pruneAttempts && strings.Contains(q.ids, dead); attempt++ {
		op := OpDelete(q.key)
		if rest := strings.Replace(q.ids, dead, "", 1); rest != "" {
			op = OpPut(q.key, []byte(rest), TTL(queueTTL))
		}
		if _, failure := store.writeIf(IfVersion(q.key, q.version), op); !failure.has(ErrConditionFailed) || q.read(store) != nil {
			return
		}
	}
}

// leave follows the departure. The last waiter has no successor that would prune its ID.
func (q *lockQueue) leave(store lockStore) {
	if !q.joined.IsZero() && q.read(store) == nil && strings.HasSuffix(q.ids, q.id) {
		_, _ = q.lastLive(store, q.ids) // The next waiter or the TTL removes what is left.
	}
}
