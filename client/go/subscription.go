package shardkv

import "context"

// Subscription delivers items until it is closed, its context ends, or it fails permanently. It is
// safe for concurrent use.
type Subscription[T any] struct {
	// C is unbuffered. When it is closed, check Err.
	C <-chan T

	items   chan T
	client  *Client
	parent  context.Context
	ctx     context.Context
	cancel  context.CancelFunc
	done    chan struct{}
	failure *Error // valid once done is closed
}

func newSubscription[T any](ctx context.Context, c *Client) *Subscription[T] {
	s := &Subscription[T]{items: make(chan T), client: c, parent: ctx, done: make(chan struct{})}
	s.C = s.items
	s.ctx, s.cancel = context.WithCancel(ctx)
	return s
}

// Close ends the subscription.
func (s *Subscription[T]) Close() {
	s.cancel()
	<-s.done
}

// Err returns why the subscription ended. It is nil while it runs, and if Close ended it.
func (s *Subscription[T]) Err() error {
	if !isClosed(s.done) {
		return nil
	}
	return s.failure.orNil()
}

// run is the producer's goroutine.
func (s *Subscription[T]) run(produce func() *Error) {
	if s.failure = produce(); s.isInterrupted() {
		s.failure = s.client.interruption(s.parent)
	}
	s.cancel()
	close(s.done)
	close(s.items)
}

func (s *Subscription[T]) isInterrupted() bool {
	return s.client.interruption(s.ctx) != nil
}

// deliver returns false if the producer must stop.
func (s *Subscription[T]) deliver(item T) bool {
	if s.isInterrupted() {
		return false
	}
	select {
	case s.items <- item:
		return true
	case <-s.ctx.Done():
	case <-s.client.closing:
	}
	return false
}
