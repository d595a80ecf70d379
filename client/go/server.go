package shardkv

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

const (
	messageBytesMax = 20 << 20
	// Servers allow 512 calls on a connection, and proxies often 100. Streams must not take them all.
	streamsPerChannel = 64
)

func dialOptions(s *settings, id *identity) []grpc.DialOption {
	security := grpc.WithInsecure() // Debian 12's gRPC has neither the package insecure nor NewClient.
	if s.tls != nil {
		security = grpc.WithTransportCredentials(s.tls)
	}
	options := []grpc.DialOption{
		security,
		grpc.WithDisableRetry(), // The client must see every attempt to know the outcome.
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(messageBytesMax)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: 20 * time.Second,
		}),
	}
	if s.token != "" {
		options = append(options, grpc.WithPerRPCCredentials(id))
	}
	if s.cluster != "" {
		options = append(options, grpc.WithPerRPCCredentials(clusterName(s.cluster)))
	}
	return options
}

// server has the connections to one address. Unary calls use the first.
type server struct {
	address  string
	identity *identity
	options  []grpc.DialOption
	next     *server

	mutex    sync.Mutex
	channels []*channel
	closed   bool
}

type channel struct {
	conn       *grpc.ClientConn
	generation uint64 // of the identity. A channel of an earlier one takes no new calls.
	streams    atomic.Int32
	calls      atomic.Int32 // including the streams
}

// closeOutdated closes the idle channels of earlier generations. The caller holds the mutex.
func (s *server) closeOutdated(generation uint64) {
	kept := s.channels[:0]
	for _, ch := range s.channels {
		if ch.generation != generation && ch.calls.Load() == 0 {
			_ = ch.conn.Close() // It fails only the second time.
		} else {
			kept = append(kept, ch)
		}
	}
	s.channels = kept
}

// reserve returns a channel, and adds to its counts.
func (s *server) reserve(streams int32) (*channel, *Error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.closed {
		return nil, plainError(ErrClosed)
	}
	generation := s.identity.generation.Load()
	s.closeOutdated(generation)
	for _, ch := range s.channels {
		if ch.generation == generation && ch.streams.Load()+streams <= streamsPerChannel {
			ch.calls.Add(1)
			ch.streams.Add(streams)
			return ch, nil
		}
	}
	conn, err := grpc.Dial("passthrough:///"+s.address, s.options...)
	if err != nil {
		return nil, newError(ErrInvalid, "cannot use the address %s: %v", s.address, err)
	}
	ch := &channel{conn: conn, generation: generation}
	ch.calls.Add(1)
	ch.streams.Add(streams)
	s.channels = append(s.channels, ch)
	return ch, nil
}

func (s *server) close() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, ch := range s.channels {
		_ = ch.conn.Close() // It fails only the second time.
	}
	s.channels, s.closed = nil, true
}

// rpc is one gRPC call. Opening it sends no request, so a server that is down never makes an outcome
// unknown. Its owner must cancel it.
type rpc struct {
	address  string
	identity *identity
	channel  *channel
	stream   grpc.ClientStream
	ctx      context.Context
	cancel   context.CancelFunc
	timedOut atomic.Bool
}

// open waits for a connection for at most limit.
func (s *server) open(ctx context.Context, method grpc.StreamDesc, limit time.Duration) (*rpc, *Error) {
	streams := int32(0)
	if method.ServerStreams {
		streams = 1
	}
	ch, failure := s.reserve(streams)
	if failure != nil {
		return nil, failure
	}
	r := &rpc{address: s.address, identity: s.identity, channel: ch}
	// The caller's metadata may contain credentials for another service.
	ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(ctx, metadata.MD{}))
	var once sync.Once
	r.ctx, r.cancel = ctx, func() {
		cancel()
		once.Do(func() { ch.calls.Add(-1) })
	}
	if streams > 0 {
		go func() {
			<-r.ctx.Done()
			ch.streams.Add(-streams)
		}()
	}
	defer time.AfterFunc(limit, r.expire).Stop()
	var err error
	if r.stream, err = ch.conn.NewStream(r.ctx, &method, "/shardkv.api.v1.KeyValue/"+method.StreamName); err != nil {
		reason := status.Convert(err).Message()
		if r.timedOut.Load() {
			reason = "no response"
		}
		r.cancel()
		return nil, newError(ErrUnavailable, "cannot connect to %s: %s", s.address, reason)
	}
	return r, nil
}

func (r *rpc) expire() {
	r.timedOut.Store(true)
	r.cancel()
}

// expireIfHung cancels the call when its server stops answering health checks. It is for calls that
// may wait long on a healthy server.
func (r *rpc) expireIfHung(interval time.Duration) {
	for sleep(r.ctx, interval) {
		ctx, cancel := context.WithTimeout(r.ctx, interval)
		_, err := grpc_health_v1.NewHealthClient(r.channel.conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
		cancel()
		if status.Code(err) == codes.DeadlineExceeded {
			r.expire()
		}
	}
}

func (r *rpc) send(request proto.Message) {
	_ = r.stream.SendMsg(request) // A failure ends the call, so receive reports it.
}

// receive treats the end of the stream as a failure whose cause is io.EOF.
func (r *rpc) receive(response proto.Message) *Error {
	switch err := r.stream.RecvMsg(response); {
	case err == nil:
		return nil
	case err == io.EOF:
		return newError(ErrUnavailable, "%s closed the stream", r.address).withUnknown(true).causedBy(err)
	case r.timedOut.Load() && status.Code(err) == codes.Canceled:
		return newError(ErrUnavailable, "%s did not respond in time", r.address).withUnknown(true)
	default:
		failure := attemptError(r.address, err, r.stream.Trailer())
		if failure.has(ErrDenied) && r.identity.reload() != r.channel.generation {
			// The next attempt uses the renewed certificate or token.
			return newError(ErrUnavailable, "%s", failure.message).withUnknown(failure.unknown)
		}
		return failure
	}
}
