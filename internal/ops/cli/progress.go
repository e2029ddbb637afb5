package cli

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/raftdv/dv/internal/base/printable"
)

const (
	progressInterval = 200 * time.Millisecond
	eraseLine        = "\r\x1b[K"
)

// A Progress is a line on a terminal that shows how far a command has come. It is not safe for concurrent use.
type Progress struct {
	terminal io.Writer // nil if nothing is shown
	shownAt  time.Time
}

// NewProgress returns a line on out, which shows nothing unless out is a terminal.
func NewProgress(out *os.File) *Progress {
	if !IsTerminal(out) {
		return new(Progress)
	}
	return &Progress{terminal: out}
}

// Show replaces the line with one such as "10 MB of 2.1 GB from m1", which ends with what. The numbers count bytes.
// Show does nothing if it has just changed the line, so it may be called often.
func (p *Progress) Show(done, total uint64, what string) {
	if p.terminal == nil || time.Since(p.shownAt) < progressInterval {
		return
	}

	p.Erase()
	p.shownAt = time.Now()
	fmt.Fprintf(printable.Writer{To: p.terminal}, "%s of %s %s", humanize.Bytes(done), humanize.Bytes(total), what)
}

// Erase removes the line. A command must call it before it prints anything else.
func (p *Progress) Erase() {
	if !p.shownAt.IsZero() {
		fmt.Fprint(p.terminal, eraseLine)
		p.shownAt = time.Time{}
	}
}
