// Package shardkv is a client for shardkv, a sharded, replicated key-value service.
//
// A Client sends its calls to one server until that server fails, and then to the next. It retries a
// call until the context's deadline, for at most 5 minutes. A call without a deadline gets the
// client's timeout. A write that returns nil was executed exactly once. A call that fails returns an
// *Error, which matches either ErrNotExecuted or ErrUnknownOutcome.
//
// A key is a string of 1 to 4,096 arbitrary bytes, and a value has up to 8 MiB.
package shardkv

import (
	"sync"
	"sync/atomic"
	"time"
)

// Further unary calls wait in the client, so that the connection has capacity for lock renewals.
const callsMax = 256

// Client is a client of one cluster. It is safe for concurrent use.
type Client struct {
	servers []*server
	current atomic.Pointer[server]
	timeout time.Duration
	slots   chan struct{}

	mutex   sync.Mutex // orders begin and Close
	closing chan struct{}
	active  sync.WaitGroup
}

// New returns a client, which connects at its first call. Settings without an option come from the
// SHARDKV_* variables, and then from the profile of shardctl. The default address is 127.0.0.1:7400.
func New(options ...Option) (*Client, error) {
	s, err := loadSettings(options)
	if err != nil {
		return nil, newError(ErrInvalid, "%v", err).causedBy(err)
	}
	c := &Client{timeout: s.timeout, slots: make(chan struct{}, callsMax), closing: make(chan struct{})}
	id := newIdentity(s)
	for _, address := range s.addresses {
		c.servers = append(c.servers, &server{address: address, identity: id, options: dialOptions(s, id)})
	}
	for i, server := range c.servers {
		server.next = c.servers[(i+1)%len(c.servers)]
	}
	c.current.Store(c.servers[0])
	return c, nil
}

// Close releases the client's locks, waits for the calls and commits in flight, and disconnects.
// Open streams and transactions fail with ErrClosed. Close always returns nil.
func (c *Client) Close() error {
	c.mutex.Lock()
	if !c.isClosing() {
		close(c.closing)
	}
	c.mutex.Unlock()
	c.active.Wait()
	for _, server := range c.servers {
		server.close()
	}
	return nil
}

func (c *Client) isClosing() bool {
	return isClosed(c.closing)
}

// begin makes Close wait for c.active.Done, unless it fails.
func (c *Client) begin() *Error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.isClosing() {
		return plainError(ErrClosed)
	}
	c.active.Add(1)
	return nil
}

func isClosed(channel <-chan struct{}) bool {
	select {
	case <-channel:
		return true
	default:
		return false
	}
}
