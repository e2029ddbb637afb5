package etcdhook

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"go.etcd.io/etcd/server/v3/config"
)

func TestStartCommitsAllMemberChangesButTheLast(t *testing.T) {
	const start = 10
	for _, c := range []struct {
		log          string
		commit, want uint64
	}{
		{log: "", commit: 10, want: 10},
		{log: "ppp", commit: 11, want: 11},
		{log: "pmp", commit: 10, want: 10},
		{log: "pmpmp", commit: 10, want: 12},
		{log: "mnmpm", commit: 11, want: 13},
		{log: "mpmpp", commit: 14, want: 14},
	} {
		if got := StartCommit(logAfter(start, c.log), c.commit); got != c.want {
			t.Errorf("StartCommit(%q, %d) = %d, want %d", c.log, c.commit, got, c.want)
		}
	}
}

func memberConfig(t *testing.T) (cfg config.ServerConfig, forced string, logs *observer.ObservedLogs) {
	core, logs := observer.New(zap.WarnLevel)
	cfg = config.ServerConfig{DataDir: t.TempDir(), Logger: zap.New(core)}
	if err := os.Mkdir(cfg.MemberDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	return cfg, filepath.Join(cfg.MemberDir(), forcedFile), logs
}

func TestForcedStartIsRefusedOnlyIfFlagWasLeftSetWhileMembersWereAdded(t *testing.T) {
	cfg, _, _ := memberConfig(t)
	for _, step := range []struct {
		what    string
		force   bool
		members []uint64
		refused bool
	}{
		{what: "an ordinary start", members: []uint64{1, 2, 3}},
		{what: "the first forced start", force: true, members: []uint64{1, 2, 3}},
		{what: "another after a crash", force: true, members: []uint64{1, 2, 3}},
		{what: "another while alone", force: true, members: []uint64{1}},
		{what: "another with a new member", force: true, members: []uint64{1, 4}, refused: true},
		{what: "its repetition", force: true, members: []uint64{1, 4}, refused: true},
		{what: "a start without the flag", members: []uint64{1, 4}},
		{what: "a second recovery", force: true, members: []uint64{1, 4}},
	} {
		cfg.ForceNewCluster = step.force
		if err := CheckForced(cfg, step.members); (err != nil) != step.refused {
			t.Fatalf("%s returned %v, want a refusal: %v", step.what, err, step.refused)
		}
	}
}

func TestForcedFileOfLaterVersionIsReportedAndKept(t *testing.T) {
	const later = `{"version":2,"members":"a new type"}`
	cfg, path, logs := memberConfig(t)
	if err := os.WriteFile(path, []byte(later), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, cfg.ForceNewCluster = range []bool{true, false} {
		if err := CheckForced(cfg, []uint64{1, 2}); err != nil {
			t.Error(err)
		}
		if text, _ := os.ReadFile(path); string(text) != later {
			t.Errorf("the file has become %q", text)
		}
	}

	warnings := logs.All()
	if len(warnings) != 2 || !strings.Contains(warnings[0].ContextMap()["error"].(string), "version 2") {
		t.Errorf("logged %v, want two warnings that name the version", warnings)
	}
}
