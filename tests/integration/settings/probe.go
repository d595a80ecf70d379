// Probe prints a key's value. See test_settings.py for the arguments.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"shardkv"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	timeout, err := time.ParseDuration(os.Args[2] + "ms")
	check(err)
	options := []shardkv.Option{shardkv.WithTimeout(timeout)}
	if os.Args[3] != "" {
		options = append(options, shardkv.WithAddresses(os.Args[3]))
	}
	if os.Args[4] != "" {
		options = append(options, shardkv.WithTokenFile(os.Args[4]))
	}
	if os.Args[5] != "" {
		options = append(options, shardkv.WithTLSFiles(os.Args[5], os.Args[6], os.Args[7]))
	}
	db, err := shardkv.New(options...)
	check(err)
	defer db.Close()
	entry, err := db.Get(context.Background(), os.Args[1])
	check(err)
	fmt.Printf("%s\n", entry.Value)
}
