// As holder.py, with the Go module. Under the name "stock", it is a plain gRPC client whose TLS
// config reads the certificate at each handshake. That one repeats a write until it succeeds.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"shardkv"
	api "shardkv/api/v1"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func runStock(ctx context.Context, input *bufio.Scanner) {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("SHARDKV_TLS_CA"))))
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(os.Getenv("SHARDKV_TLS_CERT"), os.Getenv("SHARDKV_TLS_KEY"))
		return &pair, err
	}
	address, _, _ := strings.Cut(os.Getenv("SHARDKV_CONTROLLERS"), ",")
	client := api.NewKeyValueClient(must(grpc.Dial(address, grpc.WithTransportCredentials(credentials.NewTLS(config)))))
	for input.Scan() {
		for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(100 * time.Millisecond) {
			_, err := client.Put(ctx, &api.PutRequest{Key: []byte("stock"), Value: input.Bytes()})
			if err == nil {
				break
			} else if time.Now().After(deadline) {
				panic(err)
			}
		}
		fmt.Println(input.Text())
	}
}

func main() {
	ctx, key, input := context.Background(), os.Args[1], bufio.NewScanner(os.Stdin)
	if strings.HasPrefix(key, "stock") {
		runStock(ctx, input)
		return
	}
	options := []shardkv.Option{shardkv.WithTimeout(time.Minute)}
	if len(os.Args) > 2 {
		options = append(options, shardkv.WithTokenFile(os.Args[2]))
	}
	db := must(shardkv.New(options...))
	lock := must(db.Lock(ctx, key, shardkv.LockOptions{TTL: 30 * time.Second}))
	watch := must(db.Watch(ctx, shardkv.WatchOptions{Key: key}))
	for input.Scan() {
		must(db.Txn(ctx, shardkv.Txn{If: []shardkv.Condition{lock.Guard()}, Then: []shardkv.Op{shardkv.OpPut(key, input.Bytes())}}))
		for event := (shardkv.Event{}); event.Type != shardkv.EventPut; {
			var isOpen bool
			if event, isOpen = <-watch.C; !isOpen {
				panic(watch.Err())
			}
			if event.Type == shardkv.EventPut {
				fmt.Println(string(event.Value))
			}
		}
	}
}
