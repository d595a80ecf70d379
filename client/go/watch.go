package shardkv

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	api "shardkv/api/v1"
)

// WatchOptions has at most one of Key, Prefix and Tag. With none, the watch covers all keys.
type WatchOptions struct {
	Key, Prefix, Tag string
	// ResumeToken continues an earlier watch of the same keys.
	ResumeToken []byte
}

// EventType is the type of an Event.
type EventType string

// The first three types are changes of a key.
const (
	EventPut       EventType = "put"
	EventDelete    EventType = "delete"
	EventExpired   EventType = "expired"
	EventLost      EventType = "lost"      // Changes are missing here. Read the keys again.
	EventOutage    EventType = "outage"    // Changes may be delayed. The watch keeps trying.
	EventRecovered EventType = "recovered" // The outage is over.
)

var changeTypes = map[api.Event_Type]EventType{api.Event_PUT: EventPut, api.Event_DELETE: EventDelete, api.Event_EXPIRE: EventExpired}

// Event is a change of a key, or of the state of a watch.
type Event struct {
	Type    EventType
	Key     string
	Value   []byte        // after a put
	TTL     time.Duration // after a put
	Version uint64        // grows with every change of the key, including a delete
	Time    time.Time     // of the change, by the leader's clock
	Message string        // the cause of an outage
	// ResumeToken continues the watch without missing a later change. Changes arrive in groups, and
	// the token advances with the last of a group, so resuming may repeat the group's changes.
	ResumeToken []byte
}

// Watcher delivers each change once, and the changes of one key in order.
type Watcher struct {
	*Subscription[Event]
	stream   stream
	token    atomic.Value // []byte
	inOutage bool
}

// Watch returns when the watch is established, so it delivers every later write. If its server fails,
// it resumes on another. The context covers the watch's whole life.
func (c *Client) Watch(ctx context.Context, options WatchOptions) (*Watcher, error) {
	w, failure := c.watch(ctx, options)
	return w, failure.orNil()
}

func (c *Client) watch(ctx context.Context, o WatchOptions) (*Watcher, *Error) {
	w := &Watcher{Subscription: newSubscription[Event](ctx, c)}
	w.token.Store(clone(o.ResumeToken))
	w.stream = stream{retry: c.newRetry(w.ctx, c.timeout), method: "Watch", isEndless: true}
	w.stream.request = func() proto.Message {
		return &api.WatchRequest{Key: []byte(o.Key), Prefix: []byte(o.Prefix), Tag: []byte(o.Tag), ResumeToken: w.ResumeToken()}
	}
	var established api.WatchResponse
	if _, failure := w.stream.next(&established); failure != nil {
		w.cancel()
		return nil, failure
	}
	w.forward(nil, established.ResumeToken)
	go w.run(w.follow)
	return w, nil
}

// ResumeToken returns a token that is never ahead of the events received from C, and is exact after
// Close. Unlike the last event's token, it also advances while the watched keys are idle.
func (w *Watcher) ResumeToken() []byte {
	return clone(w.token.Load().([]byte))
}

func (w *Watcher) follow() *Error {
	for !w.isInterrupted() {
		response := &api.WatchResponse{}
		if _, failure := w.stream.next(response); failure != nil {
			if !failure.isTransient() {
				return failure
			}
			response = &api.WatchResponse{Type: api.WatchResponse_OUTAGE, Message: failure.message}
		}
		w.forward(w.eventsOf(response), response.ResumeToken)
	}
	return nil
}

func (w *Watcher) forward(events []Event, token []byte) {
	before := w.ResumeToken()
	if len(token) == 0 {
		token = w.ResumeToken()
	}
	for i, event := range events {
		if event.ResumeToken = before; i == len(events)-1 {
			event.ResumeToken = clone(token)
		}
		if !w.deliver(event) {
			return
		}
	}
	w.token.Store(token)
}

func (w *Watcher) eventsOf(response *api.WatchResponse) (events []Event) {
	switch wasInOutage := w.inOutage; response.Type {
	case api.WatchResponse_ESTABLISHED, api.WatchResponse_RECOVERED:
		if w.inOutage = false; wasInOutage {
			return []Event{{Type: EventRecovered}}
		}
	case api.WatchResponse_OUTAGE:
		if w.inOutage = true; !wasInOutage {
			return []Event{{Type: EventOutage, Message: response.Message}}
		}
	case api.WatchResponse_LOST:
		return []Event{{Type: EventLost}}
	}
	for _, e := range response.Events {
		events = append(events, Event{Type: changeTypes[e.Type], Key: string(e.Key), Value: e.Value,
			TTL: fromMs(e.TtlMs), Version: e.Version, Time: time.UnixMilli(int64(e.TimeMs))})
	}
	return events
}
