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
	"sync"
	"time"

	"shardkv"
)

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

	db, err := shardkv.New(shardkv.WithAddresses(*servers), shardkv.WithTimeout(*timeout))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	interrupted, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var group sync.WaitGroup
	for worker := uint(0); worker < *workers; worker++ {
		group.Add(1)
		go func() {
			defer group.Done()
			for i := uint(0); i < *count && interrupted.Err() == nil; i++ {
				sum, err := db.Increment(context.Background(), *key, 1)
				if err != nil {
					log.Fatalf("cannot increment %q: %v", *key, err)
				}
				fmt.Println(sum)
			}
		}()
	}
	group.Wait()
}
