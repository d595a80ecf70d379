package shardkv

// The server runs an interactive transaction; see InteractRequest in shardkv_api.proto. This file
// repeats the function, starts again when a stream breaks, and resolves an unanswered commit.

import (
	"context"
	"time"

	"google.golang.org/grpc"

	api "shardkv/api/v1"
)

// The time after the last attempt in which the outcome of its commit can still be learned.
const resolveTime = 6 * time.Second

// Transactor is a *Client or a *Tx. A function that takes one can run alone or in a larger transaction.
type Transactor interface {
	Transact(ctx context.Context, function func(*Tx) error) error
}

// Transact runs a function as a strictly serializable transaction. It commits if the function returns
// nil. Otherwise it writes nothing and returns the function's error. A panic also aborts it.
//
// After a conflict or a server failure, Transact discards the result and calls the function again, so
// the function should have no other effects. Conflicts that last until the timeout give ErrConflict.
// The last fifth of the context's time, at most 6 seconds, is reserved for learning a commit's outcome.
func (c *Client) Transact(ctx context.Context, function func(*Tx) error) error {
	if function == nil {
		return newError(ErrInvalid, "the function is nil")
	}
	timeout := c.timeoutOf(ctx)
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		timeout -= least(timeout/5, resolveTime)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout+resolveTime)
	defer cancel()
	r := c.newRetry(ctx, timeout)
	for r.next() {
		failure, own := runSession(r, function)
		if failure == nil {
			return own
		}
		if failure.unknown {
			return failure
		}
		r.fail(failure)
	}
	return r.failure
}

// TransactValue is Transact for a function with a result. It returns that of the committed attempt.
func TransactValue[T any](ctx context.Context, db Transactor, function func(*Tx) (T, error)) (T, error) {
	var value, zero T
	err := db.Transact(ctx, func(tx *Tx) (err error) {
		value, err = function(tx)
		return err
	})
	if err != nil {
		return zero, err
	}
	return value, nil
}

// session is one Interact call, which carries any number of attempts.
type session struct {
	*retry
	call    *rpc
	started bool
}

func openSession(r *retry) (*session, *Error) {
	method := grpc.StreamDesc{StreamName: "Interact", ClientStreams: true, ServerStreams: true}
	call, failure := r.server.open(r.ctx, method, r.attemptTime())
	if failure != nil {
		return nil, failure
	}
	if len(r.client.servers) > 1 {
		go call.expireIfHung(r.attemptLimit)
	}
	return &session{retry: r, call: call}, nil
}

// exchange sends a request and joins its responses, which must end in an expected state.
func (s *session) exchange(request *api.InteractRequest, expected ...api.InteractResponse_State) (*api.InteractResponse, *Error) {
	if !s.started {
		s.started, request.TimeoutMs = true, uint32(toMs(greatest(s.remaining(), time.Millisecond)))
	}
	s.call.send(request)
	response := &api.InteractResponse{More: true}
	for response.More {
		earlier := response.Entries
		response = &api.InteractResponse{}
		if failure := s.call.receive(response); failure != nil {
			return nil, failure
		}
		response.Entries = append(earlier, response.Entries...)
	}
	for _, state := range expected {
		if response.State == state {
			return response, nil
		}
	}
	return nil, unexpectedReply(s.call.address)
}

// runSession returns a failure, the function's own error, or neither after a commit.
func runSession(r *retry, function func(*Tx) error) (*Error, error) {
	s, failure := openSession(r)
	if failure != nil {
		return failure, nil
	}
	defer s.call.cancel()
	for {
		tx := &Tx{session: s, request: &api.InteractRequest{}}
		own := tx.run(function)
		switch {
		case tx.conflicted:
		case tx.failure != nil && (own == nil || tx.failure.isTransient()):
			return tx.failure, nil
		case own != nil:
			return nil, own
		}
		if committed, failure := s.finish(tx); committed || failure != nil {
			return tx.locate(failure), nil
		}
	}
}

// finish returns false and nil when the server has begun another attempt.
func (s *session) finish(tx *Tx) (bool, *Error) {
	request := tx.takeRequest()
	request.Action = &api.InteractRequest_Finish{Finish: true}
	response, failure := s.exchange(request, api.InteractResponse_RETRY, api.InteractResponse_PREPARED, api.InteractResponse_COMMITTED)
	if failure != nil {
		return false, failure.withUnknown(false)
	}
	if response.State == api.InteractResponse_PREPARED {
		return s.commit(response.Ticket)
	}
	return response.State == api.InteractResponse_COMMITTED, nil
}

func (s *session) commit(ticket []byte) (bool, *Error) {
	if s.ctx.Err() != nil {
		return false, contextError(s.ctx)
	}
	if failure := s.client.begin(); failure != nil {
		return false, failure
	}
	defer s.client.active.Done()
	sent := time.Now()
	committed, failure := s.decide(&api.InteractRequest{Action: &api.InteractRequest_Commit{Commit: true}})
	if failure == nil || !failure.unknown {
		return committed, failure
	}
	s.call.cancel()
	s.client.current.CompareAndSwap(s.server, s.server.next)
	committed, unresolved := s.client.resolve(s.ctx, ticket)
	switch {
	case unresolved != nil:
		return false, unresolved.withUnknown(true)
	case committed:
		return true, nil
	}
	return false, failure.withUnknown(age(sent) > ticketAgeMax)
}

// decide sends a commit or a ticket, and reports whether the transaction has committed.
func (s *session) decide(request *api.InteractRequest) (bool, *Error) {
	response, failure := s.exchange(request, api.InteractResponse_COMMITTED, api.InteractResponse_RETRY)
	return response.GetState() == api.InteractResponse_COMMITTED, failure
}

// resolve asks any server whether a commit was executed. If it was not, it never will be.
func (c *Client) resolve(ctx context.Context, ticket []byte) (committed bool, _ *Error) {
	r := c.newRetry(ctx, c.timeoutOf(ctx))
	for r.next() {
		s, failure := openSession(r)
		if failure == nil {
			committed, failure = s.decide(&api.InteractRequest{Action: &api.InteractRequest_Resolve{Resolve: ticket}})
			s.call.cancel()
		}
		if failure == nil {
			return committed, nil
		}
		r.fail(failure)
	}
	return false, r.failure
}
