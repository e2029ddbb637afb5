package history

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
)

// The history ends with a partial line, so its last operation has no completion and must be read as
// Info.
func TestReadReturnsWhatWasWritten(t *testing.T) {
	var file bytes.Buffer
	w := NewWriter(&file)
	read, fault, open :=
		Op{Process: 3, Workload: "set", F: "read", Member: "m1"}, Op{Process: Nemesis, F: "start"},
		Op{F: "add", Value: Value{Value: 7}}
	var broken string
	w.Do(&read, func() Type {
		w.Do(&fault, func() Type { return Fail })
		read.Value = Value{List: []int{1, 2}, Revision: 9}
		return OK
	})
	w.Do(&open, func() Type { broken = file.String() + `{"time":`; return OK })
	if w.Err() != nil || !strings.Contains(broken, `"process":"nemesis"`) {
		t.Fatalf("%v:\n%s", w.Err(), broken)
	}
	ops, err := Read(strings.NewReader(broken))
	if err != nil || len(ops) != 3 {
		t.Fatalf("Read() returned %d operations and error %v, want 3 operations", len(ops), err)
	}
	outer, inner := ops[0], ops[1]
	if outer.Begin > inner.Begin || inner.Begin > inner.End || inner.End > outer.End {
		t.Errorf("the inner operation lasts from %v to %v, want within %v to %v", inner.Begin, inner.End, outer.Begin, outer.End)
	}
	if inner.Index != 1 {
		t.Errorf("the inner operation has the index %d, want 1", inner.Index)
	}
	if inner.Process != Nemesis {
		t.Errorf("the inner operation has the process %v, want %v", inner.Process, Nemesis)
	}
	if inner.Type != Fail {
		t.Errorf("the inner operation has the type %v, want %v", inner.Type, Fail)
	}
	if read.Begin, read.End = ops[0].Begin, ops[0].End; !reflect.DeepEqual(*ops[0], read) {
		t.Errorf("Read() = %+v, want %+v", *ops[0], read)
	}

	last := ops[2]
	if last.Type != Info {
		t.Errorf("the operation without a completion has the type %v, want %v", last.Type, Info)
	}
	if last.Index != 4 {
		t.Errorf("the operation without a completion has the index %d, want 4", last.Index)
	}
	if last.Value.Value != 7 {
		t.Errorf("the operation without a completion has the value %d, want 7", last.Value.Value)
	}
	if last.Latest() <= last.End {
		t.Errorf("the operation without a completion has Latest() = %v, want a time after its end at %v", last.Latest(), last.End)
	}
}

func TestReadRejectsEventsOutOfOrder(t *testing.T) {
	const invoke, ok = `{"process":1,"type":"invoke"}` + "\n", `{"process":1,"type":"ok"}` + "\n"
	for file, want := range map[string]string{
		ok:               "line 1",
		invoke + invoke:  "line 2",
		invoke + ok + ok: "line 3",
		invoke + "{\n":   "line 2",
		invoke + `{"process":1,"type":"fine"}` + "\n": "line 2",
	} {
		if _, err := Read(strings.NewReader(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error about %s", file, err, want)
		}
	}
}
