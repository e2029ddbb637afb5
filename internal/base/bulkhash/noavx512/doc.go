// Package noavx512 makes the BLAKE3 library use AVX2 instead of AVX-512.
//
// After an instruction on 512 bits, a Skylake processor runs all code of that core at a lower frequency for
// a while. A member that hashes an entry every few milliseconds then needs a fifth more CPU time in total,
// which is as much as BLAKE3 saves.
//
// The library's only switch is an environment variable, which it reads when it is initialized. This package
// sets the variable before that: of the packages whose imports are initialized, Go takes the first in the
// order of their paths, and both import os.
package noavx512
