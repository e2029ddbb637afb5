package format

import (
	"encoding/json"
	"errors"
	"fmt"
)

// ErrLater means that a file has a format version that this release does not know yet.
var ErrLater = errors.New("a later release has written the file")

// Check returns an error that wraps [ErrLater] if the version found exceeds the latest known one.
func Check(found, known uint64) error {
	if found <= known {
		return nil
	}
	return fmt.Errorf("%w: it has format version %d, but this release reads only up to %d, so upgrade to use it",
		ErrLater, found, known)
}

// CheckJSON applies [Check] to the key "version" of a JSON object. It returns nil if content has no such number.
func CheckJSON(content []byte, known uint64) error {
	var header struct {
		Version uint64 `json:"version"`
	}
	_ = json.Unmarshal(content, &header) // The caller's decoder reports malformed content.
	return Check(header.Version, known)
}
