package dbcheck

import (
	"math/rand/v2"
	"testing"
)

func at(index uint64, revision int64) sample {
	return sample{Low: index, High: index, Logged: index, Revision: revision, Ready: true, ReadyRevision: 100}
}

func with(s sample, change func(*sample)) sample {
	change(&s)
	return s
}

func TestCompareTellsMatchingFromDivergedDatabases(t *testing.T) {
	same, starting := digest{Entry: 1, Changes: 2}, func(s *sample) { s.Ready = false }
	for name, c := range map[string]struct {
		self, peer   sample
		ours, theirs digest
		want         result
	}{
		"idle and equal":                         {at(110, 100), at(110, 100), same, same, equal},
		"busy and equal":                         {at(120, 110), at(125, 114), same, same, equal},
		"not ready yet":                          {with(at(110, 100), starting), at(110, 100), same, same, undecided},
		"a lagging peer proves nothing":          {at(110, 100), at(60, 50), same, same, undecided},
		"one more entry could hide an offset":    {at(111, 100), at(110, 99), same, same, undecided},
		"log replayed onto a restored database":  {at(112, 204), at(112, 103), same, same, different},
		"higher revision at a lower index":       {at(100, 104), at(112, 103), same, same, different},
		"more revisions than entries":            {at(113, 1000), at(112, 103), same, same, different},
		"same revision with other changes":       {at(110, 100), at(110, 100), same, digest{Entry: 1, Changes: 3}, different},
		"same changes with other keys":           {at(110, 100), at(110, 100), same, digest{Entry: 1, Changes: 2, Keys: 9}, different},
		"another log":                            {at(110, 100), at(10, 100), same, digest{Entry: 3, Changes: 2}, different},
		"restored and waiting for a snapshot":    {with(at(3, 9000), starting), at(8000, 7000), digest{}, digest{Changes: 1}, undecided},
		"the peer waits for a snapshot":          {at(10, 9000), with(at(0, 1), starting), digest{}, digest{}, undecided},
		"unrestored member with a compacted log": {with(at(9000, 100), starting), at(10, 5000), digest{}, digest{Entry: 1}, different},
		"auth revision of a restored database":   {with(at(110, 1), func(s *sample) { s.Suspect, s.AuthRevision = true, 7 }), at(110, 1), same, same, different},
		"auth revision that has drifted":         {with(at(110, 1), func(s *sample) { s.AuthRevision = 7 }), at(110, 1), same, same, equal},
	} {
		x := exchange{before: c.self, peer: c.peer, after: c.self, query: common(c.self, c.peer), ours: c.ours, theirs: c.theirs}
		if f := x.compare(); f.result != c.want || (f.why != "") != (c.want == different) {
			t.Errorf("%s: got %+v, want result %d", name, f, c.want)
		}
	}
}

