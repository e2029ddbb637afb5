//go:build e2e

package etcddv

import (
	"regexp"
	"strings"
	"testing"
)

// reportSeparator precedes and follows each report of the race detector.
const reportSeparator = "=================="

// These expressions match the two accesses of a race in etcd itself. When a member applies a snapshot,
// authStore.Recover replaces the store's backend without a lock, while permission checks read that
// field and the new backend. All these accesses are in etcd's own code, and stock etcd makes them too.
var (
	authBackendWrite = regexp.MustCompile(`[Ww]rite at .*:\n +go\.etcd\.io/etcd/server/v3/auth\.\(\*authStore\)\.Recover\(\)`)
	authBackendRead  = regexp.MustCompile(`[Rr]ead at .*:\n +go\.etcd\.io/etcd/server/v3/auth\.\(\*authStore\)\.`)

	newBackendWrite = regexp.MustCompile(`[Ww]rite at .*:\n +go\.etcd\.io/etcd/server/v3/storage/schema\.NewAuthBackend\(\)`)
	newBackendRead  = regexp.MustCompile(`[Rr]ead at .*:\n +go\.etcd\.io/etcd/server/v3/storage/schema\.\(\*authBackend\)\.`)
)

// raceReports splits the output of the race detector into reports, and omits those of the race in
// etcd's auth store.
func raceReports(output string) (reports []string) {
	for report := range strings.SplitSeq(output, reportSeparator) {
		onField := authBackendWrite.MatchString(report) && authBackendRead.MatchString(report)
		onBackend := newBackendWrite.MatchString(report) && newBackendRead.MatchString(report)
		inStockEtcd := onField || onBackend
		if !inStockEtcd && strings.TrimSpace(report) != "" {
			reports = append(reports, report)
		}
	}
	return reports
}

func TestOnlyTheRaceInEtcdAuthStoreIsIgnored(t *testing.T) {
	const (
		recovery = "go.etcd.io/etcd/server/v3/auth.(*authStore).Recover()"
		check    = "go.etcd.io/etcd/server/v3/auth.(*authStore).IsAdminPermitted()"
		create   = "go.etcd.io/etcd/server/v3/storage/schema.NewAuthBackend()"
		use      = "go.etcd.io/etcd/server/v3/storage/schema.(*authBackend).ReadTx()"
		hook     = "github.com/raftdv/dv/raftdv/etcdhook/hooks.Propose()"
	)
	report := func(writer, reader string) string {
		return reportSeparator + "\nWARNING: DATA RACE\n" +
			"Write at 0x00c00013f110 by goroutine 252:\n  " + writer + "\n\n" +
			"Previous read at 0x00c00013f110 by goroutine 706:\n  " + reader + "\n" +
			reportSeparator + "\n"
	}

	for name, c := range map[string]struct {
		output string
		want   int
	}{
		"the race in etcd":         {output: report(recovery, check), want: 0},
		"the same on the backend":  {output: report(create, use), want: 0},
		"a hook reads the backend": {output: report(create, hook), want: 1},
		"a hook reads":             {output: report(recovery, hook), want: 1},
		"a hook writes":            {output: report(hook, check), want: 1},
		"a hook that etcd calls":   {output: report(hook+"\n  "+recovery, check), want: 1},
		"a second race in one log": {output: report(recovery, check) + report(hook, hook), want: 1},
	} {
		if got := raceReports(c.output); len(got) != c.want {
			t.Errorf("%s: got the reports %q, want %d", name, got, c.want)
		}
	}
}
