package shardkv

import (
	"context"
	"errors"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	api "shardkv/api/v1"
)

// Entry is the result of reading a key.
type Entry struct {
	Key   string
	Value []byte
	// Version grows with every change of the key. It is 0 if the key does not exist.
	Version uint64
	// TTL is the time until the key expires, or 0. Snapshot, Tx.Get and stale reads do not set it.
	TTL time.Duration
}

// Exists reports whether the key exists.
func (e Entry) Exists() bool { return e.Version != 0 }

// Int parses the value as a counter, or returns ErrNotInteger. An absent key counts as 0.
func (e Entry) Int() (int64, error) {
	number, err := strconv.ParseInt(string(e.Value), 10, 64)
	if e.Exists() && (err != nil || strconv.FormatInt(number, 10) != string(e.Value)) {
		return 0, newError(ErrNotInteger, "the value of %q is not a 64-bit integer", e.Key)
	}
	return number, nil
}

type row interface {
	GetValue() []byte
	GetVersion() uint64
	GetTtlMs() uint64
}

func entryOf(key string, r row) Entry {
	return Entry{Key: key, Value: r.GetValue(), Version: r.GetVersion(), TTL: fromMs(r.GetTtlMs())}
}

func appendEntries(entries []Entry, rows []*api.Entry) []Entry {
	for _, r := range rows {
		entries = append(entries, entryOf(string(r.Key), r))
	}
	return entries
}

func (c *Client) do(ctx context.Context, op Op, response proto.Message) error {
	if failure := op.check(); failure != nil {
		return failure
	}
	request, _ := op.encode(op.newID())
	return c.unary(ctx, op.method, request, response).orNil()
}

func (c *Client) write(ctx context.Context, op Op) (uint64, error) {
	var response api.WriteResponse
	err := c.do(ctx, op, &response)
	return response.Version, err
}

// Get reads a key, or returns ErrNotFound.
func (c *Client) Get(ctx context.Context, key string, options ...OpOption) (Entry, error) {
	var response api.GetResponse
	if err := c.do(ctx, OpGet(key, options...), &response); err != nil {
		return Entry{Key: key}, err
	}
	return entryOf(key, &response), nil
}

// Exists reports whether a key exists, without transferring its value.
func (c *Client) Exists(ctx context.Context, key string) (bool, error) {
	_, err := c.Get(ctx, key, omitValue)
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// TTL returns the time until a key expires, 0 if it has no TTL, or ErrNotFound.
func (c *Client) TTL(ctx context.Context, key string) (time.Duration, error) {
	entry, err := c.Get(ctx, key, omitValue)
	return entry.TTL, err
}

// Put sets a key's value, and returns its new version.
func (c *Client) Put(ctx context.Context, key string, value []byte, options ...OpOption) (uint64, error) {
	return c.write(ctx, OpPut(key, value, options...))
}

// Append extends a key's value or creates the key, and returns its new version. It keeps the TTL.
func (c *Client) Append(ctx context.Context, key string, value []byte, options ...OpOption) (uint64, error) {
	return c.write(ctx, OpAppend(key, value, options...))
}

// Delete removes a key. It also succeeds if the key does not exist.
func (c *Client) Delete(ctx context.Context, key string, options ...OpOption) error {
	return c.do(ctx, OpDelete(key, options...), &api.WriteResponse{})
}

// CompareAndSet is a Put that returns ErrVersionMismatch unless the key has this version. With
// version 0, the key must not exist.
func (c *Client) CompareAndSet(ctx context.Context, key string, value []byte, version uint64, options ...OpOption) (uint64, error) {
	return c.write(ctx, OpCompareAndSet(key, value, version, options...))
}

// Increment adds to a decimal counter, and returns the sum. An absent key counts as 0.
func (c *Client) Increment(ctx context.Context, key string, delta int64, options ...OpOption) (int64, error) {
	var response api.IncrementResponse
	err := c.do(ctx, OpIncrement(key, delta, options...), &response)
	return response.Value, err
}

// Touch sets a key's TTL, or returns ErrNotFound.
func (c *Client) Touch(ctx context.Context, key string, ttl time.Duration, options ...OpOption) error {
	return c.do(ctx, OpTouch(key, ttl, options...), &api.WriteResponse{})
}

// Persist removes a key's TTL, or returns ErrNotFound.
func (c *Client) Persist(ctx context.Context, key string, options ...OpOption) error {
	return c.do(ctx, OpPersist(key, options...), &api.WriteResponse{})
}
