package jepsen

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

// releasedEntry returns the only test of a sample store, which lacks the pages that a check writes anew.
func releasedEntry(t *testing.T) Entry {
	t.Helper()
	archive, err := zip.OpenReader("testdata/released.zip")
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	dir := t.TempDir()
	if err := os.CopyFS(dir, archive); err != nil {
		t.Fatal(err)
	}

	entries := Store(dir).Entries()
	if len(entries) != 1 || entries[0].Results == nil {
		t.Fatalf("the store has the entries %+v, want one with results", entries)
	}
	return entries[0]
}

// contains reports whether a decoded JSON value equals stored, except for further keys in its objects.
func contains(value, stored any) bool {
	switch stored := stored.(type) {
	case map[string]any:
		object, _ := value.(map[string]any)
		for key := range stored {
			if !contains(object[key], stored[key]) {
				return false
			}
		}
		return true
	case []any:
		list, _ := value.([]any)
		return slices.EqualFunc(list, stored, contains)
	}
	return value == stored
}

// checkComplete fails the test unless v has everything that is in the stored JSON.
func checkComplete(t *testing.T, v any, stored []byte) {
	t.Helper()
	encoded, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}

	var got, want any
	if json.Unmarshal(encoded, &got) != nil || json.Unmarshal(stored, &want) != nil || !contains(got, want) {
		t.Fatalf("read %s\nfrom %s", encoded, stored)
	}
}

func TestReleasedStoreStaysReadable(t *testing.T) {
	e := releasedEntry(t)
	checkComplete(t, e.Test, []byte(readPage(t, e.Dir, "test.json")))
	checkComplete(t, e.Results, []byte(readPage(t, e.Dir, "results.json")))

	var order orderRecord
	if err := ReadJSON(filepath.Join(e.Dir, orderFile), &order); err != nil {
		t.Fatal(err)
	}
	checkComplete(t, order, []byte(readPage(t, e.Dir, "order.json")))
}

func TestReleasedHistoryStaysReadable(t *testing.T) {
	file := []byte(readPage(t, releasedEntry(t).Dir, "history.jsonl"))
	ops, err := history.Read(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	lines := slices.Collect(bytes.Lines(file))
	if len(lines) != 2*len(ops) {
		t.Fatalf("%d lines yield %d operations", len(lines), len(ops))
	}

	// An operation has the index of its invocation, and the other fields of its completion.
	for _, op := range ops {
		process, _ := json.Marshal(op.Process)
		isOwn := func(line []byte) bool { return bytes.Contains(line, []byte(`"process":`+string(process)+`,`)) }
		next := op.Index + 1

		completion := struct {
			history.Op
			Time int64 `json:"time"`
		}{*op, int64(op.End)}
		completion.Index = next + slices.IndexFunc(lines[next:], isOwn)
		checkComplete(t, completion, lines[completion.Index])
	}
}

func TestCheckOfReleasedHistoryRepeatsItsResults(t *testing.T) {
	e := releasedEntry(t)
	want := e.Results
	got := mustCheck(t, e.Dir).Results

	if got.Verdict != want.Verdict || !got.Complete || !maps.Equal(got.Ops, want.Ops) {
		t.Errorf("the results are %+v, want %+v", got, want)
	}
	if !reflect.DeepEqual(got.Faults, want.Faults) || got.BaselineGap != want.BaselineGap {
		t.Errorf("the faults are %+v with a baseline of %v, want %+v", got.Faults, got.BaselineGap, want.Faults)
	}
	for _, c := range want.Checkers {
		agrees := func(r workload.Result) bool { return r.Checker == c.Checker && r.Verdict == c.Verdict }
		if !slices.ContainsFunc(got.Checkers, agrees) {
			t.Errorf("the checker %s no longer finds the history %v: %+v", c.Checker, c.Verdict, got.Checkers)
		}
	}
}
