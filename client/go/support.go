package shardkv

// Time, randomness, and what the standard library of Go 1.19 lacks.

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"time"
)

func least[T ~int | ~int64](a, b T) T {
	if a < b {
		return a
	}
	return b
}

func greatest[T ~int | ~int64](a, b T) T {
	if a > b {
		return a
	}
	return b
}

func clone[T any](items []T) []T {
	return append([]T{}, items...)
}

// sleep returns false if the context ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// age uses two clocks: the monotonic one misses a system suspend, and the wall clock can be set back.
func age(since time.Time) time.Duration {
	return greatest(time.Since(since), time.Since(since.Round(0)))
}

func fromMs(ms uint64) time.Duration {
	return time.Duration(ms) * time.Millisecond
}

// toMs rounds up.
func toMs(duration time.Duration) uint64 {
	return uint64((duration + time.Millisecond - 1) / time.Millisecond)
}

func randomBytes(count int) []byte {
	data := make([]byte, count)
	if _, err := rand.Read(data); err != nil {
		panic(err) // Since Go 1.24, rand.Read itself ends the program.
	}
	return data
}

func randomID() string {
	return hex.EncodeToString(randomBytes(16))
}

// jitter shortens a delay by up to half.
func jitter(delay time.Duration) time.Duration {
	return delay - delay*time.Duration(randomBytes(1)[0])/512
}
