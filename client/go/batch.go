package shardkv

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	api "shardkv/api/v1"
)

// A request is full when it reaches either limit.
const (
	chunkItems = 1024
	chunkBytes = 2 << 20
)

// Result is the result of one operation of a Batch.
type Result struct {
	// Entry is what a get has read. An absent key is not an error here. After a write other than
	// an increment, it has the new version.
	Entry
	// Counter is the sum after an increment.
	Counter int64
	Err     error
}

// Batch runs any number of independent operations: not atomically, and in no order. It always returns
// one result for each. The error is nil if all succeeded. Otherwise it has the cause of the first
// failure, and matches ErrNotExecuted only if the whole batch changed nothing.
func (c *Client) Batch(ctx context.Context, ops ...Op) ([]Result, error) {
	results := make([]Result, len(ops))
	var stop *Error // why the remaining operations are not sent
	for i := range ops {
		results[i].Key = ops[i].key
		if failure := ops[i].check(); failure != nil && stop == nil {
			stop = newError(failure.kind, "operation %d: %s", i, failure.message)
		}
	}
	for next := 0; next < len(ops); {
		var b batch
		for size := 0; next < len(ops) && len(b.pending) < chunkItems && size < chunkBytes; next++ {
			op := &ops[next]
			b.pending = append(b.pending, &batchItem{op, &results[next], history{requestID: op.newID()}})
			size += len(op.key) + len(op.value)
		}
		if stop == nil {
			stop = c.admit(ctx, b.send)
		}
		for _, item := range b.pending {
			item.result.Err = item.attempts.conclude(stop)
		}
	}
	return results, summarize(ops, results)
}

func summarize(ops []Op, results []Result) error {
	var first *Error
	failures, mayHaveWritten := 0, false
	for i, result := range results {
		if result.Err != nil {
			if failures++; first == nil {
				first = result.Err.(*Error)
			}
		}
		mayHaveWritten = mayHaveWritten || (ops[i].method != "Get" && !errors.Is(result.Err, ErrNotExecuted))
	}
	if first == nil {
		return nil
	}
	summary := first.withUnknown(mayHaveWritten)
	summary.message = fmt.Sprintf("%d of %d operations failed: %s", failures, len(ops), first.message)
	summary.RequestID = ""
	return summary
}

// batch has the unfinished operations of one request. Only those are sent again.
type batch struct{ pending []*batchItem }

type batchItem struct {
	op       *Op
	result   *Result
	attempts history
}

func (b *batch) send(r *retry) *Error {
	for len(b.pending) > 0 {
		if !r.next() {
			return r.failure
		}
		var request api.BatchRequest
		for _, item := range b.pending {
			_, operation := item.op.encode(item.attempts.requestID)
			request.Operations = append(request.Operations, operation)
		}
		var response api.BatchResponse
		if r.attempt("Batch", &request, &response) {
			if len(response.Results) == len(b.pending) {
				b.settle(r, response.Results)
				continue
			}
			r.fail(unexpectedReply(r.server.address))
		}
		if r.failure.unknown {
			for _, item := range b.pending {
				item.attempts.record(r.failure)
			}
		}
	}
	return nil
}

func unexpectedReply(address string) *Error {
	return newError(ErrUnavailable, "the reply of %s does not match the request", address).withUnknown(true)
}

func (b *batch) settle(r *retry, replies []*api.OperationResult) {
	hasValues := false
	for _, reply := range replies {
		hasValues = hasValues || len(reply.Value) > 0
	}
	var unfinished []*batchItem
	var transient *Error
	for i, item := range b.pending {
		reply, isGet := replies[i], item.op.method == "Get"
		code := codes.Code(reply.Status)
		if code == codes.OK || (isGet && code == codes.NotFound) {
			*item.result = Result{Entry: entryOf(item.op.key, reply), Counter: reply.Counter}
			continue
		}
		unknown := reply.Outcome != api.Outcome_OUTCOME_NOT_EXECUTED
		failure := serverError(r.server.address, status.New(code, reply.Message), int(reply.Code), unknown)
		failure.setVersion(reply.Version)
		item.attempts.record(failure)
		switch {
		case isGet && hasValues && code == codes.ResourceExhausted: // The reply was full.
			unfinished = append(unfinished, item)
		case failure.isTransient():
			unfinished, transient = append(unfinished, item), failure
		default:
			item.result.Err = item.attempts.conclude(failure)
		}
	}
	if b.pending = unfinished; transient != nil {
		r.fail(transient)
	}
}

// GetMany returns an entry for each key, including absent ones. Unlike Snapshot, it reads them independently.
func (c *Client) GetMany(ctx context.Context, keys ...string) ([]Entry, error) {
	ops := make([]Op, len(keys))
	for i, key := range keys {
		ops[i] = OpGet(key)
	}
	results, err := c.Batch(ctx, ops...)
	if err != nil {
		return nil, err
	}
	entries := make([]Entry, len(keys))
	for i, result := range results {
		entries[i] = result.Entry
	}
	return entries, nil
}

// PutMany is a Batch of puts with the same TTL options.
func (c *Client) PutMany(ctx context.Context, values map[string][]byte, options ...OpOption) error {
	ops := make([]Op, 0, len(values))
	for key, value := range values {
		ops = append(ops, OpPut(key, value, options...))
	}
	if len(ops) > 0 && ops[0].requestID != "" {
		return newError(ErrInvalid, "RequestID does not apply to PutMany; use Batch, with an ID for each write")
	}
	_, err := c.Batch(ctx, ops...)
	return err
}
