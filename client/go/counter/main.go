// Counter increments one key from several goroutines and prints each sum. Every increment is
// applied exactly once, even if servers fail or shards move. Ctrl-C stops it after the calls in flight.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	api "shardkv/api/v1"
)

// dial spreads calls over the servers that are reachable. Any server accepts any call.
func dial(addresses []string) (*grpc.ClientConn, error) {
	var state resolver.State
	for _, address := range addresses {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	servers := manual.NewBuilderWithScheme("shardkv")
	servers.InitialState(state)
	return grpc.Dial("shardkv:///cluster",
		grpc.WithInsecure(),
		grpc.WithResolvers(servers),
		grpc.WithDefaultServiceConfig(`{"loadBalancingPolicy": "round_robin"}`),
		grpc.WithUnaryInterceptor(retry))
}

func increment(kv api.KeyValueClient, key string, timeout time.Duration) (int64, error) {
	id, err := newRequestID()
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	reply, err := kv.Increment(ctx, &api.IncrementRequest{Key: []byte(key), RequestId: id})
	return reply.GetValue(), err
}

func main() {
	servers := flag.String("servers", "127.0.0.1:7001", "addresses of any servers, separated by commas")
	key := flag.String("key", "counter", "the key to increment")
	workers := flag.Uint("workers", 4, "the number of goroutines")
	count := flag.Uint("count", 5, "increments for each goroutine")
	timeout := flag.Duration("timeout", 10*time.Second, "how long to retry one increment")
	flag.Parse()
	if flag.NArg() > 0 {
		log.Fatalf("unexpected argument %q; see -help", flag.Arg(0))
	}
	if *timeout > timeoutMax {
		log.Fatalf("-timeout must be at most %v", timeoutMax)
	}

	conn, err := dial(strings.Split(*servers, ","))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	kv := api.NewKeyValueClient(conn)

	interrupted, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var group sync.WaitGroup
	for worker := uint(0); worker < *workers; worker++ {
		group.Add(1)
		go func() {
			defer group.Done()
			for i := uint(0); i < *count && interrupted.Err() == nil; i++ {
				sum, err := increment(kv, *key, *timeout)
				if err != nil {
					log.Fatalf("cannot increment %q: %v", *key, err)
				}
				fmt.Println(sum)
			}
		}()
	}
	group.Wait()
}
