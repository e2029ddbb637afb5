package main

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

func TestDetailsNameOverruledPeers(t *testing.T) {
	s := &status.Member{DataCheck: &status.DataCheck{OverruledPeers: []fabric.MemberID{3}}}
	const want = "overruled peers, which serve clients even if they are diverged: 3"
	if lines := dataCheckText(s, time.Now()); !slices.Contains(lines, want) {
		t.Errorf("got %q, want the line %q", lines, want)
	}
}
