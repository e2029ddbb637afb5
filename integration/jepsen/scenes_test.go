package jepsen

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
)

type value = history.Value

// opAt returns a successful operation on key 1 that begins at the given second and takes half a second.
func opAt(second float64, f string, v value) history.Op {
	v.Key = 1
	begin := time.Duration(second * float64(time.Second))
	return history.Op{Type: history.OK, F: f, Member: "m1", Value: v, Begin: begin, End: begin + time.Second/2}
}

func ended(how history.Type, op history.Op) history.Op {
	op.Type = how
	return op
}

func txnAt(second float64, revision int64, s ...history.Step) history.Op {
	wrote := slices.ContainsFunc(s, func(s history.Step) bool { return s.Put != 0 })
	return opAt(second, "txn", value{Revision: revision, Wrote: wrote, Steps: s})
}

// storeHistory stores a test with the given operations, and returns its directory. It sets their indexes.
func storeHistory(t *testing.T, s Store, test *Test, at time.Time, ops []history.Op) string {
	t.Helper()
	type event struct {
		Time time.Duration `json:"time"`
		history.Op
		of *history.Op
	}
	var events []event
	for i, op := range ops {
		op.Process = cmp.Or(op.Process, history.Process(i))
		events = append(events, event{op.Begin, ended(history.Invoke, op), &ops[i]}, event{op.End, op, new(history.Op)})
	}
	slices.SortStableFunc(events, func(a, b event) int { return cmp.Compare(a.Time, b.Time) })

	var text strings.Builder
	for i, e := range events {
		e.Index, e.of.Index = i, i
		if err := json.NewEncoder(&text).Encode(e); err != nil {
			t.Fatal(err)
		}
	}
	dir, err := s.Create(test, at)
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, HistoryFile), []byte(text.String()), 0o600)); err != nil {
		t.Fatal(err)
	}
	return dir
}

