package dbcheck

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// recent is enough data to push everything before it out of the recent changes.
var recent = strings.Repeat("r", recentRevisions)

func TestMemberExitsOnlyIfRestoredAndMajorityAgreesOnOtherData(t *testing.T) {
	type specs = []memberSpec
	has := func(data string) memberSpec { return memberSpec{data: data} }
	restored := func(data string) memberSpec { return memberSpec{data: data, restored: true} }
	stock := func(data string) memberSpec { return memberSpec{data: data, stock: true} }
	rolledBack := memberSpec{data: "x", rolledBack: true}
	down := memberSpec{down: true}

	// The outcome is that of the first member.
	for want, cases := range map[string]map[string]specs{
		"is silent": {
			"all equal":         {has("a"), has("a"), has("a")},
			"a peer is down":    {has("a"), has("a"), down},
			"all were restored": {restored("a"), restored("a"), restored("a")},
		},
		"reports": {
			"three revisions":              {has("abc"), has("ab"), has("a")},
			"the only complete member":     {has("abc"), has("a"), has("a")},
			"part of the majority":         {has("a"), has("a"), has("abc")},
			"left out of a restore":        {{data: "ab", otherLog: true}, has("a"), has("a")},
			"two voters":                   {restored("x"), has("a")},
			"needed for the quorum":        {restored("x"), down, has("a")},
			"two were restored":            {restored("x"), restored("x"), has("a")},
			"three snapshots":              {restored("a"), restored("ab"), restored("abc")},
			"peers differ in revision":     {rolledBack, has("a"), has("ab")},
			"peers differ in value":        {restored("x"), has("a"), has("b")},
			"peers differ in an old value": {restored("x" + recent), has("a" + recent), has("b" + recent)},
			"peers differ in their logs":   {restored("x"), {data: "a", otherLog: true}, has("a")},
			"peers were restored":          {rolledBack, restored("a"), restored("a")},
			"stock peers differ in value":  {restored("x"), stock("a"), stock("b")},
			"a stock peer lacks a write":   {restored("x"), stock("a"), stock("ab")},
			"two against two":              {restored("x"), has("a"), has("a"), has("b"), has("b")},
		},
		"exits": {
			"restored":         {restored("x"), has("a"), has("a")},
			"rolled back":      {rolledBack, has("a"), has("a")},
			"an old value":     {restored("x" + recent), has("a" + recent), has("a" + recent)},
			"another snapshot": {restored("a"), restored("ab"), restored("ab")},
			"a stock peer":     {restored("x"), stock("a"), has("a")},
			"three of five":    {restored("x"), has("b"), has("a"), has("a"), has("a")},
		},
	} {
		for name, members := range cases {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					m := newCluster(t, members...).members[0]
					m.run(t)

					got := "is silent"
					if m.exited.Load() {
						got = "exits"
					} else if m.reports.Load() {
						got = "reports"
					}
					if got != want {
						t.Errorf("the member %s, want that it %s", got, want)
					}
				})
			})
		}
	}
}

func TestDifferenceIsReportedUntilPeerIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, memberSpec{data: "ab"}, memberSpec{data: "ab"}, memberSpec{data: "a"})
		m := c.members[0]
		m.run(t)
		if !m.reports.Load() || !m.checker.isVerified() {
			t.Fatal("the member is not verified, or does not report the difference")
		}

		c.members[2].put("b")
		time.Sleep(maxDisputePause)
		if m.reports.Load() {
			t.Error("the difference is still reported")
		}
	})
}

func TestLastingDifferenceStaysReportedAndIsRarelyCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, memberSpec{data: "a"}, memberSpec{data: "b"})
		c.members[0].run(t)
		for _, m := range c.members {
			m.put(recent)
		}
		time.Sleep(disputeBackoff * maxDisputePause)

		c.requests.Store(0)
		time.Sleep(maxDisputePause)
		if n := c.requests.Load(); n != 3 {
			t.Errorf("got %d requests in %v, want the 3 of one round", n, maxDisputePause)
		}
		if !c.members[0].reports.Load() {
			t.Error("later writes have hidden the difference")
		}
	})
}

func TestMemberMayNotLeadBeforeItHasReplayedItsLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newCluster(t, memberSpec{}, memberSpec{}).members[0]
		if err := m.log.SetHardState(&raftpb.HardState{Commit: new(m.AppliedIndex() + 1)}); err != nil {
			t.Fatal(err)
		}

		mayLead := false
		cfg := m.checker.cfg
		cfg.SetUnverified = func(unverified bool) { mayLead = mayLead || !unverified }
		New(cfg, m).round(t.Context())
		if mayLead {
			t.Error("the member was allowed to lead")
		}
	})
}
