package simulate

import "github.com/raftdv/dv/internal/core/datacheck"

// This file runs the data check on the members' registers. All members are honest, so it must find
// nothing (invariant I1), and in particular no member unfit (invariant I5).

const checkI1 = "I1"

// updateDataCheck passes the digests of the node's registers to its engine if that is due.
func (n *node) updateDataCheck() {
	if now := n.instant(); n.features.DataCheck.Due(now) {
		n.features.DataCheck.Update(now, datacheck.Local{History: n.history})
	}
}

func (n *node) checkData() {
	for _, f := range n.features.DataCheck.Findings() {
		n.c.fail(checkI1, "%s reports that the data of %s is wrong: %+v", n.m.id, f.Member, f)
	}
}
