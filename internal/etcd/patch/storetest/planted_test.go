//go:build patched && long

package storetest

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/plant"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

func TestComparisonWithEtcdsStoreDetectsPlantedBugs(t *testing.T) {
	modfile, err := filepath.Abs("../../../../.build/go.mod")
	if err != nil {
		t.Fatal(err)
	}
	dir, err := toolchain.Go(t.Context(), ".", "list", "-modfile", modfile, "-f", "{{.Dir}}", "go.etcd.io/etcd/server/v3/storage/mvcc")
	if err != nil {
		t.Fatal(err)
	}

	const (
		random  = "TestRandomRequestsGiveTheResultsOfEtcdsStore"
		long    = "TestLongHistoryGivesTheResultsOfEtcdsStore"
		unusual = "TestUnusualRecordsAreIndexedAsByEtcd"
		watches = "TestRandomWatchesGetTheEventsOfEtcdsStore"
		racing  = "TestWatchersMissNothingWhileTheStoreIsWrittenAndCompacted"
		paused  = "TestNothingWaitsForTheScanOfAHistory"
		stalled = "TestStalledClientIsServedAtEtcdsPace"
	)
	for name, bug := range map[string]struct{ test, file, old, new string }{
		"a deleted key keeps its lease":   {random, "dv_rebuild.go", "delete(s.leases, string(kv.Key))", ""},
		"a key forgets its version":       {random, "dv_rebuild.go", "r.revision, r.version)", "r.revision, 1)"},
		"a lone tombstone is a put":       {random, "dv_rebuild.go", "ki.restoreTombstone(", "ki.put("},
		"a key keeps its first hash":      {random, "dv_rebuild.go", "ki.dvHash = r.hash", "ki.dvHash = cmp.Or(ki.dvHash, r.hash)"},
		"a batch hides earlier ones":      {long, "dv_rebuild.go", "if !replaced {", "if _ = replaced; true {"},
		"a record between chunks is lost": {long, "dv_rebuild.go", "next.Sub++", "next.Sub += 2"},
		"an unknown field ends a record":  {unusual, "dv_decode.go", "return dvDecodeUnusual(encoded, kv)", "return nil"},
		"a deleted key is listed":         {random, "dv_index.go", "len(ki.generations) == 1 && ", ""},
		"a later change is listed":        {random, "dv_index.go", " && ki.modified.Main <= at", ""},
		"a long range has no end":         {random, "dv_index.go", "stop = ki\n", ""},

		"a full batch skips the rest":      {watches, "dv_pass.go", "w.minRev = batch.moreRev", "_ = batch"},
		"a full stream loses a batch":      {watches, "dv_pass.go", "victims[w] = batch", "victims[w] = &eventBatch{}"},
		"a compaction is overlooked":       {watches, "dv_pass.go", "w.minRev < p.compactMainRev", "w.minRev < p.compactMainRev-1"},
		"a watcher gets earlier events":    {watches, "dv_history.go", "event.Kv.ModRevision >= need.from", "true"},
		"a late watcher is never reached":  {watches, "dv_history.go", "s.waiting[0].from < end", "s.waiting[0].from == s.next"},
		"committed records are repeated":   {stalled, "dv_history.go", "range dvCountUnique(revisions)", "range revisions"},
		"a watcher is synced too early":    {watches, "dv_pass.go", "if w.minRev > p.currentRev {", "if true {"},
		"recent revisions have a gap":      {paused, "dv_pass.go", "case p.scan.next < p.compactMainRev:", "case false:"},
		"a canceled watcher is served":     {paused, "dv_pass.go", "!lags || w.minRev", "!lags && w.minRev"},
		"a watcher is served twice":        {paused, "dv_pass.go", " || w.minRev != need.from", ""},
		"a batch that is too large is cut": {watches, "dv_pass.go", "w.dv.awaitsTick = need.room < 0", ""},
		"recent revisions are skipped":     {racing, "dv_pass.go", "tx.RLock()", "tx.RLock()\np.scan.next++"},
		"a slow client is hurried":         {stalled, "dv_pass.go", "len(w.ch) > 0 || compacted", "compacted"},
	} {
		t.Run(name, func(t *testing.T) {
			edit := plant.Edit{File: filepath.Join(strings.TrimSpace(string(dir)), bug.file), Old: bug.old, New: bug.new}
			out := plant.GoTest(t, []plant.Edit{edit}, "-modfile", modfile, "-tags=patched", "-failfast", "-run=^"+bug.test+"$", ".")
			if !strings.Contains(out, "--- FAIL: "+bug.test) {
				t.Errorf("%s did not fail with the planted bug:\n%s", bug.test, out)
			}
		})
	}
}
