// Transfer moves money between four accounts until standard input closes. Usage: transfer PREFIX WORKERS
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"shardkv"
)

var errEmpty = errors.New("the account is empty")

func balanceOf(account shardkv.Entry) int64 {
	balance, err := account.Int()
	if err != nil {
		log.Fatal(err)
	}
	return balance
}

func audit(tx *shardkv.Tx, prefix string) error {
	accounts, err := tx.Scan(shardkv.ScanOptions{Prefix: prefix + "account:"})
	total := int64(0)
	for _, account := range accounts {
		total += balanceOf(account)
	}
	if err == nil && total != 1000 {
		log.Fatalf("the balances total %d", total)
	}
	return err
}

func transfer(db *shardkv.Client, prefix string, audits bool) error {
	order := rand.Perm(4)
	source, target := fmt.Sprintf("%saccount:%d", prefix, order[0]), fmt.Sprintf("%saccount:%d", prefix, order[1])
	return db.Transact(context.Background(), func(tx *shardkv.Tx) error {
		if audits {
			if err := audit(tx, prefix); err != nil {
				return err
			}
		}
		account, err := tx.Get(source)
		if err != nil {
			return err
		}
		if balanceOf(account) == 0 {
			return errEmpty
		}
		tx.Put(source, strconv.AppendInt(nil, balanceOf(account)-1, 10))
		tx.Increment(target, 1)
		return tx.Increment(prefix+"count", 1)
	})
}

func main() {
	workers, err := strconv.Atoi(os.Args[len(os.Args)-1])
	if len(os.Args) != 3 || err != nil {
		log.Fatal("usage: transfer PREFIX WORKERS")
	}
	db, err := shardkv.New(shardkv.WithTimeout(time.Minute))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	fmt.Println("ready")

	var stop atomic.Bool
	var group sync.WaitGroup
	for worker := 0; worker < workers; worker++ {
		group.Add(1)
		go func() {
			defer group.Done()
			for round := 0; !stop.Load(); round++ {
				if err := transfer(db, os.Args[1], round%10 == 0); err == nil {
					fmt.Println("committed")
				} else if err != errEmpty {
					log.Fatal(err)
				}
			}
		}()
	}
	io.Copy(io.Discard, os.Stdin)
	stop.Store(true)
	group.Wait()
}
