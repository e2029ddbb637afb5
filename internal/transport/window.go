package transport

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

const (
	windowVersion = 1
	// maxWindow bounds the duration in a damaged file. It exceeds the longest election timeout that etcd accepts.
	maxWindow = time.Minute
)

// windowFile is the content of Config.WindowFile.
type windowFile struct {
	Version  uint64        `json:"version"`
	Leader   uint64        `json:"leader"`
	Term     uint64        `json:"term"`
	Duration time.Duration `json:"duration_ns"`
}

func encodeWindow(w engine.Window) []byte {
	// Numbers can always be encoded.
	content, _ := json.Marshal(windowFile{
		Version:  windowVersion,
		Leader:   uint64(w.Leader),
		Term:     w.Term,
		Duration: w.Duration,
	})
	return content
}

func decodeWindow(content []byte) (engine.Window, error) {
	if err := format.CheckJSON(content, windowVersion); err != nil {
		return engine.Window{}, err
	}

	var f windowFile
	if err := json.Unmarshal(content, &f); err != nil {
		return engine.Window{}, err
	}
	if f.Term == 0 || f.Duration <= 0 || f.Duration > maxWindow {
		return engine.Window{}, fmt.Errorf("the term %d or the duration %v is invalid", f.Term, f.Duration)
	}
	return engine.Window{Leader: fabric.MemberID(f.Leader), Term: f.Term, Duration: f.Duration}, nil
}

// readWindow passes the content of Config.WindowFile to the newly created engine.
func (sf *stateFiles) readWindow() {
	file := sf.cfg.WindowFile
	content, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}

	var w engine.Window
	if err == nil {
		w, err = decodeWindow(content)
	}
	if err != nil {
		sf.laterWindow = errors.Is(err, format.ErrLater)
		sf.lg.Warn("ignoring the record of how long a leader may renew leases on this member's word",
			sf.idField(), slog.String("file", file), slog.Any("error", err))
		return
	}
	sf.driver.engine.Confirmer.RestoreWindow(sf.driver.now(), w)
}

// writeWindow stores w, or removes the file if w is zero. After a failure, the engine makes no further request.
func (sf *stateFiles) writeWindow(w engine.Window) {
	file := sf.cfg.WindowFile
	if file == "" || sf.laterWindow {
		return
	}

	if w == (engine.Window{}) {
		_ = durable.Remove(file) // A file that remains can only delay the next start, by its duration.
	} else if err := durable.Write(file, encodeWindow(w)); err != nil {
		sf.lg.Warn("failed to record how long the leader may renew leases on this member's word; until this member "+
			"restarts, a leader that depends on it stops renewing as soon as it loses its majority",
			sf.idField(), slog.Any("error", err))
		return
	}
	sf.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Confirmer.WindowStored(now) })
}
