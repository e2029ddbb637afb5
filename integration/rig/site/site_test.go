//go:build e2e

package site

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// describeProcess returns the command line and the cgroups of a host's member.
func describeProcess(t *testing.T, h *Host) (text string) {
	for _, name := range []string{"cmdline", "cgroup"} {
		content, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", h.Member().Pid(), name))
		check(t, err)
		text += string(content)
	}
	return text
}

func TestEveryMemberOfAHostGetsItsFlagsAndEquipment(t *testing.T) {
	testenv.Require(t, testenv.Bridges()...)
	testenv.Require(t, testenv.CPULimits()...)
	binary, err := cluster.Build(t.Context(), cluster.EtcdDV)
	check(t, err)

	dir := testenv.ShortTempDir(t)
	logs := t.TempDir()
	s, err := Open(t.Context(), Config{
		Cluster: cluster.Config{Size: 3},
		TempDir: dir,
		Server:  Server{Path: binary, HostArgs: PriorityArgs([]int{7, -3})},
		Needs:   Links | MemoryDisks | SyncGates | CPUGroups,
		Log:     func(member string) string { return filepath.Join(logs, member) },
	})
	check(t, err)

	second := s.Hosts[1]
	oldID := second.ID()
	if err := s.Remove(t.Context(), second); err != nil || second.Member() != nil {
		t.Errorf("Remove() = %v, and left the member %v", err, second.Member())
	}
	if err := s.Add(t.Context(), second); err != nil || second.ID() == oldID {
		t.Errorf("Add() = %v with the ID %x, want a new member", err, second.ID())
	}

	for i, want := range []string{"--dv-leader-priority=7", "--dv-leader-priority=-3", "m3"} {
		got := describeProcess(t, s.Hosts[i])
		if !strings.Contains(got, want) || !strings.Contains(got, fmt.Sprint("/raftdv-", os.Getpid())) {
			t.Errorf("the member on host %d lacks %s or its cgroup: %q", i, want, got)
		}
	}
	if _, _, err := Elected(t.Context(), s.Hosts); err != nil {
		t.Error(err)
	}

	// Faults that are in force must not keep anything behind.
	second.Syncs.Stall()
	check(t, second.MemoryDisk.Fill())
	check(t, s.Close())
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the site has left %v", left)
	}
	if kept, _ := os.ReadDir(logs); len(kept) != 4 {
		t.Errorf("got the logs %v, want those of four members", kept)
	}
}

func TestSiteThatCannotStartLeavesNothingBehind(t *testing.T) {
	testenv.Require(t, testenv.Bridges()...)
	dir := testenv.ShortTempDir(t)

	_, err := Open(t.Context(), Config{
		Cluster: cluster.Config{Size: 3},
		TempDir: dir,
		Server:  Server{Path: "/bin/false"},
		Needs:   Links | MemoryDisks,
	})
	if left, _ := os.ReadDir(dir); err == nil || len(left) > 0 {
		t.Errorf("Open() = %v and left %v, want an error and no files", err, left)
	}
}
