package shardkv

// A held lock: renewal, loss and release. docs/reference/lock-protocol.md specifies the protocol.

import (
	"context"
	"sync"
	"time"
)

const (
	renewalsPerTTL    = 4
	renewalRetryDelay = 50 * time.Millisecond
	// Timers stop while the system is suspended, so long waits read the clock at this interval.
	clockCheck = time.Second
)

// Lock is one acquisition of a lock. It renews itself until it is released or lost, and is safe for
// concurrent use.
type Lock struct {
	client *Client
	queue  *lockQueue
	key    string
	record []byte
	token  uint64
	ttl    time.Duration
	ctx    context.Context
	cancel context.CancelFunc

	release    sync.Once
	releaseErr error

	mutex      sync.Mutex
	written    time.Time // when the last successful write of the record was sent
	renewalErr *Error
	loss       *Error
}

// Token returns the fencing token, which is higher than that of every earlier holder.
func (l *Lock) Token() uint64 { return l.token }

// Guard returns a condition that is true only while this acquisition owns the lock.
func (l *Lock) Guard() Condition { return IfValue(l.key, l.record) }

// Context is canceled when the lock is released or lost.
func (l *Lock) Context() context.Context { return l.ctx }

// Held reads the clock, so it is correct even directly after a pause. A lost lock stays lost.
func (l *Lock) Held() bool { return l.Remaining() > 0 }

// Remaining returns how long the lock is held without another renewal, or 0.
func (l *Lock) Remaining() time.Duration {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.checkLease()
}

// Err returns ErrLockLost with the reason if the lock was lost, and otherwise nil.
func (l *Lock) Err() error {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.checkLease()
	return l.loss.orNil()
}

// Release returns ErrLockLost if the lock had been lost. After any other error, the lock expires by
// its TTL. Further calls return the same result. It takes no context, so that a deferred call still
// works after a cancellation.
func (l *Lock) Release() error {
	l.release.Do(func() {
		l.mutex.Lock()
		l.checkLease()
		l.cancel()
		loss := l.loss
		l.mutex.Unlock()

		// A lost lock may still own the key. Deleting it saves the next holder the wait.
		ctx, cancel := context.WithTimeout(context.Background(), least(l.ttl, l.client.timeout))
		defer cancel()
		store := l.client.urgentStore(ctx, l.ttl)
		_, failure := store.writeIf(l.Guard(), OpDelete(l.key))
		l.queue.leave(store)
		if loss != nil {
			failure = loss
		} else if failure.has(ErrConditionFailed) {
			failure = l.lossError(keyChanged)
		}
		l.releaseErr = failure.orNil()
	})
	return l.releaseErr
}

const keyChanged = "its key expired or was changed"

func (l *Lock) lossError(reason string) *Error {
	return newError(ErrLockLost, "lost the lock %q: %s", l.key, reason)
}

// lease leaves a tenth of the TTL for clock drift.
func (l *Lock) lease() time.Duration {
	return l.ttl/10*9 - age(l.written)
}

// checkLease returns the remaining time, and notes a loss. The caller holds the mutex.
func (l *Lock) checkLease() time.Duration {
	if l.ctx.Err() != nil {
		return 0
	}
	switch remaining := l.lease(); {
	case l.renewalErr.has(ErrConditionFailed):
		l.loss = l.lossError(keyChanged)
	case remaining > 0:
		return remaining
	case l.renewalErr != nil:
		l.loss = l.lossError("it was not renewed in time: " + l.renewalErr.message)
	default:
		l.loss = l.lossError("it was not renewed in time")
	}
	l.cancel()
	return 0
}

// hold takes over the acquisition's Client.begin.
func (l *Lock) hold() {
	l.ctx, l.cancel = context.WithCancel(context.Background())
	go l.renew(l.written)
	go func() {
		defer l.client.active.Done()
		for l.Held() && !l.client.isClosing() {
			select {
			case <-time.After(least(l.Remaining(), clockCheck)):
			case <-l.ctx.Done():
			case <-l.client.closing:
			}
		}
		if l.Err() == nil {
			_ = l.Release() // This also waits for the application's Release, which gets the result.
		}
	}()
}

func (l *Lock) renew(written time.Time) {
	store := l.client.urgentStore(l.ctx, l.ttl/2)
	keepRenewing(l.ctx, written, l.ttl/renewalsPerTTL, func(sent time.Time) bool {
		if !l.Held() {
			return false
		}
		_, failure := store.writeIf(l.Guard(), OpPut(l.key, l.record, TTL(l.ttl)))
		l.mutex.Lock()
		defer l.mutex.Unlock()
		if l.renewalErr = failure; l.checkLease() > 0 && failure == nil {
			l.written = sent
		}
		return failure == nil
	})
}

// keepRenewing calls renew whenever its last success began an interval ago, until the context ends.
func keepRenewing(ctx context.Context, last time.Time, interval time.Duration, renew func(now time.Time) bool) {
	for ctx.Err() == nil {
		if due, now := interval-age(last), time.Now(); due > 0 {
			sleep(ctx, least(due, clockCheck))
		} else if renew(now) {
			last = now
		} else {
			sleep(ctx, renewalRetryDelay)
		}
	}
}
