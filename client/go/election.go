package shardkv

import (
	"context"
	"time"
)

// Leader is the holder of a lock. The zero value means that no leader is known.
type Leader struct {
	Value []byte
	Token uint64 // the fencing token
}

// Exists reports whether a leader is known.
func (l Leader) Exists() bool { return l.Token != 0 }

func leaderOf(entry Entry) (Leader, *Error) {
	if !entry.Exists() {
		return Leader{}, nil
	}
	record, failure := parseRecord(entry.Key, entry.Value)
	if record.token == 0 {
		return Leader{}, failure
	}
	return Leader{record.value, record.token}, nil
}

// Campaign waits until this client is the leader, and publishes a value. The TTL is as in LockOptions.
// To resign, release the lock.
func (c *Client) Campaign(ctx context.Context, name string, value []byte, ttl time.Duration) (*Lock, error) {
	return c.Lock(ctx, name, LockOptions{TTL: ttl, Value: value})
}

// Leader returns the current leader, or ErrNotFound.
func (c *Client) Leader(ctx context.Context, name string) (Leader, error) {
	key, failure := lockKey(name)
	if failure != nil {
		return Leader{}, failure
	}
	entry, failure := lockStore{c, ctx, c.timeoutOf(ctx), false}.get(key)
	if failure != nil {
		return Leader{}, failure
	}
	leader, failure := leaderOf(entry)
	if failure == nil && !leader.Exists() {
		failure = newError(ErrNotFound, "%q has no leader", name)
	}
	return leader, failure.orNil()
}

// Observe delivers the current leader, and again when it changes. During an outage, no leader is known.
func (c *Client) Observe(ctx context.Context, name string) (*Subscription[Leader], error) {
	key, failure := lockKey(name)
	if failure != nil {
		return nil, failure
	}
	o := observer{Subscription: newSubscription[Leader](ctx, c), key: key}
	if o.watcher, failure = c.watch(o.ctx, WatchOptions{Key: key}); failure != nil {
		o.cancel()
		return nil, failure
	}
	go o.run(o.follow)
	return o.Subscription, nil
}

type observer struct {
	*Subscription[Leader]
	key      string
	watcher  *Watcher
	entry    Entry
	reported *Leader
}

func (o *observer) follow() *Error {
	failure := o.read()
	for failure == nil {
		switch event, isOpen := <-o.watcher.C; {
		case !isOpen:
			return o.watcher.failure
		case event.Type == EventOutage:
			failure = o.update(Entry{})
		case event.Version == 0 || !o.entry.Exists(): // An absent key has no version to compare events with.
			failure = o.read()
		case event.Version <= o.entry.Version:
		case event.Type == EventPut:
			failure = o.update(Entry{Key: o.key, Value: event.Value, Version: event.Version})
		default:
			failure = o.update(Entry{})
		}
	}
	return failure
}

// read outlasts outages.
func (o *observer) read() *Error {
	for {
		entry, failure := lockStore{o.client, o.ctx, o.client.timeout, false}.get(o.key)
		if failure != nil && !failure.isTransient() {
			return failure
		}
		if invalid := o.update(entry); failure == nil {
			return invalid
		}
	}
}

func (o *observer) update(entry Entry) *Error {
	o.entry = entry
	leader, failure := leaderOf(entry)
	if failure == nil && (o.reported == nil || o.reported.Token != leader.Token) {
		o.reported = &leader
		o.deliver(leader)
	}
	return failure
}
