package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/raftdv/dv/internal/adminclient"
	"github.com/raftdv/dv/internal/sidecar"
)

func fetchSidecarState(ctx context.Context, a *adminclient.Client, endpoint string) (*sidecar.State, error) {
	page, err := a.Get(ctx, endpoint, sidecar.StatePath)
	if err != nil {
		return nil, err
	}
	s := new(sidecar.State)
	if err := json.Unmarshal(page, s); err != nil {
		return nil, fmt.Errorf("it answered something that is no state: %w: use the raftdv that belongs to the observer's version", err)
	}
	return s, nil
}

func writeSidecar(w io.Writer, endpoint string, s *sidecar.State) {
	fmt.Fprintf(w, "observer of %s at %s\n", s.Name, endpoint)
	line := func(format string, args ...any) { fmt.Fprintf(w, "  "+format+"\n", args...) }
	if s.Member != "" {
		line("member %s of cluster %s; term %d, %s leads", s.Member, s.Cluster, s.Term, cmp.Or(s.Leader, "nobody"))
	}
	if s.Ready {
		line("ready")
	} else {
		line("not ready: %s", s.WhyNotReady)
	}
	if s.DryRun {
		line("dry run: it tells no member to campaign")
	}
	line("observers heard: %s", cmp.Or(strings.Join(s.Heard, ", "), "none"))
	if len(s.NotHeard) > 0 {
		line("observers not heard: %s; the log says why", strings.Join(s.NotHeard, ", "))
	}
	if s.SeesDisk {
		line("sees the disk")
	} else {
		line("does not see the disk: %s", s.WhyNotDisk)
	}
	line("leaders lost: %d; posts: %d sent, %d in a dry run, %d needless, %d failed", s.LeadersLost, s.Posts.Sent, s.Posts.DryRun, s.Posts.Needless, s.Posts.Failed)
}
