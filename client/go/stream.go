package shardkv

import (
	"context"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// stream is a server stream that reopens after a failure.
type stream struct {
	*retry
	method string
	// request resumes after the responses that have been consumed.
	request func() proto.Message
	// An endless stream may be idle after its first response. Keepalive pings detect a dead server.
	isEndless bool
	// A pinned stream reads a snapshot, so it cannot reopen after its first response.
	isPinned bool

	call *rpc // nil, or a call that has responded
}

// next returns false at the end, after a permanent failure, or if no server responds for the whole timeout.
func (s *stream) next(response proto.Message) (bool, *Error) {
	s.restart() // The consumer's time does not count.
	for s.call != nil || s.retry.next() {
		var failure *Error
		if s.client.isClosing() {
			failure = plainError(ErrClosed)
		} else if s.call == nil {
			failure = s.open(response)
		} else {
			failure = s.receive(response)
		}
		if failure == nil {
			return true, nil
		}
		s.close()
		if failure.cause == io.EOF && !s.isEndless {
			return false, nil
		}
		s.fail(failure)
	}
	return false, s.failure.withUnknown(false)
}

func (s *stream) open(response proto.Message) (failure *Error) {
	method := grpc.StreamDesc{StreamName: s.method, ServerStreams: true}
	if s.call, failure = s.server.open(s.ctx, method, s.attemptTime()); failure != nil {
		return failure
	}
	defer time.AfterFunc(s.attemptTime(), s.call.expire).Stop()
	s.call.send(s.request())
	return s.call.receive(response)
}

func (s *stream) receive(response proto.Message) *Error {
	if s.isPinned {
		defer time.AfterFunc(s.timeout, s.call.expire).Stop()
	} else if !s.isEndless {
		defer time.AfterFunc(s.attemptTime(), s.call.expire).Stop()
	}
	failure := s.call.receive(response)
	switch {
	case failure == nil || !failure.isTransient() || s.interruption() != nil:
	case s.isEndless:
		sleep(s.ctx, jitter(backoffMin)) // Servers might accept the stream and drop it at once.
		s.restart()
	case s.isPinned && failure.cause != io.EOF:
		s.fail(failure) // The next call uses another server.
		return newError(ErrSnapshotLost, "the snapshot was lost; start again: %s", failure.message)
	}
	return failure
}

func (s *stream) close() {
	if s.call != nil {
		s.call.cancel()
		s.call = nil
	}
}

func (r *retry) interruption() *Error {
	return r.client.interruption(r.ctx)
}

// interruption returns an error if the client is closing or the context has ended.
func (c *Client) interruption(ctx context.Context) *Error {
	if c.isClosing() {
		return plainError(ErrClosed)
	}
	if ctx.Err() != nil {
		return contextError(ctx)
	}
	return nil
}
