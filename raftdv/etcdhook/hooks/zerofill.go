package hooks

import (
	"errors"
	"io"
	"os"

	"go.uber.org/zap"

	"github.com/raftdv/dv/internal/etcd/zerofill"
)

// A WALFiller fills the last segment of a WAL with zeros ahead of its records, so that a sync need
// not commit the file system's journal. The zero value is ready for use. A WALFiller is not safe
// for concurrent use.
type WALFiller struct {
	writer *zerofill.Writer // nil unless a segment is being filled
	logged bool             // whether the log says if segments are filled
}

// Start stops filling the previous segment and starts to fill the first limit bytes of tail. It
// returns the writer through which all further records must be appended. That is tail itself if
// filling is switched off, cannot help or cannot start.
func (f *WALFiller) Start(lg *zap.Logger, tail *os.File, limit int64) io.Writer {
	f.Stop()
	if !current().WALZeroFill {
		return tail
	}

	failed := func(err error) {
		lg.Warn("cannot fill the WAL segment with zeros; its syncs take as long as in stock etcd", zap.Error(err))
	}

	// A failure is logged for every segment, and the other outcomes only for the first.
	first := !f.logged
	f.logged = true

	w, err := zerofill.NewWriter(tail, limit, failed)
	switch {
	case err == nil:
		if first {
			lg.Info("filling WAL segments with zeros")
		}
		f.writer = w
		return w
	case !errors.Is(err, errors.ErrUnsupported):
		failed(err)
	case first:
		lg.Info("not filling WAL segments with zeros", zap.String("reason", err.Error()))
	}
	return tail
}

// Stop ends the filling. The patched server calls it before it closes or reopens the WAL.
func (f *WALFiller) Stop() {
	if f.writer != nil {
		f.writer.Stop()
		f.writer = nil
	}
}
