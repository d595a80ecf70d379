// These tests use only the public API. test_go.py runs them against three secure nodes, as a user whose
// permissions cover the prefix "go/".
package tests

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	kv "shardkv"
)

// hang only ends a test that would never finish.
const hang = time.Minute

var (
	ctx   = context.Background()
	one   = []byte("1")
	nodes = strings.Split(os.Getenv("SHARDKV_CONTROLLERS"), ",")
)

// connect always names its addresses, so that no test reaches the default one.
func connect(t *testing.T, options ...kv.Option) *kv.Client {
	db := must(kv.New(append([]kv.Option{kv.WithAddresses(nodes...), kv.WithTimeout(hang)}, options...)...))
	t.Cleanup(func() { db.Close() })
	return db
}

// start also returns an unused prefix.
func start(t *testing.T) (*kv.Client, string) {
	return connect(t), fmt.Sprintf("go/%s/%d/", t.Name(), time.Now().UnixNano())
}

func clearSettings(t *testing.T) {
	for _, name := range []string{"CONTROLLERS", "TLS_CA", "TLS_CERT", "TLS_KEY", "TLS_CLIENT_MODE", "TOKEN", "PROFILE"} {
		t.Setenv("SHARDKV_"+name, "") // restores it afterwards
		check(os.Unsetenv("SHARDKV_" + name))
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func errOf[T any](_ T, err error) error { return err }

func equal[T any](t *testing.T, actual, expected T) {
	t.Helper()
	if !reflect.DeepEqual(actual, expected) {
		t.Errorf("got %+v, expected %+v", actual, expected)
	}
}

// fails checks that the error matches the targets, and no other outcome or cause that invites a retry.
func fails(t *testing.T, err error, targets ...error) *kv.Error {
	t.Helper()
	expected := map[error]bool{kv.ErrConflict: false, kv.ErrConditionFailed: false, kv.ErrVersionMismatch: false, kv.ErrUnknownOutcome: false}
	for _, target := range targets {
		expected[target] = true
	}
	expected[kv.ErrNotExecuted] = !expected[kv.ErrUnknownOutcome]
	for target, matches := range expected {
		if errors.Is(err, target) != matches {
			t.Errorf("errors.Is(%q, %q) should be %v", err, target, matches)
		}
	}
	details := &kv.Error{}
	equal(t, errors.As(err, &details), true)
	return details
}

func text(db *kv.Client, key string) string {
	return string(must(db.GetMany(ctx, key))[0].Value)
}

func eventually(condition func() bool) {
	for began := time.Now(); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > hang {
			panic("the condition stayed false")
		}
	}
}

func concurrently(count int, work func(int)) {
	var group sync.WaitGroup
	group.Add(count)
	for i := 0; i < count; i++ {
		go func(i int) {
			defer group.Done()
			work(i)
		}(i)
	}
	group.Wait()
}

func shardctl(arguments ...string) *exec.Cmd {
	return exec.Command("shardctl", append([]string{"--timeout=60s"}, arguments...)...)
}
