package shardkv

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

const (
	// Servers remember a request ID or a commit for 10 minutes. A call gets half of that, even
	// across a system suspend, because the application may repeat it during the first half.
	timeoutMax = 5 * time.Minute
	// Later, a missing record no longer shows that a commit was not executed.
	ticketAgeMax = 8 * time.Minute
	// A shorter retry would probably time out, and so turn "not executed" into "unknown".
	attemptMin      = 150 * time.Millisecond
	firstAttemptMax = 3 * time.Second
	backoffMin      = 20 * time.Millisecond
	backoffMax      = 500 * time.Millisecond
)

// retry is the schedule of one call's attempts.
type retry struct {
	client  *Client
	ctx     context.Context
	timeout time.Duration

	server       *server // of the current attempt
	failure      *Error  // the latest
	failures     int
	began        time.Time
	attemptBegan time.Time
	attemptLimit time.Duration
}

func (c *Client) timeoutOf(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return least(time.Until(deadline), timeoutMax)
	}
	return c.timeout
}

func (c *Client) newRetry(ctx context.Context, timeout time.Duration) *retry {
	r := &retry{client: c, ctx: ctx, timeout: timeout}
	r.restart()
	return r
}

// restart begins the timeout again, after a stream has made progress.
func (r *retry) restart() {
	r.failure, r.failures = nil, 0
	r.began, r.attemptBegan = time.Now(), time.Now()
	r.attemptLimit = r.timeout
	if len(r.client.servers) > 1 { // A server that hangs must leave time for the others.
		r.attemptLimit = least(greatest(r.timeout/3, 2*attemptMin), firstAttemptMax)
	}
}

func (r *retry) remaining() time.Duration {
	return r.timeout - time.Since(r.began)
}

func (r *retry) attemptTime() time.Duration {
	return least(r.attemptLimit, r.remaining())
}

// spare is how much longer an attempt may wait to start.
func (r *retry) spare() time.Duration {
	return r.remaining() - least(attemptMin, r.timeout/2)
}

// next chooses the server for another attempt. If it returns false, r.failure is the call's error.
func (r *retry) next() bool {
	if r.failure != nil {
		if !r.failure.isTransient() {
			return false
		}
		if count := len(r.client.servers); r.failures%count == 0 {
			delay := least(backoffMin<<least(r.failures/count-1, 8), backoffMax)
			sleep(r.ctx, least(jitter(delay), r.spare()))
		}
		isLate := r.ctx.Err() != nil || r.spare() <= 0 || age(r.began) > timeoutMax
		if isLate && r.ctx.Err() != context.Canceled {
			r.failure = r.failure.causedBy(context.DeadlineExceeded)
			return false
		}
	}
	if r.ctx.Err() != nil {
		r.failure = contextError(r.ctx)
		return false
	}
	r.server, r.attemptBegan = r.client.current.Load(), time.Now()
	return true
}

func (r *retry) fail(failure *Error) {
	r.failure = failure
	r.failures++
	if failure.isTransient() && r.ctx.Err() != context.Canceled {
		r.client.current.CompareAndSwap(r.server, r.server.next) // Concurrent failures advance only once.
	}
	if time.Since(r.attemptBegan) > r.attemptLimit/2 { // It may be a large value on a slow link.
		r.attemptLimit *= 2
	}
}

// attempt sends a unary request once.
func (r *retry) attempt(method string, request, response proto.Message) bool {
	ctx, cancel := context.WithTimeout(r.ctx, r.attemptTime())
	defer cancel()
	call, failure := r.server.open(ctx, grpc.StreamDesc{StreamName: method}, r.attemptTime())
	if failure == nil {
		call.send(request)
		failure = call.receive(response)
	}
	if failure != nil {
		r.fail(failure)
	}
	return failure == nil
}

// unary sends a request until it succeeds or cannot be retried. A write must have a request ID.
func (r *retry) unary(method string, request, response proto.Message) *Error {
	if failure := checkMessage(request); failure != nil {
		return failure
	}
	attempts := historyOf(request)
	for r.next() {
		if r.attempt(method, request, response) {
			return nil
		}
		attempts.record(r.failure)
	}
	return attempts.conclude(r.failure)
}

func historyOf(request proto.Message) history {
	if write, ok := request.(interface{ GetRequestId() string }); ok {
		return history{requestID: write.GetRequestId()}
	}
	return history{}
}

func checkMessage(request proto.Message) *Error {
	if size := proto.Size(request); size > messageBytesMax {
		return newError(ErrTooLarge, "the request has %d bytes, but the limit is %d", size, messageBytesMax)
	}
	return nil
}

// admit runs the attempts of an application's call when the client has a free slot.
func (c *Client) admit(ctx context.Context, attempts func(*retry) *Error) *Error {
	if failure := c.begin(); failure != nil {
		return failure
	}
	defer c.active.Done()
	r := c.newRetry(ctx, c.timeoutOf(ctx))
	if failure := r.takeSlot(); failure != nil {
		return failure
	}
	defer func() { <-c.slots }()
	return attempts(r)
}

func (r *retry) takeSlot() *Error {
	select {
	case r.client.slots <- struct{}{}:
		return nil
	default:
	}
	timer := time.NewTimer(r.spare())
	defer timer.Stop()
	select {
	case r.client.slots <- struct{}{}:
		return nil
	case <-r.ctx.Done():
		return contextError(r.ctx)
	case <-timer.C:
		return newError(ErrUnavailable, "timed out waiting for this client's earlier calls").causedBy(context.DeadlineExceeded)
	}
}

func (c *Client) unary(ctx context.Context, method string, request, response proto.Message) *Error {
	return c.admit(ctx, func(r *retry) *Error { return r.unary(method, request, response) })
}
