package simulate

import (
	"crypto/rand"
	"encoding/binary"
	"io"
	mathrand "math/rand/v2"
	"sync"
)

// Raft draws its election timeouts from crypto/rand and cannot be seeded, so a run replaces
// rand.Reader with a deterministic source.
var entropyMu sync.Mutex // held while rand.Reader is replaced

type entropy struct{ rng *mathrand.Rand }

func (e *entropy) Read(b []byte) (int, error) {
	var word [8]byte
	for i := 0; i < len(b); i += len(word) {
		binary.LittleEndian.PutUint64(word[:], e.rng.Uint64())
		copy(b[i:], word[:])
	}
	return len(b), nil
}

// seedEntropy replaces rand.Reader with rng until restore is called.
func seedEntropy(rng *mathrand.Rand) (restore func()) {
	entropyMu.Lock()
	was := rand.Reader
	rand.Reader = io.Reader(&entropy{rng: rng})

	return func() {
		rand.Reader = was
		entropyMu.Unlock()
	}
}

// Random number streams of a run. Each component has its own stream, so that additional draws in
// one component do not affect the others.
const (
	streamCluster = iota + 1
	streamRaft
	streamDisk
	streamClients
	streamSchedule
	streamFault // plus the fault number

	streamFailovers  = 1 << 32
	streamKernels    = 1<<32 + 1
	streamReadBacks  = 1<<32 + 2
	streamRollbacks  = 1<<32 + 3
	streamOverloads  = 1<<32 + 4
	streamSamples    = 1<<32 + 5
	streamRuns       = 1<<32 + 6
	streamLate       = 1<<32 + 7
	streamPriorities = 1 << 34 // plus the member's rank
	streamPairs      = 1 << 33 // plus lowerID<<16 + higherID
	streamKeys       = 1 << 41 // plus memberID<<20 + incarnation
	streamSynthetic  = 1 << 40 // plus memberID<<20 + incarnation
)

func stream(seed, which uint64) *mathrand.Rand { return mathrand.New(mathrand.NewPCG(seed, which)) }
