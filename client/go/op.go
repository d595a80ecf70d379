package shardkv

import (
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	api "shardkv/api/v1"
)

const (
	keyBytesMax       = 4096
	valueBytesMax     = 8 << 20
	requestIDBytesMax = 64
	ttlMax            = 100 * 365 * 24 * time.Hour
)

// Op is an operation of a Batch or Txn. It can be used more than once, and does not copy its value.
// The call that uses it reports invalid arguments.
type Op struct {
	method      string // of the KeyValue service
	key         string
	value       []byte
	version     uint64
	delta       int64
	ttlMs       uint64
	keepTTL     bool
	stalenessMs uint64
	omitValue   bool
	requestID   string
	failure     *Error
}

// OpOption modifies an operation. An option that does not apply to it is an error.
type OpOption func(*Op)

// TTL makes the key of a Put, CompareAndSet or Increment expire. Without TTL and KeepTTL, Increment
// keeps the key's TTL, and the other two remove it.
func TTL(ttl time.Duration) OpOption {
	return func(op *Op) {
		op.allow("TTL", op.setsValue())
		op.ttlMs = op.duration("TTL", ttl)
	}
}

// KeepTTL keeps the key's TTL if it has one. A TTL option then applies only to a key without one.
func KeepTTL() OpOption {
	return func(op *Op) {
		op.allow("KeepTTL", op.setsValue())
		op.keepTTL = true
	}
}

// RequestID identifies a write or Txn, so that repeating it executes it at most once. See
// Error.RequestID. The default is a random ID.
func RequestID(id string) OpOption {
	return func(op *Op) {
		op.allow("RequestID", op.method != "Get")
		if id == "" || len(id) > requestIDBytesMax || !utf8.ValidString(id) {
			op.failure = newError(ErrInvalid, "a request ID must have 1 to %d bytes of UTF-8", requestIDBytesMax)
		}
		op.requestID = id
	}
}

// MaxStaleness lets any replica answer a Get with data of at most this age. The entry has no TTL.
func MaxStaleness(staleness time.Duration) OpOption {
	return func(op *Op) {
		op.allow("MaxStaleness", op.method == "Get")
		op.stalenessMs = op.duration("staleness", staleness)
	}
}

func omitValue(op *Op) { op.omitValue = true }

// OpGet describes a Client.Get.
func OpGet(key string, options ...OpOption) Op {
	return newOp(Op{method: "Get", key: key}, options)
}

// OpPut describes a Client.Put.
func OpPut(key string, value []byte, options ...OpOption) Op {
	return newOp(Op{method: "Put", key: key, value: value}, options)
}

// OpAppend describes a Client.Append.
func OpAppend(key string, value []byte, options ...OpOption) Op {
	return newOp(Op{method: "Append", key: key, value: value}, options)
}

// OpDelete describes a Client.Delete.
func OpDelete(key string, options ...OpOption) Op {
	return newOp(Op{method: "Delete", key: key}, options)
}

// OpCompareAndSet describes a Client.CompareAndSet.
func OpCompareAndSet(key string, value []byte, version uint64, options ...OpOption) Op {
	return newOp(Op{method: "CompareAndSet", key: key, value: value, version: version}, options)
}

// OpIncrement describes a Client.Increment.
func OpIncrement(key string, delta int64, options ...OpOption) Op {
	return newOp(Op{method: "Increment", key: key, delta: delta}, options)
}

// OpTouch describes a Client.Touch.
func OpTouch(key string, ttl time.Duration, options ...OpOption) Op {
	op := newOp(Op{method: "Touch", key: key}, options)
	op.ttlMs = op.duration("TTL", ttl)
	return op
}

// OpPersist describes a Client.Persist.
func OpPersist(key string, options ...OpOption) Op {
	return newOp(Op{method: "Persist", key: key}, options)
}

func newOp(op Op, options []OpOption) Op {
	for _, apply := range options {
		if op.allow("a nil option", apply != nil); apply != nil {
			apply(&op)
		}
	}
	return op
}

func (op *Op) setsValue() bool {
	return op.method == "Put" || op.method == "CompareAndSet" || op.method == "Increment"
}