func TestPeersAgreeOnlyIfNeitherMayLackChanges(t *testing.T) {
	for name, c := range map[string]struct {
		a, b sample
		want bool
	}{
		"idle":                       {at(110, 100), at(111, 100), true},
		"busy":                       {at(120, 110), at(125, 114), true},
		"an offset":                  {at(120, 110), at(120, 114), false},
		"a lag could hide an offset": {at(110, 100), at(125, 114), false},
		"still replaying":            {at(110, 100), with(at(110, 100), func(s *sample) { s.Ready = false }), false},
	} {
		if got := samplesAgree(c.a, c.b); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// Two members that apply the same entries to the same database must never be classified as
// different, even if they are sampled at random, imprecisely known indexes. As a negative control,
// the test adds an offset to one member's revisions.
func TestMembersWithSameHistoryAreNeverReportedAsDiverged(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	revisions := make([]int64, 40)
	for i := 1; i < len(revisions); i++ {
		revisions[i] = revisions[i-1] + r.Int64N(2)
	}
	take := func(offset int64) sample {
		i := 3 + r.Uint64N(30)
		return sample{Low: i - r.Uint64N(3), High: i + r.Uint64N(3), Revision: revisions[i] + offset, Ready: true}
	}
	differences := func(offset int64) (n int) {
		for range 10000 {
			x := exchange{before: take(offset), peer: take(0), after: take(offset), ours: digest{Entry: 1}, theirs: digest{Entry: 1}}
			if x.compare().result == different {
				n++
			}
		}
		return n
	}
	if n := differences(0); n != 0 {
		t.Errorf("found %d differences within one history", n)
	}
	if differences(1) == 0 {
		t.Error("an offset of one revision was never found")
	}
}

func TestPeerComparisonsDecideWhetherDatabaseIsVerifiedOrDiverged(t *testing.T) {
	var (
		ordinary = standing{voter: true}
		restored = standing{voter: true, suspect: true}

		agrees         = finding{result: equal, sameLog: true, established: true}
		differs        = finding{result: different, why: "x", sameLog: true, established: true}
		lags           = finding{result: undecided, sameLog: true, established: true}
		otherLog       = finding{result: different, why: "x", established: true}
		suspectAgrees  = finding{result: equal, sameLog: true, suspect: true}
		suspectDiffers = finding{result: different, why: "x", sameLog: true, suspect: true}
		suspectStarts  = finding{result: undecided, suspect: true}
		slowLeader     = finding{result: undecided, leads: true, hashOnly: true}
		stockLeader    = finding{result: different, why: "x", leads: true, hashOnly: true}
		stockFollower  = finding{result: different, why: "x", hashOnly: true}
		leaderFailed   = finding{result: unreachable, leads: true}
		down, silent   = finding{result: unreachable}, finding{}
	)
	const waits, leads, verified, diverged = "waits", "may lead", "verified", "diverged"
	for name, c := range map[string]struct {
		self     standing
		findings []finding
		want     string
	}{
		"alone": {restored, nil, verified},
		"a restart does not wait for a dead peer":                {ordinary, []finding{agrees, silent}, verified},
		"one differing peer is outvoted":                         {ordinary, []finding{agrees, differs}, verified},
		"a tie gives no verdict":                                 {ordinary, []finding{differs, down}, waits},
		"a tie in a two-member cluster gives no verdict":         {ordinary, []finding{differs}, waits},
		"a majority does not stop an ordinary member":            {ordinary, []finding{differs, differs}, waits},
		"two of five are no majority":                            {ordinary, []finding{differs, differs, lags, down}, waits},
		"two of five do not verify":                              {ordinary, []finding{agrees, lags, lags, down}, leads},
		"a learner does not count itself":                        {standing{}, []finding{agrees, down, down}, waits},
		"an unrestored member of a restored cluster runs":        {ordinary, []finding{otherLog, otherLog}, waits},
		"an unrestored member does not stop restored ones":       {restored, []finding{otherLog, suspectAgrees}, verified},
		"one peer does not stop a restored member":               {restored, []finding{differs, down}, waits},
		"restored and not compared yet":                          {restored, []finding{lags, lags}, waits},
		"two restored members do not outvote an established one": {ordinary, []finding{suspectDiffers, suspectDiffers}, waits},
		"an established member overrules two restored ones":      {restored, []finding{suspectAgrees, differs}, waits},
		"two restored members wait for the third to respond":     {restored, []finding{suspectAgrees, silent}, leads},
		"two restored members wait for the third's comparison":   {restored, []finding{suspectAgrees, lags}, waits},
		"a restored cluster may elect a leader":                  {restored, []finding{suspectStarts, down}, leads},
		"a restored cluster is verified":                         {restored, []finding{suspectAgrees, down}, verified},
		"a member restored from a different snapshot diverges":   {restored, []finding{suspectDiffers, suspectDiffers}, diverged},
		"a majority restored from one snapshot is verified":      {restored, []finding{suspectAgrees, suspectDiffers}, verified},
		"members with different snapshots wait for the third":    {restored, []finding{suspectDiffers, down}, waits},
		"a stock leader may be slow":                             {restored, []finding{slowLeader, down}, leads},
		"a stock leader overrules two restored members":          {restored, []finding{suspectAgrees, stockLeader}, leads},
		"two restored members wait for an unreachable leader":    {restored, []finding{suspectAgrees, leaderFailed}, leads},
		"a restored leader yields to stock followers":            {restored, []finding{stockFollower, stockFollower}, diverged},
	} {
		got := waits
		exits := mustExit(c.self, c.findings, func(_, _ finding) bool { return true })
		switch v := decide(c.self, c.findings); {
		case v.verified && exits:
			got = "both"
		case v.verified:
			got = verified
		case exits:
			got = diverged
		case v.mayLead:
			got = leads
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
