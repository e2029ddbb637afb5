package wal

import (
	"io"
	"os"

	"go.etcd.io/etcd/pkg/v3/ioutil"
)

// DVWrapTail makes the WAL append to its last segment through the writer that wrap returns. It
// calls wrap at most once for each encoder, and the WAL creates an encoder whenever it opens or
// cuts a segment. A WAL that does not sync is left as it is.
func (w *WAL) DVWrapTail(wrap func(tail *os.File) io.Writer) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	e := w.encoder
	if w.unsafeNoSync || e == nil || e.dvWrapped {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()

	// The new writer must begin exactly where the old one ends, to stay aligned with the pages.
	if err := e.bw.Flush(); err != nil {
		return err
	}
	off, err := w.tail().Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}

	e.bw = ioutil.NewPageWriter(wrap(w.tail().File), walPageBytes, int(off))
	e.dvWrapped = true
	return nil
}