func mustCheck(t *testing.T, dir string) Entry {
	t.Helper()
	e, err := Check(t.Context(), dir, Limits{time.Hour, 1 << 40})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func readPage(t *testing.T, dir, name string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return html.UnescapeString(string(page))
}

// A plantedAnomaly consists of operations that must all be marked.
type plantedAnomaly struct {
	checker, kind string
	why           string // a part of the explanation, in which $n stands for the index of ops[n]
	ops           []history.Op
}

func plantedAnomalies() []plantedAnomaly {
	type (
		ops    = []history.Op
		step   = history.Step
		events = []history.Event
	)
	const linear = "not-linearizable"
	one, two := []int{1}, []int{2}
	write := func(second float64, v int) history.Op { return opAt(second, "write", value{Value: v}) }
	read := func(second float64, v int) history.Op { return opAt(second, "read", value{Value: v}) }
	cas := func(second float64, old, v int) history.Op { return opAt(second, "cas", value{Old: old, Value: v}) }
	put := func(second float64, v int, revision int64) history.Op {
		return opAt(second, "write", value{Value: v, Revision: revision, Wrote: true})
	}
	watch := func(from int64, e events) history.Op { return opAt(3, "watch", value{From: from, Events: e}) }
	five, six := history.Event{Revision: 5, Value: 1}, history.Event{Revision: 6, Value: 2}
	add := opAt(0, "add", value{Value: 1})
	final := read(2, 0)
	final.Final = true
	guarded := txnAt(1, 6, step{Put: 2})
	guarded.Value.If = &step{ModRevision: 4}

	return []plantedAnomaly{
		{"revisions", "stale", "operation $1 read revision 4 through m1, although it began 500ms after the end of operation $0",
			ops{put(0, 1, 5), opAt(1, "read", value{Revision: 4})}},
		{"revisions", "shared-revision", "operations $0 and $1 both created revision 5", ops{put(0, 1, 5), put(0.1, 2, 5)}},

		{"register", linear, "operation $2 read 1 through m1, although it began 500ms after the end of operation $1, which wrote 2",
			ops{write(0, 1), write(1, 2), read(2, 1)}},
		{"register", linear, "operation $1 found the register empty", ops{write(0, 1), read(1, 0)}},
		{"register", linear, "after the end of operation $2, which read 2",
			ops{write(0, 1), ended(history.Info, write(1, 2)), read(2, 2), read(3, 1)}},
		{"register", linear, "2 follows from 1 by compare-and-set", ops{write(0, 1), cas(1, 1, 2), read(2, 1)}},
		{"register", linear, "operation $2 replaced 1 with 3", ops{write(0, 1), write(1, 2), cas(2, 1, 3)}},
		{"register", linear, "operations $1 and $2 both replaced the value 1", ops{write(0, 1), cas(1, 1, 2), cas(1.1, 1, 3)}},
		{"register", linear, "each compare-and-set expects another's", ops{cas(0, 1, 2), cas(0.1, 2, 1)}},
		{"register", linear, "its write, operation $0, failed", ops{ended(history.Fail, write(0, 1)), read(1, 1)}},
		{"register", linear, "ended before operation $1 began", ops{read(0, 1), write(1, 1)}},
		{"register", linear, "no operation wrote it", ops{read(0, 1)}},

		{"txn", linear, "read k0 as 1 (revision 5, version 1) from operation $0, but it was 2 (revision 6, version 2) from operation $1",
			ops{txnAt(0, 5, step{Put: 1}), txnAt(1, 6, step{Put: 2}), txnAt(2, 6, step{Value: 1, ModRevision: 5, Version: 1})}},
		{"txn", linear, "operation $1 read k2 as empty", ops{txnAt(0, 5, step{Key: 2, Put: 1}), opAt(1, "read", value{Revision: 5})}},
		{"txn", linear, "operation $1 took effect at revision 4", ops{txnAt(0, 5, step{Put: 1}), txnAt(1, 4, step{})}},
		{"txn", linear, "operation $1 passed its condition that k0 has revision 4", ops{txnAt(0, 5, step{Put: 1}), guarded}},
		{"txn", linear, "both created revision 5", ops{txnAt(0, 5, step{Put: 1}), txnAt(0.1, 5, step{Put: 2})}},
		{"txn", linear, "its write, operation $0, failed",
			ops{ended(history.Fail, txnAt(0, 0, step{Put: 1})), txnAt(1, 5, step{Value: 1, ModRevision: 5, Version: 1})}},

		{"append", "G0", "$1 precedes $0, because its element 4 comes before the other's element 3 in k1",
			ops{txnAt(0, 5, step{Put: 1}, step{Key: 1, Put: 3, List: []int{4}}),
				txnAt(0.1, 6, step{Put: 2, List: one}, step{Key: 1, Put: 4})}},
		{"append", "G1c", "$1 precedes $0, because it appended 2 to k1, which the other read",
			ops{txnAt(0, 5, step{Put: 1}, step{Key: 1, List: two}), txnAt(0.1, 6, step{List: one}, step{Key: 1, Put: 2})}},
		{"append", "G-single", "$1 precedes $0, because it read k1 without the element 2, which the other appended",
			ops{txnAt(0, 5, step{Put: 1}, step{Key: 1, Put: 2}), txnAt(1, 5, step{List: one}, step{Key: 1})}},
		{"append", "G2", "$0 precedes $1, because it read k1 without the element 2", ops{
			txnAt(0, 5, step{Put: 1}, step{Key: 1}), txnAt(0.1, 6, step{Key: 1, Put: 2}, step{Key: 2}),
			txnAt(0.2, 7, step{Key: 2, Put: 3}, step{}),
		}},
		{"append", "G0-revision", "it took effect at revision 5, and the other at revision 6",
			ops{txnAt(0, 6, step{Put: 1}), txnAt(0.1, 5, step{Put: 2, List: one})}},
		{"append", "G1c-revision", "it appended 1 to k0", ops{txnAt(0, 6, step{Put: 1}), txnAt(0.1, 5, step{List: one})}},
		{"append", "G-single-revision", "without the element 1", ops{txnAt(0, 5, step{Put: 1}), txnAt(1, 6, step{})}},
		{"append", "incompatible-order", "position 1 of k0 holds 2 for operation $1, but 1 for operation $0",
			ops{txnAt(0, 5, step{Put: 1}), txnAt(1, 6, step{Put: 2})}},
		{"append", "duplicate", "operation $1 found the element 1 twice",
			ops{txnAt(0, 5, step{Put: 1}), txnAt(1, 6, step{List: []int{1, 1}})}},
		{"append", "garbage", "operation $0 saw the value 1", ops{txnAt(0, 5, step{List: one})}},
		{"append", "aborted-read", "operation $0, failed",
			ops{ended(history.Fail, txnAt(0, 0, step{Put: 1})), txnAt(1, 5, step{List: one})}},
		{"append", "future-read", "before operation $1 began", ops{txnAt(0, 5, step{List: one}), txnAt(1, 5, step{Put: 1})}},

		{"set", "stale", "operation $2 read the set without the element 1",
			ops{ended(history.Info, add), opAt(1, "read", value{List: one}), read(2, 0)}},
		{"set", "lost", "operation $0, which added it", ops{add, final}},
		{"set", "applied-twice", "operation $1 found", ops{add, opAt(1, "read", value{List: one, Twice: one})}},
		{"set", "garbage", "no operation wrote it", ops{opAt(1, "read", value{List: one})}},
		{"set", "aborted-read", "operation $0, failed", ops{ended(history.Fail, add), opAt(1, "read", value{List: one})}},
		{"set", "future-read", "before operation $1 began", ops{opAt(0, "read", value{List: one}), opAt(1, "add", value{Value: 1})}},

		{"watch", "duplicate", "operation $1 received revision 5 twice", ops{put(0, 1, 5), watch(1, events{five, five})}},
		{"watch", "duplicate", "watched from revision 6, but received revision 5", ops{put(0, 1, 5), watch(6, events{five})}},
		{"watch", "disorder", "operation $2 received revision 5 after revision 6",
			ops{put(0, 1, 5), put(1, 2, 6), watch(1, events{six, five})}},
		{"watch", "missed", "not revision 5, which operation $0 created",
			ops{put(0, 1, 5), watch(1, events{{Revision: 6, Value: 9}})}},
		{"watch", "diverged", "operation $2 saw the value 2 at revision 5, but operation $0 has the value 1 at revision 5",
			ops{put(0, 1, 5), put(1, 2, 6), watch(1, events{{Revision: 5, Value: 2}})}},
		{"watch", "diverged", "but operation $1 has the value 1 at revision 5",
			ops{ended(history.Info, write(0, 1)), opAt(1, "read", value{Events: events{five}}), watch(6, events{{Revision: 6, Value: 1}})}},
		{"watch", "false-compaction", "which does not affect it", ops{opAt(0, "watch", value{From: 5, Compacted: 4})}},
		{"watch", "false-compaction", "which was never requested", ops{opAt(0, "watch", value{From: 5, Compacted: 6})}},
		{"watch", "garbage", "operation $0 saw the value 1", ops{watch(1, events{five})}},
		{"watch", "aborted-read", "operation $0, failed", ops{ended(history.Fail, write(0, 1)), watch(1, events{five})}},
		{"watch", "future-read", "before operation $1 began", ops{watch(1, events{five}), put(4, 1, 5)}},

		{"lease", "early", "gone 500ms before the end of the 2s that operation $0 had promised",
			ops{opAt(0, "grant", value{TTL: 2}), read(1, 0)}},
		{"lease", "revived", "although it began after operation $1 had found it gone",
			ops{opAt(0, "grant", value{TTL: 1}), read(2, 0), read(3, 1)}},
		{"lease", "renewed", "500ms after operation $1 had shown its end",
			ops{opAt(0, "grant", value{TTL: 9}), opAt(1, "revoke", value{}), opAt(2, "renew", value{TTL: 9})}},

		{"lock", "recreated", "after operation $0 had released it", ops{opAt(0, "release", value{}), read(1, 1)}},
		{"lock", "reverted", "after operation $0 had proclaimed 2", ops{opAt(0, "proclaim", value{Value: 2}), read(1, 1)}},
	}
}

// report checks the anomaly amid hundreds of harmless operations, on its key and on others. It returns the
// test's directory and the ID of the anomaly's section of the timeline.
func (p plantedAnomaly) report(t *testing.T) (dir, id string) {
	t.Helper()
	name := strings.Replace(p.checker, "revisions", "register", 1)
	ops := slices.Clone(p.ops)
	for i := range 400 {
		noise := ended(history.Fail, opAt(0.01*float64(i+1), "read", value{}))
		noise.Value.Key += i % 2
		ops = append(ops, noise)
	}
	for i := range ops {
		ops[i].Workload = name
	}

	test := planned(t, 3, 1)
	test.Workloads = []string{name}
	dir = storeHistory(t, Store(t.TempDir()), test, time.Now(), ops)
	copy(p.ops, ops)
	for _, c := range mustCheck(t, dir).Results.Checkers {
		for i, a := range c.Anomalies {
			if c.Checker == p.checker && a.Kind == p.kind {
				return dir, fmt.Sprintf("%s-%d", c.Checker, i)
			}
		}
	}
	t.Fatal("the anomaly was not found")
	return "", ""
}

func TestTimelineMarksAndExplainsEveryKindOfAnomaly(t *testing.T) {
	markedBox := regexp.MustCompile(`marked"[^>]*><[^>]*>(\d+)`)
	for _, p := range plantedAnomalies() {
		t.Run(p.checker+"/"+p.kind, func(t *testing.T) {
			dir, id := p.report(t)
			_, section, _ := strings.Cut(readPage(t, dir, "timeline.html"), `id="`+id+`"`)
			section, _, _ = strings.Cut(section, ` id="`)

			var got, want []string
			for _, match := range markedBox.FindAllStringSubmatch(section, -1) {
				got = append(got, match[1])
			}
			for i, op := range p.ops {
				want = append(want, fmt.Sprint(op.Index))
				p.why = strings.ReplaceAll(p.why, fmt.Sprint("$", i), want[i])
			}
			if p.kind == "revived" || p.kind == "renewed" {
				want = want[1:] // The grant is no part of the contradiction.
			}
			if !slices.Equal(got, want) {
				t.Errorf("the marked operations are %v, want %v", got, want)
			}
			if strings.Contains(section, "#2") {
				t.Error("the section has operations on another key")
			}
			wantText(t, section, p.why)
		})
	}
}

func TestEveryRegisterWithAnomalyLinksToItsOwnVisualization(t *testing.T) {
	var ops []history.Op
	for key := 1; key <= 3; key++ {
		for _, op := range []history.Op{opAt(0, "write", value{Value: 70 + key}), opAt(1, "read", value{})} {
			op.Workload, op.Value.Key = "register", key
			ops = append(ops, op)
		}
	}
	dir := storeHistory(t, Store(t.TempDir()), planned(t, 3, 1), time.Now(), ops)
	mustCheck(t, dir)

	links := regexp.MustCompile(`linear-[^"]+`).FindAllString(readPage(t, dir, "timeline.html"), -1)
	if len(links) != 3 {
		t.Fatalf("the timeline links to %v, want three visualizations", links)
	}
	for i, link := range links {
		wantText(t, readPage(t, dir, link), fmt.Sprintf("write #%d 7%[1]d", i+1), fmt.Sprintf("read #%d empty", i+1))
	}
}

func TestSingleThingsAreCountedInTheSingular(t *testing.T) {
	var ops []history.Op
	for name, op := range map[string]history.Op{
		"register": opAt(0, "write", value{Value: 1}),
		"set":      opAt(0, "add", value{Value: 1}),
		"txn":      txnAt(0, 5, history.Step{Put: 1}),
		"watch":    opAt(0, "watch", value{Events: make([]history.Event, 1)}),
	} {
		op.Workload = name
		ops = append(ops, op)
	}
	dir := storeHistory(t, Store(t.TempDir()), planned(t, 3, 1), time.Now(), append(ops, faultHistory()...))
	mustCheck(t, dir)
	wantText(t, readPage(t, dir, ReportFile),
		">1 register<", ">1 element,", ">1 group ", ">1 event in 1 watch,", ">1 response<", ">1 fault<", ">1 comparison ")
}
