package wire

import (
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// This file holds the rules that all sections of a row share. A later version of a section may add
// flags and append fields, which a reader of an earlier version ignores.

func appendSection(dst []byte, id, version uint16, value []byte) []byte {
	return fabric.AppendSection(dst, fabric.Section{ID: id, Version: version, Value: value})
}

// checkFixedPart returns an error unless s has at least the given version and length.
func checkFixedPart(s *fabric.Section, name string, version uint16, length int) error {
	if s.Version < version || len(s.Value) < length {
		return unreadable(s, name)
	}
	return nil
}

func unreadable(s *fabric.Section, name string) error {
	return fmt.Errorf("%s is truncated or has an unsupported version (version %d, %d bytes)",
		name, s.Version, len(s.Value))
}

// wellFormed reports whether s holds the length bytes that a reader of the given version expects,
// and has further bytes or unknown flags only if it is of a later version.
func wellFormed(s *fabric.Section, version uint16, length uint64, unknownFlags uint32) bool {
	if s.Version > version {
		return uint64(len(s.Value)) >= length
	}
	return uint64(len(s.Value)) == length && unknownFlags == 0
}
