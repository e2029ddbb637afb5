package history

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/journal"
)

// An event is one line of a history file. Its time is in nanoseconds since the start of the
// history.
type event struct {
	Time time.Duration `json:"time"`
	Op
}

// A Writer writes events as they happen. It is safe for concurrent use.
type Writer struct {
	begin time.Time

	mu     sync.Mutex
	out    *json.Encoder
	events int
	err    error
}

// NewWriter returns a Writer for a history that starts at the current time.
func NewWriter(out io.Writer) *Writer { return &Writer{begin: time.Now(), out: json.NewEncoder(out)} }

// Now returns the time that has elapsed since the start of the history.
func (w *Writer) Now() time.Duration { return time.Since(w.begin) }

// Do writes the invocation of op, calls do, and then writes the completion with the type that do
// returns. The function do may modify op to record the result. Do sets op.Begin and op.End.
func (w *Writer) Do(op *Op, do func() Type) {
	op.Type = Invoke
	op.Begin = w.write(op)
	op.Type = do()
	op.End = w.write(op)
}

func (w *Writer) write(op *Op) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	e := event{w.Now(), *op}
	e.Index = w.events
	w.events++
	w.err = cmp.Or(w.err, w.out.Encode(&e))
	return e.Time
}

// Err returns the first write error, if any.
func (w *Writer) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// Unfinished is the error of an operation whose completion is missing from the history.
const Unfinished = "the history ends before the response"

// Read parses a history and returns its operations in order of invocation. An operation without a
// completion gets the type Info. A partial last line, which a killed writer leaves behind, is
// ignored.
func Read(in io.Reader) ([]*Op, error) {
	var ops []*Op
	open, lines := map[Process]*Op{}, 0
	var last time.Duration
	take := func(line []byte) error {
		lines++
		var e event
		if err := json.Unmarshal(line, &e); err != nil {
			return err
		}
		op := open[e.Process]
		switch last = e.Time; {
		case e.Type == Invoke && op == nil:
			e.Begin = e.Time
			open[e.Process], ops = &e.Op, append(ops, &e.Op)
		case op != nil && (e.Type == OK || e.Type == Fail || e.Type == Info):
			e.Index, e.Begin, e.End = op.Index, op.Begin, e.Time
			*op = e.Op
			delete(open, e.Process)
		default:
			return fmt.Errorf("unexpected %q event of process %d: each invoke must be followed by one ok, fail or info", e.Type, e.Process)
		}
		return nil
	}
	if _, err := journal.Read(in, take, take); err != nil {
		return nil, fmt.Errorf("line %d: %w", lines, err)
	}
	for _, op := range open {
		op.Type, op.End, op.Error = Info, last, Unfinished
	}
	return ops, nil
}

// Filter returns the operations for which keep returns true.
func Filter(ops []*Op, keep func(*Op) bool) (kept []*Op) {
	for _, op := range ops {
		if keep(op) {
			kept = append(kept, op)
		}
	}
	return kept
}
