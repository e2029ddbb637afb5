package twin

import (
	"encoding/json"
	"os"
	"time"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
)

// recordVersion is the format of Config.File.
const recordVersion = 1

// A record says that a member has founded a cluster alone and without data. It is the content of Config.File, in JSON.
type record struct {
	Version int       `json:"version"`
	Cluster uint64    `json:"cluster"`
	Founded time.Time `json:"founded"`
	// Former is the other cluster that has dialed the member, or zero.
	Former uint64 `json:"former,omitempty"`
}

func readRecord(path string) (record, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return record{}, err
	}
	if err := format.CheckJSON(text, recordVersion); err != nil {
		return record{}, err
	}

	var r record
	if err := json.Unmarshal(text, &r); err != nil {
		return record{}, err
	}
	return r, nil
}

func (r record) write(path string) error {
	r.Version = recordVersion
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return durable.Write(path, text)
}
