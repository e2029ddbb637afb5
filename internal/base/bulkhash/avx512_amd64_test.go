//go:build !purego

package bulkhash

import (
	"os"
	"testing"
	_ "unsafe" // for go:linkname

	"golang.org/x/sys/cpu"
)

//go:linkname libraryUsesAVX512 github.com/zeebo/blake3/internal/consts.HasAVX512
var libraryUsesAVX512 bool

//go:linkname libraryUsesAVX2 github.com/zeebo/blake3/internal/consts.HasAVX2
var libraryUsesAVX2 bool

func TestLibraryUsesAVX2InsteadOfAVX512(t *testing.T) {
	if libraryUsesAVX512 {
		t.Error("the library uses AVX-512")
	}

	// This also shows that the variables above are the library's.
	if libraryUsesAVX2 != cpu.X86.HasAVX2 {
		t.Errorf("the library uses AVX2: %t, want %t", libraryUsesAVX2, cpu.X86.HasAVX2)
	}

	if value, isSet := os.LookupEnv("BLAKE3_DISABLE_AVX512"); isSet {
		t.Errorf("the environment still has BLAKE3_DISABLE_AVX512=%s", value)
	}
}
