package fence

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/raftdv/dv/internal/base/format"
)

const (
	version = 1
	// heading begins the file, and is followed by a Fence in JSON.
	heading = "This is no database: a restore has not finished. Repeat 'etcd-dv restore', and do not delete this file.\n"
	// maxSize bounds what is read of a file that may be a database.
	maxSize = 64 << 10
)

// A Fence describes a restore that has begun to change a data directory.
type Fence struct {
	// Revision exceeds the revisions of the old data, and names the directory that keeps that data.
	Revision int64 `json:"revision"`
	// WALDir is the absolute path of a separate directory for the WAL, or empty.
	WALDir string `json:"wal_dir,omitempty"`
	// Cleared is set once all old files have been moved away. The files that are then in their place are new.
	Cleared bool `json:"cleared,omitempty"`
}

type record struct {
	Version int `json:"version"`
	Fence
}

// Encode returns the content of the file.
func (f Fence) Encode() []byte {
	text, _ := json.Marshal(record{Version: version, Fence: f}) // It cannot fail.
	return fmt.Appendf(nil, "%s%s\n", heading, text)
}

// Read returns the fence at the path of a database. It returns nil and no error if the file is anything else.
func Read(path string) (*Fence, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	content, err := io.ReadAll(io.LimitReader(file, maxSize))
	text, isFence := bytes.CutPrefix(content, []byte(heading))
	if err != nil || !isFence {
		return nil, err
	}

	var r record
	if err = format.CheckJSON(text, version); err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is the mark of an unfinished restore: %w", path, err)
	}
	return &r.Fence, nil
}
