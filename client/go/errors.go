package shardkv

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Outcomes, for errors.Is. Every *Error matches exactly one.
var (
	// ErrNotExecuted means that no attempt of the call changed anything, and none ever will.
	ErrNotExecuted = errors.New("not executed")
	// ErrUnknownOutcome means that the write may have taken effect, or may still.
	ErrUnknownOutcome = errors.New("outcome unknown")
)

// Causes, for errors.Is. An *Error matches at most one. It also matches context.Canceled if the call
// was canceled, or context.DeadlineExceeded if the client had no time for another attempt.
var (
	ErrNotFound        error = &kind{codes.NotFound, "the key does not exist"}
	ErrVersionMismatch error = &kind{codes.Aborted, "the key has another version"}
	ErrConditionFailed error = &kind{codes.Aborted, "a condition is false"}
	ErrConflict        error = &kind{codes.Aborted, "the transaction conflicts with another write"}
	ErrSnapshotLost    error = &kind{codes.Aborted, "the snapshot was lost"}
	ErrNotInteger      error = &kind{codes.FailedPrecondition, "the value is not an integer"}
	ErrOverflow        error = &kind{codes.OutOfRange, "the counter would overflow"}
	ErrInvalid         error = &kind{codes.InvalidArgument, "invalid argument"}
	ErrTooLarge        error = &kind{codes.InvalidArgument, "a key, value or request is too large"}
	ErrDenied          error = &kind{codes.PermissionDenied, "invalid credentials or missing permission"}
	ErrExhausted       error = &kind{codes.ResourceExhausted, "a quota is used up, a disk is full, or a server is overloaded"}
	ErrUnsupported     error = &kind{codes.Unimplemented, "the call needs a cluster upgrade"}
	ErrUnavailable     error = &kind{codes.Unavailable, "the cluster did not respond"}
	ErrClosed          error = &kind{codes.Canceled, "the client is closed"}
	ErrTxDone          error = &kind{codes.FailedPrecondition, "the Tx was used after its function returned"}
	ErrLocked          error = &kind{codes.Aborted, "the lock has another holder or waiter"}
	ErrLockLost        error = &kind{codes.Aborted, "the lock was lost"}
)

type kind struct {
	status codes.Code
	text   string
}

func (k *kind) Error() string { return k.text }

// Numbers of enum skv_code.
const (
	codeTooLarge     = 2
	codeBusy         = 5
	codeSnapshotLost = 17
	codeConflict     = 43
)

// Error describes a failed call, including all its attempts. Use errors.As to get it.
type Error struct {
	Status codes.Code
	// Code is the server's number of enum skv_code in shardkv.h, or 0.
	Code int
	// RequestID is set if a write or Txn has an unknown outcome. To learn the result, repeat the
	// call with this ID within 5 minutes of its start.
	RequestID string
	// Version is the key's current version, after ErrVersionMismatch.
	Version uint64
	// Step is the index of a transaction's failed step, or -1. Txn counts the conditions and then
	// the writes. Transact counts both in the order in which the function added them.
	Step int

	message string
	unknown bool
	kind    error
	cause   error
}

func (e *Error) Error() string { return fmt.Sprintf("shardkv: %v: %s", e.outcome(), e.message) }

// Is matches the error's outcome and cause.
func (e *Error) Is(target error) bool { return target == e.outcome() || target == e.kind }

// Unwrap returns the underlying error, such as the context's.
func (e *Error) Unwrap() error { return e.cause }

func (e *Error) outcome() error {
	if e.unknown {
		return ErrUnknownOutcome
	}
	return ErrNotExecuted
}

// orNil avoids an error value that holds a nil pointer.
func (e *Error) orNil() error {
	if e == nil {
		return nil
	}
	return e
}

// has accepts a nil error.
func (e *Error) has(cause error) bool {
	return e != nil && e.kind == cause
}

