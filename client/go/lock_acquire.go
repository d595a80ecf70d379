package shardkv

import (
	"context"
	"time"
)

const (
	lockTTLDefault    = 10 * time.Second
	lockTTLMin        = 500 * time.Millisecond
	lockValueBytesMax = 64 << 10
	// A canceled acquisition has this long to finish its write and to remove its keys.
	cleanupTime = 3 * time.Second
)

// LockOptions configures an acquisition.
type LockOptions struct {
	// TTL is how long the lock outlives a crashed holder: at least 500ms. 0 means 10 seconds.
	TTL time.Duration
	// Value is what Leader returns, such as an address. It has up to 64 KiB.
	Value []byte
}

// Lock waits until it has the lock. Waiters in all languages are served in order. It fails if the
// cluster is unreachable at first, but outlasts outages once it is waiting. The context limits only
// the wait. After it ends, leaving the queue can take up to 3 seconds.
func (c *Client) Lock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	return c.acquire(ctx, name, options, true)
}

// TryLock returns ErrLocked instead of waiting.
func (c *Client) TryLock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	return c.acquire(ctx, name, options, false)
}

type acquisition struct {
	LockOptions
	key   string
	owner string
	waits bool
	queue *lockQueue
	reads lockStore
	// An abandoned write could be executed after the cleanup, so writes outlive a cancellation.
	writes    lockStore
	mayOwnKey bool
	isWaiting bool
}

func newAcquisition(name string, options LockOptions, waits bool) (*acquisition, *Error) {
	key, failure := lockKey(name)
	if options.TTL == 0 {
		options.TTL = lockTTLDefault
	}
	switch {
	case failure != nil:
		return nil, failure
	case options.TTL < lockTTLMin || options.TTL > ttlMax:
		return nil, newError(ErrInvalid, "a lock's TTL must be from %v to 100 years, but is %v", lockTTLMin, options.TTL)
	case len(options.Value) > lockValueBytesMax:
		return nil, newError(ErrTooLarge, "the lock's value has %d bytes, but the limit is %d", len(options.Value), lockValueBytesMax)
	}
	return &acquisition{LockOptions: options, key: key, owner: randomID(), waits: waits, queue: newLockQueue(key, options.TTL)}, nil
}

func (c *Client) acquire(ctx context.Context, name string, options LockOptions, waits bool) (*Lock, error) {
	a, failure := newAcquisition(name, options, waits)
	if failure == nil {
		failure = c.begin()
	}
	if failure != nil {
		return nil, failure
	}
	reads, stopReads := context.WithCancel(ctx)
	writes, stopWrites := context.WithCancel(context.Background())
	defer stopWrites()
	go func() {
		select {
		case <-c.closing:
			stopReads()
		case <-reads.Done():
		}
		sleep(writes, cleanupTime)
		stopWrites()
	}()
	a.reads, a.writes = lockStore{c, reads, c.timeout, false}, lockStore{c, writes, c.timeout, false}

	lock, failure := a.run()
	stopReads()
	if interruption := c.interruption(ctx); interruption != nil {
		failure = interruption
	}
	if failure == nil {
		lock.hold()
		return lock, nil
	}
	defer c.active.Done()
	a.withdraw(c.urgentStore(writes, cleanupTime))
	failure = failure.withUnknown(false) // The caller does not hold the lock, whatever became of a claim.
	failure.RequestID = ""
	return nil, failure
}

func (a *acquisition) run() (*Lock, *Error) {
	for {
		lock, failure := a.step()
		if lock != nil || (failure != nil && !(a.isWaiting && failure.isTransient())) {
			return lock, failure
		}
	}
}

