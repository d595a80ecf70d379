package shardkv

import (
	"fmt"
	"regexp"
	"strconv"
)

const lockSuffix = ".lock"

var recordHeader = regexp.MustCompile(`^([0-9a-f]{32}) (\d{1,20}) `)

// lockRecord is the value of a lock's key. A claim has the token 0.
type lockRecord struct {
	owner string
	token uint64
	value []byte
}

func lockKey(name string) (string, *Error) {
	if limit := keyBytesMax - len(lockSuffix); name == "" || len(name) > limit {
		return "", newError(ErrInvalid, "a lock's name must have 1 to %d bytes, but has %d", limit, len(name))
	}
	return name + lockSuffix, nil
}

func (r lockRecord) encode() []byte {
	return fmt.Appendf(nil, "%s %d %s", r.owner, r.token, r.value)
}

func parseRecord(key string, data []byte) (lockRecord, *Error) {
	if header := recordHeader.FindSubmatch(data); header != nil {
		if token, err := strconv.ParseUint(string(header[2]), 10, 64); err == nil {
			return lockRecord{string(header[1]), token, data[len(header[0]):]}, nil
		}
	}
	return lockRecord{}, newError(ErrInvalid, "the key %q contains data that is not a lock; choose another name", key)
}
