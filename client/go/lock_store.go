package shardkv

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	api "shardkv/api/v1"
)

// lockStore makes the calls of a lock. They still work while Client.Close waits.
type lockStore struct {
	client  *Client
	ctx     context.Context
	timeout time.Duration // for each call
	urgent  bool          // Renewals and releases do not wait for a slot.
}

func (c *Client) urgentStore(ctx context.Context, timeout time.Duration) lockStore {
	return lockStore{c, ctx, least(timeout, c.timeout), true}
}

func (s lockStore) call(method string, request, response proto.Message) *Error {
	r := s.client.newRetry(s.ctx, s.timeout)
	if !s.urgent {
		if failure := r.takeSlot(); failure != nil {
			return failure
		}
		defer func() { <-s.client.slots }()
	}
	return r.unary(method, request, response)
}

// get does not fail for an absent key.
func (s lockStore) get(key string) (Entry, *Error) {
	var response api.GetResponse
	failure := s.call("Get", &api.GetRequest{Key: []byte(key)}, &response)
	if failure.has(ErrNotFound) {
		failure = nil
	}
	return entryOf(key, &response), failure
}

func (s lockStore) write(op Op) *Error {
	request, _ := op.encode(op.newID())
	return s.call(op.method, request, &api.WriteResponse{})
}

func (s lockStore) writeIf(condition Condition, ops ...Op) (uint64, *Error) {
	request, failure := Txn{If: []Condition{condition}, Then: ops}.encode(nil)
	var response api.TransactionResponse
	if failure == nil {
		failure = s.call("Transaction", request, &response)
	}
	return response.Version, failure
}
