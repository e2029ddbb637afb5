//go:build e2e

package scenario

import (
	"os"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
)

// requireVerifiedBeforeServing requires that m has served clients only after the comparison of its data, which
// has ended its wait.
func (s *restoreCluster) requireVerifiedBeforeServing(m *cluster.Member) {
	s.Helper()
	s.must(m.WaitReady(s.ctx))
	log, err := os.ReadFile(m.LogPath())
	s.must(err)

	before, _, served := strings.Cut(string(log), logServing)
	if !served || !strings.Contains(before, logVerified) || len(cluster.Findings(log)) > 0 {
		s.Errorf("%s has served clients unverified, or has findings:\n%s", m.Name, m.LogTail())
	}
}

func TestRestoredClusterServesOnceVerified(t *testing.T) {
	for name, tc := range map[string]struct{ stock, absent int }{
		"complete":          {},
		"one absent":        {absent: 1},
		"one stock member":  {stock: 1},
		"two stock members": {stock: 2},
	} {
		t.Run(name, func(t *testing.T) {
			s := newRestoreCluster(t)
			backup := s.backup()
			members := s.c.Members()
			for i, m := range members {
				s.restore(m, backup)
				if i < tc.stock {
					m.SetBinary(build(t, cluster.Etcd))
				}
			}

			s.start(members[tc.absent:]...)
			for _, m := range members[tc.absent+tc.stock:] {
				s.requireVerifiedBeforeServing(m)
			}

			s.start(members[:tc.absent]...)
			s.requireAgreement(members[tc.stock:]...)
		})
	}
}

func TestRestoredSingleMemberServesOnceVerified(t *testing.T) {
	c, err := cluster.New(t.Context(), cluster.Config{Binary: build(t, cluster.EtcdDV), Size: 1})
	must(t, err)
	t.Cleanup(c.Close)
	m := c.Members()[0]
	s := &restoreCluster{T: t, ctx: t.Context(), c: c}

	s.must(write(s.ctx, m, 5))
	backup, err := fault.SaveSnapshot(s.ctx, c, m)
	s.must(err)
	s.restore(m, backup)
	s.start(m)
	s.requireVerifiedBeforeServing(m)
}
