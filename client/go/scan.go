package shardkv

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	api "shardkv/api/v1"
)

// ScanOptions selects the keys that satisfy every bound. The zero value selects all keys.
type ScanOptions struct {
	Prefix   string
	Start    string // inclusive
	End      string // exclusive
	Tag      string // only keys that contain this {tag}, given without the braces
	Limit    int    // 0: no limit
	KeysOnly bool
	Reverse  bool
	// Consistent reads one snapshot. If its server fails, the scan ends with ErrSnapshotLost.
	Consistent bool
	// Cursor continues an earlier scan with the same bounds and direction.
	Cursor []byte
}

func (o *ScanOptions) check() *Error {
	if o.Limit < 0 {
		return newError(ErrInvalid, "the limit %d is negative", o.Limit)
	}
	for _, bound := range []string{o.Prefix, o.Start, o.End, o.Tag} {
		if len(bound) > keyBytesMax {
			return newError(ErrTooLarge, "a bound has %d bytes, but the limit is %d", len(bound), keyBytesMax)
		}
	}
	return nil
}

func (o *ScanOptions) encode() *api.ScanRequest {
	return &api.ScanRequest{Prefix: []byte(o.Prefix), Start: []byte(o.Start), End: []byte(o.End), Tag: []byte(o.Tag),
		Limit: uint64(o.Limit), KeysOnly: o.KeysOnly, Reverse: o.Reverse, Consistent: o.Consistent, Cursor: o.Cursor}
}

// Scanner iterates over a range, like sql.Rows. Only one goroutine at a time may use it.
type Scanner struct {
	stream  stream
	options ScanOptions // Limit and Cursor advance.
	rows    []*api.Entry
	entry   Entry
	closed  bool
	changed bool
	failure *Error
}

// Scan returns each key of a range once, in byte order. If its server fails, it resumes on another.
// The context covers the whole iteration.
func (c *Client) Scan(ctx context.Context, options ScanOptions) *Scanner {
	options.Cursor = clone(options.Cursor)
	s := &Scanner{options: options, failure: options.check()}
	s.closed = s.failure != nil
	s.stream = stream{retry: c.newRetry(ctx, c.timeout), method: "Scan", isPinned: options.Consistent}
	s.stream.request = func() proto.Message {
		s.changed = s.entry.Key != "" // A resumed scan reads a later state.
		return s.options.encode()
	}
	return s
}

// Next advances to the next entry. When it returns false, the scanner is closed; check Err.
func (s *Scanner) Next() bool {
	if s.closed || !s.fill() {
		s.Close()
		return false
	}
	s.entry, s.rows = entryOf(string(s.rows[0].Key), s.rows[0]), s.rows[1:]
	if s.options.Limit > 0 {
		if s.options.Limit--; s.options.Limit == 0 {
			s.Close()
		}
	}
	return true
}

func (s *Scanner) fill() bool {
	s.failure = s.stream.interruption()
	more := s.failure == nil
	for more && len(s.rows) == 0 {
		var page api.ScanResponse
		if more, s.failure = s.stream.next(&page); more && len(page.Entries) > 0 {
			s.rows, s.options.Cursor = page.Entries, page.Cursor
			s.changed = s.changed || !page.Unchanged
		}
	}
	return more
}

// Entry returns the current entry, which stays valid after Next.
func (s *Scanner) Entry() Entry { return s.entry }

// Err returns the error that ended the scan, or nil.
func (s *Scanner) Err() error { return s.failure.orNil() }

// Cursor returns the position after the current entry. It works in any client and does not expire.
func (s *Scanner) Cursor() []byte {
	if s.entry.Key == "" {
		return clone(s.options.Cursor)
	}
	return s.options.cursorAfter(s.entry.Key)
}

// Changed reports whether a shard may have changed while the entries so far were read from it.
func (s *Scanner) Changed() bool { return s.changed && !s.options.Consistent }

// Close ends the scan early.
func (s *Scanner) Close() {
	s.closed, s.rows = true, nil
	s.stream.close()
}

// All returns an iterator for the range statement of Go 1.23. It closes the scanner when the loop
// ends. A failure is its last item.
func (s *Scanner) All() func(yield func(Entry, error) bool) {
	return func(yield func(Entry, error) bool) {
		defer s.Close()
		for s.Next() {
			if !yield(s.entry, nil) {
				return
			}
		}
		if s.failure != nil {
			yield(Entry{}, s.failure)
		}
	}
}

// Count scans the keys of a range, and returns their number.
func (c *Client) Count(ctx context.Context, options ScanOptions) (int64, error) {
	options.KeysOnly = true
	s, count := c.Scan(ctx, options), int64(0)
	for s.Next() {
		count++
	}
	return count, s.Err()
}

