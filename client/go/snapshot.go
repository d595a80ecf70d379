package shardkv

import (
	"context"

	"google.golang.org/protobuf/proto"

	api "shardkv/api/v1"
)

// Snapshot reads keys at one point in time, and returns an entry for each, including absent ones.
func (c *Client) Snapshot(ctx context.Context, keys ...string) ([]Entry, error) {
	request, failure := encodeKeys(keys)
	if failure != nil || len(keys) == 0 {
		return nil, failure.orNil()
	}
	var response api.SnapshotReadResponse
	switch failure = c.unary(ctx, "SnapshotRead", request, &response); {
	case failure == nil:
		return appendEntries(nil, response.Entries), nil
	case failure.Code == codeTooLarge: // Servers run few streams at a time.
		return c.streamSnapshot(ctx, request)
	}
	return nil, failure
}

func (c *Client) streamSnapshot(ctx context.Context, request *api.SnapshotReadRequest) ([]Entry, error) {
	s := &stream{retry: c.newRetry(ctx, c.timeoutOf(ctx)), method: "SnapshotStream", isPinned: true}
	s.request = func() proto.Message { return request }
	defer s.close()
	var entries []Entry
	for {
		var response api.SnapshotReadResponse
		if more, failure := s.next(&response); failure != nil {
			return nil, failure
		} else if !more {
			return entries, nil
		}
		entries = appendEntries(entries, response.Entries)
	}
}

func encodeKeys(keys []string) (*api.SnapshotReadRequest, *Error) {
	request := &api.SnapshotReadRequest{}
	for _, key := range keys {
		if failure := checkRow(key, nil); failure != nil {
			return nil, failure
		}
		request.Keys = append(request.Keys, []byte(key))
	}
	return request, nil
}
