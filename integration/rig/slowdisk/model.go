package slowdisk

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// A Kind is a way to emulate a disk.
type Kind string

const (
	// Sync delays every fsync and fdatasync call on a tmpfs.
	Sync Kind = "sync"
	// Block delays every write to the device under an ext4 file system. Any number of writes can be in progress at once,
	// but they share a bandwidth of 250 MB/s. A write is stored when it completes. Reads are not delayed.
	Block Kind = "block"
)

// jitter is the largest fraction by which a single delay differs from the mean.
const jitter = 0.2

// A Model describes a disk.
type Model struct {
	Kind Kind
	// Delay is the mean duration of a sync or a write. Single delays are distributed uniformly within 20% of it.
	// Zero makes the disk as fast as possible.
	Delay time.Duration
}

// ParseModel parses a model such as "sync:3ms" or "block:1ms".
func ParseModel(s string) (Model, error) {
	kind, delay, _ := strings.Cut(s, ":")
	d, err := time.ParseDuration(delay)
	if m := (Model{Kind(kind), d}); err == nil && m.valid() {
		return m, nil
	}
	return Model{}, invalidModel(s)
}

// String returns the model in the syntax of [ParseModel].
func (m Model) String() string { return fmt.Sprintf("%s:%s", m.Kind, m.Delay) }

func (m Model) valid() bool { return (m.Kind == Sync || m.Kind == Block) && m.Delay >= 0 }

func invalidModel(s string) error {
	return fmt.Errorf("invalid disk model %q: give a kind and a delay that is not negative, such as sync:3ms or block:1ms", s)
}

// vary returns a random delay with the given mean.
func vary(mean time.Duration) time.Duration {
	return time.Duration(float64(mean) * (1 - jitter + 2*jitter*rand.Float64()))
}
