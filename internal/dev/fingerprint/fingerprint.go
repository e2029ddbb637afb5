package fingerprint

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"sync"
)

// Files returns the SHA-256 checksum of the concatenated files, in hexadecimal.
func Files(paths ...string) (string, error) {
	sum := sha256.New()
	for _, path := range paths {
		if err := copyFile(sum, path); err != nil {
			return "", fmt.Errorf("identify a binary: %w", err)
		}
	}
	return hex.EncodeToString(sum.Sum(nil)), nil
}

func copyFile(w io.Writer, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	_, err = io.Copy(w, f)
	return err
}

// Self returns the fingerprint of the running program. It reads the file only once, and is safe for concurrent use.
func Self() (string, error) { return self() }

var self = sync.OnceValues(func() (string, error) {
	path, err := os.Executable()
	if err != nil {
		return "", err
	}
	return Files(path)
})