// step follows "Acquire" in the protocol. Without a result, the caller starts again.
func (a *acquisition) step() (lock *Lock, failure *Error) {
	blocker, isResolving := "", a.mayOwnKey
	if !isResolving {
		if failure = a.queue.refresh(a.reads); failure != nil {
			return nil, failure
		}
		if a.waits && a.queue.ids != "" && a.queue.shouldJoin() {
			a.isWaiting = true
			return nil, a.queue.join(a.writes)
		}
		if blocker, failure = a.queue.predecessor(a.reads); failure != nil {
			return nil, failure
		}
	}
	if blocker == "" {
		if lock, failure = a.claim(); lock != nil || failure != nil || isResolving {
			return lock, failure
		}
		blocker = a.key
	}
	if !a.waits {
		return nil, plainError(ErrLocked)
	}
	if a.isWaiting = true; a.queue.shouldJoin() {
		return nil, a.queue.join(a.writes)
	}
	a.queue.refused = false
	return nil, a.awaitRemoval(blocker)
}

// awaitRemoval also returns if changes were lost, this waiter has expired, or a delayed claim of its
// own has been executed.
func (a *acquisition) awaitRemoval(key string) *Error {
	blocks := func(value []byte) bool {
		record, failure := parseRecord(key, value)
		return key != a.key || (failure == nil && record.owner != a.owner)
	}
	w, failure := a.reads.client.watch(a.reads.ctx, WatchOptions{Key: key})
	if failure != nil {
		return failure
	}
	defer w.Close()
	if entry, failure := a.reads.get(key); !entry.Exists() || !blocks(entry.Value) {
		return failure
	}
	var expired <-chan struct{}
	if a.queue.staying != nil {
		expired = a.queue.staying.Done()
	}
	for {
		select {
		case <-expired:
			return nil
		case event, isOpen := <-w.C:
			if !isOpen {
				return w.failure
			}
			if event.Type != EventOutage && !(event.Type == EventPut && blocks(event.Value)) {
				return nil
			}
		}
	}
}

// claim takes the lock's key, or continues a claim whose outcome was unknown. It returns nothing if the
// key has another owner.
func (a *acquisition) claim() (*Lock, *Error) {
	for began := time.Now(); time.Since(began) < a.reads.timeout; {
		entry, failure := a.reads.get(a.key)
		record := lockRecord{owner: a.owner, value: a.Value}
		if entry.Exists() {
			record, failure = parseRecord(a.key, entry.Value)
		}
		if failure != nil {
			return nil, failure
		}
		if a.mayOwnKey = record.owner == a.owner; !a.mayOwnKey {
			return nil, nil
		}
		lock, failure := a.confirm(record, entry.Version)
		if failure != nil && !failure.has(ErrConditionFailed) {
			return nil, failure
		}
		if failure == nil && lock.lease() > a.TTL/renewalsPerTTL { // Otherwise no renewal would arrive in time.
			return lock, nil
		}
	}
	return nil, newError(ErrUnavailable, "the cluster responds too slowly for a lock with a TTL of %v", a.TTL)
}

// confirm first writes a claim if the version is 0.
func (a *acquisition) confirm(record lockRecord, version uint64) (lock *Lock, failure *Error) {
	if version == 0 {
		if version, failure = a.writes.writeIf(IfAbsent(a.key), OpPut(a.key, record.encode(), TTL(a.TTL))); failure != nil {
			return nil, failure
		}
	}
	if record.token == 0 {
		record.token = version
	}
	lock = &Lock{client: a.writes.client, queue: a.queue, key: a.key, record: record.encode(), token: record.token,
		ttl: a.TTL, written: time.Now()}
	ops := append([]Op{OpPut(a.key, lock.record, TTL(a.TTL))}, a.queue.departure()...)
	_, failure = a.writes.writeIf(IfVersion(a.key, version), ops...)
	return lock, failure
}

// withdraw ignores failures, because TTLs remove what is left.
func (a *acquisition) withdraw(store lockStore) {
	if a.mayOwnKey {
		entry, _ := store.get(a.key)
		if record, _ := parseRecord(a.key, entry.Value); record.owner == a.owner {
			_, _ = store.writeIf(IfValue(a.key, entry.Value), OpDelete(a.key))
		}
	}
	for _, op := range a.queue.departure() {
		_ = store.write(op)
	}
	a.queue.leave(store)
}