const batchKeysMax = 4096

// DeleteRangeOptions selects the keys to delete, as ScanOptions does.
type DeleteRangeOptions struct {
	Prefix, Start, End string
	// Unbounded confirms a range that has no Prefix, and lacks Start or End. Without it, an unset
	// variable cannot extend the deletion to the first or last key.
	Unbounded bool
	// DryRun only counts the keys.
	DryRun bool
	// SkipCount lets a server delete the range, in constant time per shard of an ordered prefix. The
	// result is then a lower bound. An attempt whose outcome is unknown is not retried, and may still
	// be running. BatchKeys overrides it.
	SkipCount bool
	// BatchKeys is the number of keys to delete at a time, up to 4,096. Zero selects the default.
	BatchKeys int
	// Progress receives the number of keys deleted so far.
	Progress func(deleted int64)
}

// DeleteRange deletes the keys that a scan finds, and returns their number. It is not atomic, and can
// be repeated after an error. Once it has succeeded, none of its requests can delete a newer value.
func (c *Client) DeleteRange(ctx context.Context, options DeleteRangeOptions) (int64, error) {
	if options.Prefix == "" && (options.Start == "" || options.End == "") && !options.Unbounded {
		return 0, newError(ErrInvalid, "DeleteRange needs a Prefix, or both Start and End; to delete an open range, set Unbounded")
	}
	if options.BatchKeys < 0 || options.BatchKeys > batchKeysMax {
		return 0, newError(ErrInvalid, "BatchKeys must be from 0 to 4096")
	}
	if options.SkipCount && options.BatchKeys == 0 && !options.DryRun {
		return c.deleteOnServer(ctx, options)
	}
	if options.BatchKeys == 0 {
		options.BatchKeys = chunkItems
	}
	keys := ScanOptions{Prefix: options.Prefix, Start: options.Start, End: options.End, KeysOnly: true}
	if options.DryRun {
		return c.Count(ctx, keys)
	}
	// The servers' DeleteRange has no request ID, so an abandoned attempt could delete newer keys.
	deleted, err := c.deleteScanned(ctx, c.Scan(ctx, keys), options.BatchKeys, options.Progress)
	if err != nil && deleted > 0 {
		partial := err.(*Error).withUnknown(true)
		partial.message = fmt.Sprintf("%d keys were deleted before a failure: %s", deleted, partial.message)
		return deleted, partial
	}
	return deleted, err
}

func (c *Client) deleteOnServer(ctx context.Context, options DeleteRangeOptions) (int64, error) {
	deleted := int64(0)
	failure := c.admit(ctx, func(r *retry) *Error {
		for r.next() {
			failure := r.attemptDeletion(options, &deleted)
			if failure == nil {
				return nil
			}
			r.fail(failure)
			if failure.unknown || deleted > 0 {
				if ctx.Err() != nil {
					failure = contextError(ctx)
				}
				return failure.withUnknown(true)
			}
		}
		return r.failure.withUnknown(false)
	})
	return deleted, failure.orNil()
}

func (r *retry) attemptDeletion(options DeleteRangeOptions, deleted *int64) *Error {
	call, failure := r.server.open(r.ctx, grpc.StreamDesc{StreamName: "DeleteRange", ServerStreams: true}, r.attemptTime())
	if failure != nil {
		return failure
	}
	defer call.cancel()
	call.send(&api.DeleteRangeRequest{Prefix: []byte(options.Prefix), Start: []byte(options.Start), End: []byte(options.End),
		All: options.Unbounded, SkipCount: true})
	var response api.DeleteRangeResponse
	for !response.Done {
		timer := time.AfterFunc(r.timeout, call.expire)
		failure = call.receive(&response)
		timer.Stop()
		if failure != nil {
			return failure
		}
		*deleted = int64(response.Deleted)
		if options.Progress != nil {
			options.Progress(*deleted)
		}
	}
	return nil
}

func (c *Client) deleteScanned(ctx context.Context, s *Scanner, batchKeys int, progress func(int64)) (int64, error) {
	defer s.Close()
	for deleted := int64(0); ; {
		var ops []Op
		for len(ops) < batchKeys && s.Next() {
			ops = append(ops, OpDelete(s.entry.Key))
		}
		if len(ops) == 0 || s.Err() != nil {
			return deleted, s.Err()
		}
		results, err := c.Batch(ctx, ops...)
		for _, result := range results {
			if result.Err == nil {
				deleted++
			}
		}
		if err != nil {
			return deleted, err
		}
		if progress != nil {
			progress(deleted)
		}
	}
}
