package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/raftdv/dv/internal/ops/sidecar"
)

func writeSidecar(w io.Writer, endpoint string, s *sidecar.State) {
	fmt.Fprintf(w, "sidecar for %s at %s\n", s.Name, endpoint)
	line := func(format string, args ...any) { fmt.Fprintf(w, "  "+format+"\n", args...) }

	if s.Member != "" {
		line("member %s of cluster %s; term %d, leader %s", s.Member, s.Cluster, s.Term, cmp.Or(s.Leader, "none"))
	}
	if s.Ready {
		line("ready")
	} else {
		line("not ready: %s", s.NotReadyReason)
	}
	if s.DryRun {
		line("dry run: the member is never asked to campaign")
	}

	line("reachable sidecars: %s", cmp.Or(strings.Join(s.Reachable, ", "), "none"))
	if len(s.Unreachable) > 0 {
		line("unreachable sidecars: %s; see the log for details", strings.Join(s.Unreachable, ", "))
	}

	if s.DiskMonitoring {
		line("disk monitoring: enabled")
	} else {
		line("disk monitoring: unavailable: %s", s.DiskMonitoringError)
	}

	requests := s.CampaignRequests
	line("leader failures: %d; campaign requests: %d sent, %d skipped in dry run, %d unnecessary, %d failed",
		s.LeadersLost, requests.Sent, requests.DryRun, requests.Unnecessary, requests.Failed)
}
