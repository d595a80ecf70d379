package shardkv

import (
	"context"

	api "shardkv/api/v1"
)

// Condition tests the stored state of a key when a transaction commits.
type Condition struct{ message *api.Condition }

// IfVersion is true if the key has this version. With version 0, the key must not exist.
func IfVersion(key string, version uint64) Condition {
	return Condition{&api.Condition{Key: []byte(key), Test: &api.Condition_Version{Version: version}}}
}

// IfValue is true if the key exists and has this value.
func IfValue(key string, value []byte) Condition {
	return Condition{&api.Condition{Key: []byte(key), Test: &api.Condition_Value{Value: clone(value)}}}
}

// IfExists is true if the key exists.
func IfExists(key string) Condition {
	return Condition{&api.Condition{Key: []byte(key), Test: &api.Condition_Exists{Exists: true}}}
}

// IfAbsent is true if the key does not exist.
func IfAbsent(key string) Condition {
	return IfVersion(key, 0)
}

func (c Condition) check() *Error {
	return checkRow(string(c.message.GetKey()), c.message.GetValue())
}

// Txn is a transaction of one request. Then contains puts, appends, deletes and increments.
type Txn struct {
	If   []Condition
	Then []Op
}

// Txn applies all writes atomically and in order, or returns ErrConditionFailed. The result is the
// version of the last key written, which may be 0 if the keys are in several shards.
func (c *Client) Txn(ctx context.Context, txn Txn, options ...OpOption) (uint64, error) {
	request, failure := txn.encode(options)
	var response api.TransactionResponse
	if failure == nil {
		failure = c.unary(ctx, "Transaction", request, &response)
	}
	return response.Version, failure.orNil()
}

func (txn Txn) encode(options []OpOption) (*api.TransactionRequest, *Error) {
	whole := newOp(Op{method: "Txn"}, options)
	request := &api.TransactionRequest{RequestId: whole.newID()}
	for i, condition := range txn.If {
		if failure := condition.check(); failure != nil {
			return nil, newError(failure.kind, "If[%d]: %s", i, failure.message)
		}
		request.Conditions = append(request.Conditions, condition.message)
	}
	for i := range txn.Then {
		mutation, failure := txn.Then[i].mutation()
		if failure != nil {
			return nil, newError(failure.kind, "Then[%d]: %s", i, failure.message)
		}
		request.Mutations = append(request.Mutations, mutation)
	}
	return request, whole.failure
}
