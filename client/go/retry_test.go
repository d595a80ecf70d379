package shardkv

import (
	"context"
	"testing"
	"time"
)

// A system suspend ages a call without using up its timeout. A test outside the package cannot do that.
func TestRetriesStopAfterFiveMinutes(t *testing.T) {
	for elapsed, retries := range map[time.Duration]bool{4 * time.Minute: true, 6 * time.Minute: false} {
		r := (&Client{servers: []*server{{}}}).newRetry(context.Background(), time.Hour)
		r.began, r.failure, r.failures = r.began.Add(-elapsed), plainError(ErrUnavailable), 1
		if r.next() != retries {
			t.Errorf("after %v, next() should be %v", elapsed, retries)
		}
	}
}
