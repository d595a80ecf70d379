package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/encoding/protowire"
)

// message is protobuf's wire format. Skipping generated types leaves more of the machine to the servers.
type message []byte

func (m message) bytes(field protowire.Number, value []byte) message {
	return protowire.AppendBytes(protowire.AppendTag(m, field, protowire.BytesType), value)
}

func (m message) number(field protowire.Number, value uint64) message {
	return protowire.AppendVarint(protowire.AppendTag(m, field, protowire.VarintType), value)
}

// last returns the last occurrence of a field, and how many there are.
func (m message) last(field protowire.Number) (value message, count int) {
	for len(m) > 0 {
		number, kind, tagSize := protowire.ConsumeTag(m)
		size := tagSize + protowire.ConsumeFieldValue(number, kind, m[tagSize:])
		if number == field {
			value, count = m[tagSize:size], count+1
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
		}
		m = m[size:]
	}
	return value, count
}

func (m message) at(path ...protowire.Number) message {
	for _, field := range path {
		m, _ = m.last(field)
	}
	return m
}

func (m message) numberAt(path ...protowire.Number) uint64 {
	value, _ := protowire.ConsumeVarint(m.at(path...))
	return value
}

func (m message) revision() uint64 { return m.numberAt(1, 3) }

type rawCodec struct{}

func (rawCodec) Name() string                      { return "proto" }
func (rawCodec) Marshal(value any) ([]byte, error) { return value.(message), nil }
func (rawCodec) Unmarshal(data []byte, value any) error {
	*value.(*message) = data
	return nil
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(address string) *grpc.ClientConn {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("SHARDKV_TLS_CA"))))
	pair := must(tls.LoadX509KeyPair(os.Getenv("SHARDKV_TLS_CERT"), os.Getenv("SHARDKV_TLS_KEY")))
	config := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}}
	return must(grpc.Dial(address, grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(rawCodec{}), grpc.MaxCallRecvMsgSize(1<<30))))
}

func try(connection *grpc.ClientConn, method string, request message, timeout time.Duration) (reply message, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err = connection.Invoke(ctx, "/etcdserverpb.KV/"+method, request, &reply)
	return reply, err
}

func key(number int) []byte { return fmt.Appendf(nil, "/registry/pods/default/pod-%09d", number) }
