// Waiter takes a lock once and prints its token. SIGTERM cancels the wait. Usage: waiter NAME TTL_MS
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"shardkv"
)

func run() error {
	ttl, err := time.ParseDuration(os.Args[2] + "ms")
	if err != nil {
		return err
	}
	db, err := shardkv.New(shardkv.WithTimeout(time.Minute))
	if err != nil {
		return err
	}
	defer db.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	lock, err := db.Lock(ctx, os.Args[1], shardkv.LockOptions{TTL: ttl})
	if err != nil {
		return err
	}
	fmt.Println(lock.Token())
	return lock.Release()
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
