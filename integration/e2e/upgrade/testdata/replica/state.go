package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"strings"
)

// digestKey holds a digest of all commands, in their order. A command without a value copies it to its own key.
const digestKey = "digest"

// A state is the part of the state machine that all builds share.
type state struct {
	Values  map[string]string
	SavedBy string // the kind of member that has saved the snapshot that was restored last
}

func encode(key, value string) []byte { return []byte(key + "=" + value) }

// apply applies a command, and returns its key.
func (s *state) apply(command []byte) string {
	s.Values[digestKey] = fmt.Sprintf("%x", sha256.Sum256(append([]byte(s.Values[digestKey]), command...)))

	key, value, _ := strings.Cut(string(command), "=")
	if value == "" {
		value = s.Values[digestKey]
	}
	s.Values[key] = value
	return key
}

func (s *state) Save() func(io.Writer) error {
	frozen := &state{Values: maps.Clone(s.Values), SavedBy: kind()}
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(frozen) }
}

func (s *state) Restore(r io.Reader) error {
	clear(s.Values)
	return json.NewDecoder(r).Decode(s)
}
