package bulkhash

import (
	"hash"

	"github.com/zeebo/blake3"

	"github.com/raftdv/dv/internal/base/bulkhash/noavx512"
)

func init() { noavx512.RestoreEnvironment() }

// Size is the length of a hash in bytes.
const Size = 32

// Sum returns the hash of data. It does not allocate.
func Sum(data []byte) [Size]byte { return blake3.Sum256(data) }

// New returns a hash.Hash that computes the same function as Sum. Its state takes about 11 KiB.
func New() hash.Hash { return blake3.New() }