func (e *Error) causedBy(cause error) *Error {
	changed := *e
	changed.cause = cause
	return &changed
}

func (e *Error) withUnknown(unknown bool) *Error {
	changed := *e
	changed.unknown = unknown
	return &changed
}

// isTransient reports whether another attempt may succeed. Overload passes, but a full disk lasts.
func (e *Error) isTransient() bool {
	return e.kind == ErrUnavailable || (e.kind == ErrExhausted && e.Code == codeBusy)
}

func newError(cause error, format string, arguments ...any) *Error {
	return &Error{Status: cause.(*kind).status, Step: -1, kind: cause, message: fmt.Sprintf(format, arguments...)}
}

func plainError(cause error) *Error {
	return newError(cause, "%v", cause)
}

func contextError(ctx context.Context) *Error {
	return &Error{Status: status.FromContextError(ctx.Err()).Code(), Step: -1, message: ctx.Err().Error(), cause: ctx.Err()}
}

var (
	kindOfCode   = map[int]error{codeTooLarge: ErrTooLarge, codeSnapshotLost: ErrSnapshotLost, codeConflict: ErrConflict}
	kindOfStatus = map[codes.Code]error{
		codes.NotFound: ErrNotFound, codes.Aborted: ErrConditionFailed, codes.FailedPrecondition: ErrNotInteger,
		codes.OutOfRange: ErrOverflow, codes.InvalidArgument: ErrInvalid, codes.PermissionDenied: ErrDenied,
		codes.Unauthenticated: ErrDenied, codes.ResourceExhausted: ErrExhausted, codes.Unimplemented: ErrUnsupported,
		codes.Unavailable: ErrUnavailable, codes.DeadlineExceeded: ErrUnavailable, codes.Unknown: ErrUnavailable,
		codes.Internal: ErrUnavailable, codes.Canceled: ErrUnavailable,
	}
)

func serverError(address string, reply *status.Status, code int, unknown bool) *Error {
	e := &Error{Status: reply.Code(), Code: code, Step: -1, unknown: unknown, kind: kindOfCode[code]}
	e.message = fmt.Sprintf("%s (%v from %s)", reply.Message(), e.Status, address)
	if e.kind == nil {
		e.kind = kindOfStatus[e.Status]
	}
	return e
}

// attemptError describes the failure of one attempt whose request was sent.
func attemptError(address string, err error, trailers metadata.MD) *Error {
	trailer := func(name string) string { return append(trailers.Get("shardkv-"+name), "")[0] }
	if status.Code(err) == codes.Unimplemented && trailer("outcome") == "" {
		return newError(ErrUnsupported, "%s does not serve this call; check the address, or upgrade the cluster", address)
	}
	code, _ := strconv.Atoi(trailer("code"))
	e := serverError(address, status.Convert(err), code, trailer("outcome") != "not-executed")
	if step, err := strconv.Atoi(trailer("failed-step")); err == nil {
		e.Step = step
	} else if version, err := strconv.ParseUint(trailer("version"), 10, 64); err == nil {
		e.setVersion(version)
	}
	return e
}

func (e *Error) setVersion(version uint64) {
	if e.kind == ErrConditionFailed {
		e.kind, e.Version = ErrVersionMismatch, version
	}
}

// history decides from all attempts of a request whether it may have been executed.
type history struct {
	requestID string // empty for a read
	unknown   bool
}

func (h *history) record(failure *Error) {
	if failure.unknown {
		h.unknown = h.requestID != ""
		return
	}
	switch failure.kind {
	case ErrNotFound, ErrVersionMismatch, ErrConditionFailed, ErrNotInteger, ErrOverflow:
		h.unknown = false // These results are stored under the request ID, so they cover earlier attempts.
	}
}

func (h *history) conclude(last *Error) *Error {
	e := last.withUnknown(h.unknown)
	if h.unknown {
		e.RequestID = h.requestID
	}
	return e
}
