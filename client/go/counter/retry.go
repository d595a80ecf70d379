package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

const (
	attemptTimeout = 3 * time.Second
	retryDelay     = 50 * time.Millisecond
	timeoutMax     = 5 * time.Minute // Servers remember a request ID for 10 minutes.
)

var (
	errNotExecuted = errors.New("not executed")
	errUnknown     = errors.New("outcome unknown")
)

func newRequestID() (string, error) {
	id := make([]byte, 16)
	_, err := rand.Read(id)
	return hex.EncodeToString(id), err
}

func isTransient(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Unknown, codes.Internal, codes.Canceled:
		return true
	default:
		return false
	}
}

// retry is an interceptor that repeats a call until its context ends. Every write must have a
// request ID, which makes the repetition safe. The error wraps errNotExecuted or errUnknown.
func retry(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	outcome := errNotExecuted
	for {
		var trailer metadata.MD
		var server peer.Peer // Stays empty if there was no connection to send the request on.
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := invoke(attempt, method, request, reply, conn,
			append([]grpc.CallOption{grpc.Trailer(&trailer), grpc.Peer(&server)}, options...)...)
		cancel()
		if err == nil {
			return nil
		}
		// The trailer describes this attempt only, so an unknown outcome stays unknown.
		verdict := trailer.Get("shardkv-outcome")
		if server.Addr != nil && (len(verdict) == 0 || verdict[0] != "not-executed") {
			outcome = errUnknown
		}
		if isTransient(err) {
			select {
			case <-time.After(retryDelay):
				if server.Addr != nil {
					log.Printf("retrying: %v", err)
				}
				continue
			case <-ctx.Done():
			}
		}
		return fmt.Errorf("%w: %v", outcome, err)
	}
}
