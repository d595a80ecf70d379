package tests

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"os"
	"path"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	kv "shardkv"
)

var caFile, certificateFile, keyFile = os.Getenv("SHARDKV_TLS_CA"), os.Getenv("SHARDKV_TLS_CERT"), os.Getenv("SHARDKV_TLS_KEY")

func tlsConfig() *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(caFile)))
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(certificateFile, keyFile))}}
}

type message struct {
	proxy   int
	method  string
	isReply bool
	body    *emptypb.Empty // It keeps all fields as unknown ones.
}

func decode[T proto.Message](m message, out T) T {
	check(proto.Unmarshal(must(proto.Marshal(m.body)), out))
	return out
}

type action int

const (
	pass   action = iota
	cut           // Drop the message, and break the call as a lost connection does.
	ignore        // Drop the message, and leave the call open.
)

func cutIf(condition bool) action {
	if condition {
		return cut
	}
	return pass
}

// cutNth breaks the call at the nth message that matches. The test fails if there is none.
func cutNth(t *testing.T, n int, matches func(message) bool) func(message) action {
	done := make(chan bool, 1)
	t.Cleanup(func() { equal(t, len(done), 1) })
	return func(m message) action {
		if matches(m) {
			if n--; n == 0 {
				done <- true
				return cut
			}
		}
		return pass
	}
}

func isReply(m message) bool { return m.isReply && m.method != "Check" }

// proxied returns a client that reaches two nodes through proxies. The fault gets one message at a time.
func proxied(t *testing.T, fault func(message) action, options ...kv.Option) *kv.Client {
	var mutex sync.Mutex
	var addresses []string
	for i, node := range nodes[:2] {
		i, conn := i, must(grpc.Dial(node, grpc.WithTransportCredentials(credentials.NewTLS(tlsConfig()))))
		server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, client grpc.ServerStream) error {
			return relay(client, conn, func(m message) action {
				mutex.Lock()
				defer mutex.Unlock()
				m.proxy = i
				return fault(m)
			})
		}))
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		go server.Serve(listener)
		t.Cleanup(func() { server.Stop(); conn.Close() })
		addresses = append(addresses, listener.Addr().String())
	}
	clearSettings(t)
	return connect(t, append(options, kv.WithAddresses(addresses...))...)
}

func relay(client grpc.ServerStream, conn *grpc.ClientConn, fault func(message) action) error {
	broken := status.Error(codes.Unavailable, "cut by the proxy")
	method, _ := grpc.MethodFromServerStream(client)
	ctx, cancel := context.WithCancel(client.Context())
	defer cancel()
	node, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return err
	}
	forward := func(receive, send func(any) error, isReply bool) error {
		for {
			m := message{method: path.Base(method), isReply: isReply, body: &emptypb.Empty{}}
			if err := receive(m.body); err != nil {
				return err
			}
			switch fault(m) {
			case pass:
				send(m.body)
			case ignore:
				<-ctx.Done()
			case cut:
				cancel()
				return broken
			}
		}
	}
	go func() {
		if forward(client.RecvMsg, node.SendMsg, false) == io.EOF {
			node.CloseSend()
		}
	}()
	switch err = forward(node.RecvMsg, client.SendMsg, true); {
	case ctx.Err() == context.Canceled:
		return broken
	case err == io.EOF:
		return nil
	}
	client.SetTrailer(node.Trailer())
	return err
}
