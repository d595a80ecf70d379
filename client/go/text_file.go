package shardkv

// This file reads the files that people write, and keeps secrets out of errors about them.

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf16"
)

var (
	longWordPattern    = regexp.MustCompile(`[\w+/-]{16,}`)
	classChangePattern = regexp.MustCompile(`\d[a-zA-Z]|[a-z][\dA-Z]|[A-Z][\da-z]`)
	lineEndings        = strings.NewReplacer("\r\n", "\n", "\r", "\n")
)

// hideSecret returns the text for an error message, unless it may be a token, a key or a URL with a password.
func hideSecret(text string) string {
	mayBeSecret := strings.Contains(text, "@") || strings.Contains(text, "-----BEGIN")
	for _, word := range longWordPattern.FindAllString(text, -1) {
		mayBeSecret = mayBeSecret || len(classChangePattern.FindAllString(word, -1)) >= 3
	}
	if mayBeSecret {
		return "(hidden)"
	}
	return text
}

// readText accepts UTF-8, and UTF-16 with a byte order mark. The result has LF line endings and no mark.
func readText(path string) (string, error) {
	if strings.Contains(path, "-----BEGIN ") {
		return "", errors.New("give the path of the file, not its contents")
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return "", explainUnreadable(path, errors.Unwrap(err))
	}
	text := string(content)
	if bytes.HasPrefix(content, []byte("\xff\xfe")) {
		text = decodeUTF16(content, binary.LittleEndian)
	} else if bytes.HasPrefix(content, []byte("\xfe\xff")) {
		text = decodeUTF16(content, binary.BigEndian)
	}
	if strings.Contains(text, "\x00") {
		return "", fmt.Errorf("%s is not a text file; save it as UTF-8", path)
	}
	return lineEndings.Replace(strings.TrimPrefix(text, "\ufeff")), nil
}

func decodeUTF16(content []byte, order binary.ByteOrder) string {
	units := make([]uint16, len(content)/2)
	for i := range units {
		units[i] = order.Uint16(content[2*i:])
	}
	return string(utf16.Decode(units))
}

// explainUnreadable allows for a user who has given the file's contents as its path.
func explainUnreadable(path string, cause error) error {
	name := path
	if strings.HasPrefix(path, "/") || strings.HasPrefix(path, ".") {
		name = filepath.Base(path)
	}
	if shown := hideSecret(name); shown != name {
		path = shown
	}
	if strings.HasPrefix(path, "~") {
		return fmt.Errorf("%s: %w; '~' is not expanded, so write the full path", path, cause)
	}
	return fmt.Errorf("%s: %w", path, cause)
}
