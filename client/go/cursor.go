package shardkv

import (
	"encoding/binary"
	"hash/crc32"
	"strings"
)

const cursorFormat = 1

// cursorAfter matches client/scan/scan_range.c. Servers send a cursor only for a whole response, but
// an application can stop at any row.
func (o *ScanOptions) cursorAfter(key string) []byte {
	start, end := o.Start, keyAfterPrefix(o.Prefix)
	if o.Prefix > start {
		start = o.Prefix
	}
	if o.End != "" && (end == "" || o.End < end) {
		end = o.End
	}
	summed := []byte{0}
	if o.Reverse {
		summed[0] = 1
	}
	for _, field := range []string{keyBefore(start), end, o.Tag, key} {
		summed = append(binary.AppendUvarint(summed, uint64(len(field))), field...)
	}
	checksum := crc32.Checksum(summed, crc32.MakeTable(crc32.Castagnoli))
	return append(binary.LittleEndian.AppendUint32([]byte{cursorFormat}, checksum), key...)
}

// keyBefore returns the highest possible key below this one, or "".
func keyBefore(key string) string {
	last := len(key) - 1
	if key == "" || key[last] == 0 {
		return strings.TrimSuffix(key, "\x00")
	}
	return key[:last] + string([]byte{key[last] - 1}) + strings.Repeat("\xff", keyBytesMax-len(key))
}

// keyAfterPrefix returns the lowest key above all that have the prefix, or "".
func keyAfterPrefix(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return ""
}