func (op *Op) allow(option string, applies bool) {
	if !applies {
		op.failure = newError(ErrInvalid, "%s does not apply to %s", option, op.method)
	}
}

// duration rejects a number without a unit, such as TTL(30), which means nanoseconds.
func (op *Op) duration(name string, duration time.Duration) uint64 {
	if duration < time.Millisecond || duration > ttlMax {
		op.failure = newError(ErrInvalid, "the %s must be from 1ms to 100 years, but is %v", name, duration)
	}
	return toMs(duration)
}

func checkRow(key string, value []byte) *Error {
	switch {
	case key == "":
		return newError(ErrInvalid, "the key is empty")
	case len(key) > keyBytesMax:
		return newError(ErrTooLarge, "the key has %d bytes, but the limit is %d", len(key), keyBytesMax)
	case len(value) > valueBytesMax:
		return newError(ErrTooLarge, "the value has %d bytes, but the limit is %d", len(value), valueBytesMax)
	}
	return nil
}

func (op *Op) check() *Error {
	if op.failure != nil {
		return op.failure
	}
	return checkRow(op.key, op.value)
}

// newID returns the request ID for one use of the operation.
func (op *Op) newID() string {
	if op.requestID != "" || op.method == "Get" {
		return op.requestID
	}
	return randomID()
}

// encode returns the request of a valid operation, alone and as a part of a batch.
func (op *Op) encode(id string) (proto.Message, *api.Operation) {
	switch key := []byte(op.key); op.method {
	case "Get":
		r := &api.GetRequest{Key: key, MaxStalenessMs: op.stalenessMs, OmitValue: op.omitValue}
		return r, &api.Operation{Request: &api.Operation_Get{Get: r}}
	case "Put":
		r := &api.PutRequest{Key: key, Value: op.value, TtlMs: op.ttlMs, KeepTtl: op.keepTTL, RequestId: id}
		return r, &api.Operation{Request: &api.Operation_Put{Put: r}}
	case "Append":
		r := &api.AppendRequest{Key: key, Value: op.value, RequestId: id}
		return r, &api.Operation{Request: &api.Operation_Append{Append: r}}
	case "Delete":
		r := &api.DeleteRequest{Key: key, RequestId: id}
		return r, &api.Operation{Request: &api.Operation_Delete{Delete: r}}
	case "CompareAndSet":
		r := &api.CompareAndSetRequest{Key: key, Value: op.value, ExpectedVersion: op.version,
			TtlMs: op.ttlMs, KeepTtl: op.keepTTL, RequestId: id}
		return r, &api.Operation{Request: &api.Operation_CompareAndSet{CompareAndSet: r}}
	case "Increment":
		r := &api.IncrementRequest{Key: key, Delta: proto.Int64(op.delta), TtlMs: op.ttlMs, KeepTtl: op.keepTTL, RequestId: id}
		return r, &api.Operation{Request: &api.Operation_Increment{Increment: r}}
	case "Touch":
		r := &api.TouchRequest{Key: key, TtlMs: op.ttlMs, RequestId: id}
		return r, &api.Operation{Request: &api.Operation_Touch{Touch: r}}
	default:
		r := &api.PersistRequest{Key: key, RequestId: id}
		return r, &api.Operation{Request: &api.Operation_Persist{Persist: r}}
	}
}

func (op *Op) mutation() (*api.Mutation, *Error) {
	if failure := op.check(); failure != nil {
		return nil, failure
	}
	if op.requestID != "" {
		return nil, newError(ErrInvalid, "a write in a transaction cannot have its own request ID")
	}
	switch request, _ := op.encode(""); r := request.(type) {
	case *api.PutRequest:
		return &api.Mutation{Request: &api.Mutation_Put{Put: r}}, nil
	case *api.AppendRequest:
		return &api.Mutation{Request: &api.Mutation_Append{Append: r}}, nil
	case *api.DeleteRequest:
		return &api.Mutation{Request: &api.Mutation_Delete{Delete: r}}, nil
	case *api.IncrementRequest:
		return &api.Mutation{Request: &api.Mutation_Increment{Increment: r}}, nil
	}
	return nil, newError(ErrInvalid, "a Txn cannot contain Op%s; use OpPut, OpAppend, OpDelete or OpIncrement", op.method)
}
