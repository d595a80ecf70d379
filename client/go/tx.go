package shardkv

import (
	"context"
	"math"
	"sync"

	"google.golang.org/protobuf/proto"

	api "shardkv/api/v1"
)

// Uncommitted is the version that a Tx reads for a key that it has written.
const Uncommitted uint64 = math.MaxUint64

// Tx is one attempt of a transaction. Its reads see one consistent state and its own writes. Calls
// from several goroutines run one at a time.
//
// After any error except ErrNotFound, all further calls fail and the attempt cannot commit. It is
// therefore safe to ignore the errors of writes. Once the function has returned, calls give ErrTxDone.
type Tx struct {
	session *session

	mutex      sync.Mutex
	done       bool // From then on, only the session uses the fields below.
	failure    *Error
	conflicted bool
	request    *api.InteractRequest // the steps that have not been sent
	bytes      int                  // in request
	// The function's numbers of the steps: those sent, in the server's order, and those in request.
	sent, conditions, mutations []int
}

// Transact runs a function as a part of this transaction, under the outer context. If the caller
// ignores the function's error, its writes remain in the transaction.
func (tx *Tx) Transact(ctx context.Context, function func(*Tx) error) error {
	if err := tx.use(func() *Error { return tx.session.client.interruption(ctx) }); err != nil {
		return err
	}
	return function(tx)
}

// Get reads a key, or returns ErrNotFound.
func (tx *Tx) Get(key string) (Entry, error) {
	entries, err := tx.GetMany(key)
	if err != nil {
		return Entry{Key: key}, err
	}
	if !entries[0].Exists() {
		return entries[0], plainError(ErrNotFound)
	}
	return entries[0], nil
}

// GetMany returns an entry for each key, including absent ones.
func (tx *Tx) GetMany(keys ...string) ([]Entry, error) {
	var entries []Entry
	err := tx.use(func() *Error {
		for len(keys) > 0 {
			count := 0
			for size := 0; count < len(keys) && size < chunkBytes; count++ {
				size += len(keys[count])
			}
			get, failure := encodeKeys(keys[:count])
			if failure != nil {
				return failure
			}
			tx.request.Action = &api.InteractRequest_Get{Get: get}
			rows, failure := tx.flush()
			if failure != nil {
				return failure
			}
			if len(rows) != count {
				return unexpectedReply(tx.session.call.address)
			}
			entries, keys = appendEntries(entries, rows), keys[count:]
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return entries, nil
}

// Scan returns all entries of a range, up to its limit. A key that another client adds to the range is
// a conflict. Cursor must be empty, and Consistent has no effect.
func (tx *Tx) Scan(options ScanOptions) ([]Entry, error) {
	var rows []*api.Entry
	err := tx.use(func() (failure *Error) {
		if failure = options.check(); failure == nil {
			tx.request.Action = &api.InteractRequest_Scan{Scan: options.encode()}
			rows, failure = tx.flush()
		}
		return failure
	})
	return appendEntries(nil, rows), err
}

// Put sets a key's value at the commit. It copies the value.
func (tx *Tx) Put(key string, value []byte, options ...OpOption) error {
	return tx.write(OpPut(key, clone(value), options...))
}

// Append extends a key's value at the commit. It copies the value.
func (tx *Tx) Append(key string, value []byte) error {
	return tx.write(OpAppend(key, clone(value)))
}

// Delete removes a key at the commit.
func (tx *Tx) Delete(key string) error {
	return tx.write(OpDelete(key))
}

// Increment adds to a counter at the commit. It does not read the key, so it causes no conflict.
func (tx *Tx) Increment(key string, delta int64, options ...OpOption) error {
	return tx.write(OpIncrement(key, delta, options...))
}

// Require adds a condition, such as a lock's guard. If it is false at the commit, Transact returns
// ErrConditionFailed and does not retry.
func (tx *Tx) Require(condition Condition) error {
	return tx.use(func() *Error {
		if failure := condition.check(); failure != nil {
			return failure
		}
		tx.request.Conditions = append(tx.request.Conditions, condition.message)
		return tx.added(&tx.conditions, condition.message)
	})
}

func (tx *Tx) write(op Op) error {
	return tx.use(func() *Error {
		mutation, failure := op.mutation()
		if failure != nil {
			return failure
		}
		tx.request.Mutations = append(tx.request.Mutations, mutation)
		return tx.added(&tx.mutations, mutation)
	})
}

// added numbers a buffered step, and sends the buffer if it is full.
func (tx *Tx) added(numbers *[]int, step proto.Message) (failure *Error) {
	buffered := len(tx.conditions) + len(tx.mutations)
	*numbers = append(*numbers, len(tx.sent)+buffered)
	if tx.bytes += proto.Size(step); tx.bytes >= chunkBytes || buffered+1 >= chunkItems {
		_, failure = tx.flush()
	}
	return failure
}

// use runs one call of the function, and remembers its failure.
func (tx *Tx) use(call func() *Error) error {
	tx.mutex.Lock()
	defer tx.mutex.Unlock()
	if tx.done {
		return plainError(ErrTxDone)
	}
	if tx.failure == nil {
		if failure := call(); failure != nil {
			tx.failure = failure.withUnknown(false)
		}
	}
	return tx.failure.orNil()
}

func (tx *Tx) run(function func(*Tx) error) error {
	defer func() {
		tx.mutex.Lock()
		defer tx.mutex.Unlock()
		tx.done = true
	}()
	return function(tx)
}

func (tx *Tx) takeRequest() *api.InteractRequest {
	request := tx.request
	tx.sent = append(append(tx.sent, tx.conditions...), tx.mutations...)
	tx.request, tx.bytes, tx.conditions, tx.mutations = &api.InteractRequest{}, 0, nil, nil
	return request
}

func (tx *Tx) flush() ([]*api.Entry, *Error) {
	response, failure := tx.session.exchange(tx.takeRequest(), api.InteractResponse_ACTIVE, api.InteractResponse_CONFLICT)
	if interruption := tx.session.interruption(); interruption != nil {
		return nil, interruption
	}
	if failure != nil {
		return nil, tx.locate(failure)
	}
	if tx.conflicted = response.State == api.InteractResponse_CONFLICT; tx.conflicted {
		return nil, plainError(ErrConflict)
	}
	return response.Entries, nil
}

// locate converts the server's number of a failed step to the function's.
func (tx *Tx) locate(failure *Error) *Error {
	if failure != nil && failure.Step >= 0 && failure.Step < len(tx.sent) {
		failure.Step = tx.sent[failure.Step]
	}
	return failure
}
