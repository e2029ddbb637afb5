package jepsen

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
)

// faultHistory returns a complete history, in which a fault is injected at 1 s, healed at 2.5 s and
// recovered from at 3.5 s.
func faultHistory() []history.Op {
	var ops []history.Op
	for i, f := range []string{opStart, opHeal, opRead} {
		ops = append(ops, opAt(float64(i+1), f, value{Fault: "kill leader"}))
	}
	ops = append(ops, opAt(4, "read", value{}), opAt(5, opCompare, value{}))
	for i := range ops {
		ops[i].Process = history.Nemesis
	}

	final := &ops[3]
	final.Process, final.Workload, final.Final = 0, "lease", true
	return ops
}

// storeBoth checks a complete test of etcd-dv, and one of stock etcd with the given history.
func storeBoth(t *testing.T, s Store, ofStock []history.Op) (dv, stock Entry) {
	now := time.Now()
	test := planned(t, 3, 1, "kill")
	dv = mustCheck(t, storeHistory(t, s, test, now, faultHistory()))
	test.Transport = Stock
	return dv, mustCheck(t, storeHistory(t, s, test, now, ofStock))
}

// After Ctrl-C, the remaining operations fail. After SIGKILL, they are missing.
func TestInterruptedTestSaysSoAndIsNeitherComparedNorReused(t *testing.T) {
	for n := 1; n <= len(faultHistory()); n++ {
		canceled := faultHistory()
		for i := n; i < len(canceled); i++ {
			canceled[i].Type, canceled[i].Error = history.Info, "read through m1: context canceled"
		}

		for _, ops := range [][]history.Op{canceled, faultHistory()[:n]} {
			s := Store(t.TempDir())
			dv, stock := storeBoth(t, s, ops)
			page := readPage(t, stock.Dir, ReportFile)
			_, reused := s.FindCompleted(stock.Test)

			complete := n == len(canceled)
			for fact, got := range map[string]bool{
				"it is reused":                reused,
				"its page looks complete":     !strings.Contains(page, "incomplete"),
				"its page has a comparison":   strings.Contains(page, "<th>dv, 3 members"),
				"the other page refers to it": strings.Contains(readPage(t, dv.Dir, ReportFile), "stock"),
			} {
				if got != complete {
					t.Errorf("after %d of %d operations, %s: %v", n, len(ops), fact, got)
				}
			}
			if got := strings.Contains(page, "<td>2.5") || strings.Contains(page, "<td>3.5"); got != (n >= 3) {
				t.Errorf("after %d of %d operations, the page says that the fault has ended: %v", n, len(ops), got)
			}
		}
	}
}

func TestFailureToRecoverIsShownAndCompared(t *testing.T) {
	ops := faultHistory()
	ops[2].Type, ops[2].Error = history.Info, "no leader"
	dv, stock := storeBoth(t, Store(t.TempDir()), ops)

	wantText(t, readPage(t, stock.Dir, ReportFile), "not recovered: no leader")
	wantText(t, readPage(t, dv.Dir, ReportFile), "<th>stock, 3 members", ", not completed")
}

func TestEditForReplayDoesNotRelabelResults(t *testing.T) {
	s := Store(t.TempDir())
	e, _ := storeBoth(t, s, nil)
	edited := *e.Test
	edited.Rate = 777
	if err := WriteJSON(filepath.Join(e.Dir, testFile), edited); err != nil {
		t.Fatal(err)
	}

	if _, reused := s.FindCompleted(&edited); reused {
		t.Error("the edited test counts as completed")
	}
	mustCheck(t, e.Dir)
	wantText(t, readPage(t, e.Dir, ReportFile), "--rate 100 ")
	if replayed, err := ReadTest(e.Dir); err != nil || replayed.Rate != edited.Rate {
		t.Errorf("ReadTest() = %+v, %v; want the edited test", replayed, err)
	}
}

func TestStoreNeedsOnlyDescriptionsAndHistories(t *testing.T) {
	dv, stock := storeBoth(t, Store(t.TempDir()), faultHistory())
	for _, e := range []Entry{dv, stock} {
		files, err := os.ReadDir(e.Dir)
		for _, f := range files {
			if f.Name() != testFile && f.Name() != HistoryFile {
				err = errors.Join(err, os.Remove(filepath.Join(e.Dir, f.Name())))
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	mustCheck(t, dv.Dir)
	mustCheck(t, stock.Dir)
	wantText(t, readPage(t, dv.Dir, ReportFile), "the same schedule on stock")
}
