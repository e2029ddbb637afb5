package survey

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// A scene describes a cluster, from which a test derives the members' answers. The members are called m1,
// m2 and so on, and m1 leads unless a test says otherwise.
type scene struct {
	size     int // 3 by default
	stock    []int
	version  string // of the stock members
	learners []int

	dead       []int
	hidden     []int // run, but do not answer the collector
	stuck      []int // accept no entries, and do not know it
	leaderless []int
	causes     map[int]status.Cause
	deaf       []pair           // the first member does not hear the second
	relayed    []pair           // through m3
	losses     map[pair]float64 // according to the first member

	edit func(member int, a *Answer)
}

type pair [2]int

const committed = 100

var (
	everyone   = []int{1, 2, 3}
	assessedAt = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
)

func idOf(i int) fabric.MemberID { return fabric.MemberID(0xabcdef0123456780) + fabric.MemberID(i) }

func urlOf(i int) string { return fmt.Sprint("https://m", i) }

func (s *scene) members() (all []int) {
	for i := range max(s.size, len(everyone)) {
		all = append(all, i+1)
	}
	return all
}

func (s *scene) hears(i, j int) bool {
	return !slices.Contains(s.dead, j) && !slices.Contains(s.deaf, pair{i, j})
}

func (s *scene) applied(i int) uint64 {
	if slices.Contains(s.stuck, i) {
		return committed - 40
	}
	return committed
}

func (s *scene) leaderOf(i int) fabric.MemberID {
	if slices.Contains(s.leaderless, i) {
		return 0
	}
	return idOf(1)
}

// addSeries adds a line in Prometheus's text format to the metrics of an answer.
func addSeries(a *Answer, format string, args ...any) {
	added, err := ParseMetrics(fmt.Appendf(nil, format, args...))
	if err != nil {
		panic(err)
	}
	for name, family := range a.Metrics {
		if added[name] != nil {
			family.Metric = append(family.Metric, added[name].Metric...)
		}
		added[name] = family
	}
	a.Metrics = added
}

func (s *scene) answer(i int) Answer {
	a := Answer{Endpoint: urlOf(i), Discovered: true}
	if slices.Contains(s.dead, i) || slices.Contains(s.hidden, i) {
		a.Err = errors.New("no answer in time")
		return a
	}

	header := &pb.ResponseHeader{ClusterId: 1, MemberId: uint64(idOf(i))}
	a.List = &pb.MemberListResponse{Header: header}
	a.Status = &pb.StatusResponse{
		Header:           header,
		Version:          "3.7.5",
		Leader:           uint64(s.leaderOf(i)),
		RaftTerm:         2,
		RaftIndex:        s.applied(i),
		RaftAppliedIndex: s.applied(i),
	}
	addSeries(&a, "etcd_server_id{server_id=%q} 1\n", idOf(i))

	for _, j := range s.members() {
		a.List.Members = append(a.List.Members, &pb.Member{
			ID:         uint64(idOf(j)),
			Name:       fmt.Sprint("m", j),
			ClientURLs: []string{urlOf(j)},
			IsLearner:  slices.Contains(s.learners, j),
		})
		if s.hears(i, j) {
			addSeries(&a, "etcd_network_active_peers{Local=%q,Remote=%q} 1\n", idOf(i), idOf(j))
		}
	}

	if !slices.Contains(s.stock, i) {
		a.States = []status.Member{s.state(i)}
	} else if s.version != "" {
		a.Status.Version = s.version
	}
	if s.edit != nil {
		s.edit(i, &a)
	}
	return a
}

func (s *scene) state(i int) status.Member {
	h := &status.Health{Term: 2, Leader: s.leaderOf(i)}
	state := status.Member{Member: idOf(i), Cluster: "1", Health: h, Audit: new(status.Audit)}

	for _, j := range s.members() {
		account := status.MemberHealth{Member: idOf(j), Cause: s.causes[j], Applied: s.applied(j)}
		peer := status.Peer{Member: idOf(j), Route: "udp"}
		if slices.Contains(s.stock, j) {
			account = status.MemberHealth{Member: idOf(j), Unmeasured: true}
			peer.Route = Rafthttp
		}
		if !s.hears(i, j) {
			account.Cause = status.Unreachable
		}
		if slices.Contains(s.relayed, pair{i, j}) {
			peer.Route = "relay"
			peer.Relay = idOf(3)
		}

		h.Members = append(h.Members, account)
		if j != i {
			state.Peers = append(state.Peers, peer)
		}
		for _, k := range s.members()[j:] {
			hasStock := slices.Contains(s.stock, j) || slices.Contains(s.stock, k)
			if s.hears(j, k) && s.hears(k, j) && !hasStock && !slices.Contains(s.relayed, pair{j, k}) {
				h.Links = append(h.Links, [2]fabric.MemberID{idOf(j), idOf(k)})
			}
		}
	}

	s.addLosses(i, h)
	return state
}

// assess returns what an inspection would find.
func (s *scene) assess() *Assessment {
	e := Evidence{Time: assessedAt, Due: committed, Probes: make(map[fabric.MemberID]error)}
	for _, i := range s.members() {
		a := s.answer(i)
		e.Answers = append(e.Answers, a)

		switch {
		case a.Status == nil:
			// The member cannot be probed.
		case slices.Contains(s.stuck, i):
			e.Probes[idOf(i)] = errors.New("no answer")
		default:
			e.Probes[idOf(i)] = nil
		}
	}
	return Assess(e)
}

// summarize returns the verdict, the tolerance, the members that may be stopped, and the problems.
func summarize(a *Assessment) string {
	stoppable := a.membersWhere(func(m *Member) bool { return a.CheckStop(m.Name) == nil })
	text := fmt.Sprintf("%s, tolerates %d, may stop [%s]", a.Verdict, a.Tolerates, list(stoppable))
	for _, p := range a.Problems {
		text += " | " + p.Title
	}
	return text
}

func TestVerdictToleranceAndProblemsFollowFromAnswers(t *testing.T) {
	const lost = "unavailable, tolerates 0, may stop [] | the quorum is lost"

	for name, tc := range map[string]struct {
		scene scene
		want  string
	}{
		"healthy": {
			want: "healthy, tolerates 1, may stop [m1, m2 and m3]",
		},
		"stock": {
			scene: scene{stock: everyone},
			want:  "healthy, tolerates 1, may stop [m1, m2 and m3]",
		},
		"stock etcd counts a connection twice": {
			scene: scene{stock: everyone, edit: func(_ int, a *Answer) {
				a.Metrics[activePeersMetric].Metric[1].Untyped.Value = new(2.0)
			}},
			want: "healthy, tolerates 1, may stop [m1, m2 and m3]",
		},
		"an older stock release shows only the leader's links": {
			scene: scene{stock: everyone, version: "3.6.17"},
			want:  "healthy, tolerates 0, may stop [m2 and m3] | the link between m2 and m3 is unconfirmed",
		},
		"one swapped follower confirms its link with an older release": {
			scene: scene{stock: []int{1, 2}, version: "3.6.17"},
			want:  "healthy, tolerates 1, may stop [m1, m2 and m3]",
		},
		"a slow disk still stores entries": {
			scene: scene{causes: map[int]status.Cause{1: status.DiskSlow}},
			want:  "degraded, tolerates 1, may stop [m1, m2 and m3] | m1: disk slow",
		},
		"a hung disk does not": {
			scene: scene{causes: map[int]status.Cause{3: status.DiskHung}},
			want:  "degraded, tolerates 0, may stop [m3] | m3: disk hung",
		},
		"the leader's disk hangs": {
			scene: scene{causes: map[int]status.Cause{1: status.DiskHung}},
			want:  "unavailable, tolerates 0, may stop [] | there is no working leader | m1: disk hung",
		},
		"a dead member": {
			scene: scene{dead: []int{2}},
			want:  "degraded, tolerates 0, may stop [m2] | m2: unreachable",
		},
		"a dead leader that its followers still name": {
			scene: scene{stock: everyone, dead: []int{1}},
			want:  "unavailable, tolerates 0, may stop [] | there is no working leader | m1: unreachable",
		},
		"a learner does not count": {
			scene: scene{size: 4, learners: []int{4}, dead: []int{2}},
			want:  "degraded, tolerates 0, may stop [m2 and m4] | m2: unreachable",
		},
		"two voters need each other": {
			scene: scene{learners: []int{3}},
			want:  "healthy, tolerates 0, may stop [m3]",
		},
		"a relay hides a cut link": {
			scene: scene{relayed: []pair{{1, 2}}},
			want:  "degraded, tolerates 0, may stop [m1 and m2] | the link between m1 and m2 is cut",
		},
		"one stock follower does not hear the other": {
			scene: scene{stock: everyone, deaf: []pair{{3, 2}}},
			want:  "degraded, tolerates 0, may stop [m2 and m3] | the link between m2 and m3 is cut",
		},
		"a stock follower is cut from the leader": {
			scene: scene{stock: everyone, deaf: []pair{{1, 2}, {2, 1}}, leaderless: []int{2}},
			want:  "degraded, tolerates 0, may stop [m2] | the link between m1 and m2 is cut | m2: behind",
		},
		"a stock member completes no write": {
			scene: scene{stock: []int{3}, stuck: []int{3}},
			want:  "degraded, tolerates 0, may stop [m3] | m3: behind",
		},
		"no member completes a write": {
			scene: scene{stock: everyone, stuck: everyone},
			want:  "unavailable, tolerates 0, may stop [] | no write completes",
		},
		"a member that accepts no entries reports no lag": {
			scene: scene{hidden: []int{3}, stuck: []int{3}},
			want:  "degraded, tolerates 0, may stop [m3] | m3: behind",
		},
		"a stock member answers only its peers": {
			scene: scene{stock: []int{3}, hidden: []int{3}},
			want:  "degraded, tolerates 0, may stop [m3] | m3: unconfirmed",
		},
		"one member speaks for the others": {
			scene: scene{hidden: []int{2, 3}},
			want: "healthy, tolerates 1, may stop [m1, m2 and m3]" +
				" | m2 answers only its peers | m3 answers only its peers",
		},
		"one member's word blames a link": {
			scene: scene{hidden: []int{1, 3}, deaf: []pair{{2, 3}}},
			want: "degraded, tolerates 0, may stop [m3]" +
				" | the link between m2 and m3 is cut | m3: unconfirmed | m1 answers only its peers",
		},
		"a member receives but cannot send": {
			scene: scene{deaf: []pair{{1, 3}, {2, 3}}},
			want:  "degraded, tolerates 0, may stop [m3] | m3: cut off",
		},
		"the survivor of two deaths is not blamed": {
			scene: scene{dead: []int{2, 3}, causes: map[int]status.Cause{1: status.CutOff}},
			want:  lost + ", as far as can be seen from here | m2: unreachable | m3: unreachable",
		},
		"one member is dead, and another's disk hangs": {
			scene: scene{dead: []int{3}, causes: map[int]status.Cause{2: status.DiskHung}},
			want:  lost + " | m2: disk hung | m3: unreachable",
		},
		"nobody answers": {
			scene: scene{dead: everyone},
			want:  "unknown, tolerates 0, may stop [] | no member answers",
		},
		"a strict member and a stock member may elect nobody": {
			scene: scene{stock: []int{3}, edit: editStates(func(s *status.Member) { s.Audit.Strict = true })},
			want:  "degraded, tolerates 0, may stop [m2 and m3] | m2 is in strict mode, and would not elect m3",
		},
		"a strict member and a member that cannot sign may elect nobody": {
			scene: scene{edit: editStates(func(s *status.Member) {
				if s.Member == idOf(2) {
					s.Audit.Strict = true
					third := slices.IndexFunc(s.Peers, func(p status.Peer) bool { return p.Member == idOf(3) })
					s.Peers[third].Features = []string{"audit"}
				}
			})},
			want: "degraded, tolerates 0, may stop [m2 and m3] | m2 is in strict mode, and would not elect m3",
		},
		"a full cluster may be restarted with a higher quota": {
			scene: scene{stock: everyone, edit: raise(pb.AlarmType_NOSPACE)},
			want:  "unavailable, tolerates 1, may stop [m1, m2 and m3] | writes fail because of the alarm NOSPACE",
		},
		"a busy member that completes writes works": {
			scene: scene{causes: map[int]status.Cause{3: status.ApplyStalled}},
			want:  "degraded, tolerates 1, may stop [m1, m2 and m3] | m3: apply stalled",
		},
		"a proxy lists only itself": {
			scene: scene{stock: everyone, edit: func(i int, a *Answer) {
				if i == 1 {
					a.List = &pb.MemberListResponse{Members: []*pb.Member{{Name: "proxy"}}}
				}
			}},
			want: "healthy, tolerates 1, may stop [m1, m2 and m3]",
		},
		"a member that shuts down has closed its client port, but still replicates": {
			scene: scene{
				hidden: []int{3},
				edit:   editStates(func(s *status.Member) { s.Health.Members[2].Stopping = true }),
			},
			want: "degraded, tolerates 0, may stop [m3] | m3: unconfirmed",
		},
		"a login is missing": {
			scene: scene{edit: func(_ int, a *Answer) { *a = Answer{Err: errLoginRequired} }},
			want:  "unknown, tolerates 0, may stop [] | the members require a login",
		},
		"exceptions from the order do not degrade": {
			scene: scene{edit: func(i int, a *Answer) {
				a.States[0].Order = &status.Order{Delivery: "ordered", View: 2, Outside: []fabric.MemberID{idOf(2)}}
				if i == 2 {
					a.States[0].Order.View++
					a.States[0].Order.Outside[0] = idOf(3)
					a.States[0].Order.Bypassing = "stalled"
				}
			}},
			want: "healthy, tolerates 1, may stop [m1, m2 and m3]" +
				" | m2 sends messages outside the order | m3 is not in the view",
		},
	} {
		if got := summarize(tc.scene.assess()); got != tc.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, tc.want)
		}
	}
}

func editStates(edit func(*status.Member)) func(int, *Answer) {
	return func(_ int, a *Answer) {
		for i := range a.States {
			edit(&a.States[i])
		}
	}
}

func raise(alarm pb.AlarmType) func(int, *Answer) {
	return func(i int, a *Answer) {
		a.Status.Errors = []string{(&pb.AlarmMember{MemberID: 1, Alarm: alarm}).String()}
		a.Status.DbSize = int64(i) << 20
		a.Status.DbSizeQuota = 3 << 20
	}
}

func TestFirstProblemSaysWhatToDo(t *testing.T) {
	damage := func(revision func(member int) int64) func(int, *Answer) {
		return func(i int, a *Answer) {
			f := status.DataCheckFinding{Member: idOf(i), Fault: status.DataDamaged, Revision: revision(i)}
			a.States[0].DataCheck = &status.DataCheck{Findings: []status.DataCheckFinding{f}}
		}
	}

	requireFabric := func(member int) func(int, *Answer) {
		return func(i int, a *Answer) {
			if i == member {
				a.States[0].RequireFabric = true
			}
		}
	}
	deafPair := []pair{{2, 3}, {3, 2}}

	for want, s := range map[string]scene{
		"Restart m2 with --dv-mode=auto once":      {stock: []int{3}, deaf: deafPair, edit: requireFabric(2)},
		"Restart m3 with --dv-mode=auto once":      {stock: []int{2}, deaf: deafPair, edit: requireFabric(3)},
		"Check the routes and the firewall":        {deaf: deafPair, edit: requireFabric(2)},
		"Start m2 and m3; at least 1 must return":  {dead: []int{2, 3}},
		"started without a quorum":                 {dead: everyone},
		"relayed through m3":                       {relayed: []pair{{1, 2}}},
		"m3 takes 3.0 MiB of its quota of 3.0 MiB": {edit: raise(pb.AlarmType_NOSPACE)},
		"keep the members":                         {edit: damage(func(int) int64 { return 7 })},
		"m1 has damaged data":                      {edit: damage(func(i int) int64 { return int64(i) })},
	} {
		p := s.assess().Problems[0]
		if text := p.Text() + " " + p.Advice; !strings.Contains(text, want) {
			t.Errorf("the first problem is %q, want it to contain %q", text, want)
		}
	}
}

func TestUnfitMemberHasOneProblemThatSaysWhatToDo(t *testing.T) {
	s := scene{causes: map[int]status.Cause{1: status.DamagedData}, edit: func(_ int, a *Answer) {
		f := status.DataCheckFinding{Member: idOf(1), Fault: status.DataUnfit}
		a.States[0].DataCheck = &status.DataCheck{Findings: []status.DataCheckFinding{f}}
	}}

	problems := s.assess().Problems
	if len(problems) != 1 || !strings.Contains(problems[0].Advice, "raftdv overrule") || problems[0].Runbook == "" {
		t.Errorf("the problems are %+v", problems)
	}
}

func TestLagIsMeasuredAgainstTheOtherMembers(t *testing.T) {
	for name, s := range map[string]scene{
		"the leader answers":      {hidden: []int{3}, stuck: []int{3}},
		"a stock leader does not": {hidden: []int{1, 3}, stuck: []int{3}, stock: []int{1}},
	} {
		if lag := s.assess().Member(idOf(3)).Lag; lag != 40 {
			t.Errorf("%s: the lag is %d, want 40", name, lag)
		}
	}
}

func TestAlarmOfMemberThatIsBehindIsIgnored(t *testing.T) {
	s := scene{stuck: []int{3}, edit: func(i int, a *Answer) {
		if i == 3 {
			raise(pb.AlarmType_NOSPACE)(i, a)
		}
	}}
	if alarms := s.assess().Alarms; len(alarms) > 0 {
		t.Errorf("the alarms are %v after the others have applied their end", alarms)
	}
}

func TestStopIsRefusedWithoutProbesOrForUnknownMember(t *testing.T) {
	a := new(scene).assess()
	if err := a.CheckStop(idOf(2).String()); err != nil {
		t.Errorf("a member's ID is refused: %v", err)
	}
	if err := a.CheckStop("m4"); !errors.Is(err, ErrFinal) {
		t.Errorf("an unknown member yields %v, want %v", err, ErrFinal)
	}
	if Assess(Evidence{Answers: a.Answers()}).CheckStop("m2") == nil {
		t.Error("a member may be stopped although no write was tried")
	}
}

func TestFeatureLineGivesReasonForWhatIsOff(t *testing.T) {
	disable := editStates(func(s *status.Member) {
		s.Audit = nil
		s.Elections = &status.Elections{Mode: "off", ModeReason: fmt.Sprintf("voter %s is old", idOf(2))}
		s.Fabrics = []status.Fabric{{Name: "verbs", Error: "no device"}}
	})

	for want, s := range map[string]scene{
		"fast failover on; routes udp; order off (it needs --dv-delivery=ordered at all voters); audit on": {},

		"audit off (only stock etcd answers)":                           {stock: everyone},
		"fast failover off; routes rafthttp and udp (stock etcd on m3)": {stock: []int{3}},
		"routes relay and udp (m1 to m2: the link is cut)":              {relayed: []pair{{1, 2}}},
		"fast failover off (voter m2 is old)":                           {edit: disable},
		"routes udp (m1 to m2: verbs is not used: no device)":           {edit: disable},
		"audit off (--dv-audit=off)":                                    {edit: disable},
	} {
		if got := s.assess().FeatureLine(); !strings.Contains(got, want) {
			t.Errorf("the features are %q, want them to include %q", got, want)
		}
	}
}

func TestFindingsAreMergedAndOnlyCurrentOnesDegrade(t *testing.T) {
	accused := idOf(3)
	audit := func(verdict status.Verdict, member fabric.MemberID, age time.Duration) func(*status.Member) {
		r := status.AuditReport{Member: member, Verdict: verdict, Time: assessedAt.Add(-age)}
		return func(s *status.Member) { s.Audit.Reports = []status.AuditReport{r} }
	}
	rollback := func(recovered bool) func(*status.Member) {
		return func(s *status.Member) { s.Rollbacks = []status.Rollback{{Member: accused, Recovered: recovered}} }
	}
	dispute := func(s *status.Member) {
		f := status.DataCheckFinding{Member: accused, Fault: status.DataDisputed}
		s.DataCheck = &status.DataCheck{Findings: []status.DataCheckFinding{f}}
	}
	mismatch := func(s *status.Member) { s.Order = &status.Order{Mismatches: []status.DigestMismatch{{Peer: accused}}} }

	for name, tc := range map[string]struct {
		edit func(*status.Member)
		want Verdict
	}{
		"exposed":          {edit: audit(status.VerdictExposed, accused, 24*time.Hour), want: Degraded},
		"recent suspicion": {edit: audit("missing", accused, time.Minute), want: Degraded},
		"old suspicion":    {edit: audit("missing", accused, suspicionLifetime), want: Healthy},
		"recent conflict":  {edit: audit("fork", 0, suspicionLifetime), want: Degraded},
		"old conflict":     {edit: audit("fork", 0, conflictLifetime), want: Healthy},
		"disputed data":    {edit: dispute, want: Degraded},
		"digests differ":   {edit: mismatch, want: Degraded},
		"rolled back":      {edit: rollback(false), want: Degraded},
		"recovered":        {edit: rollback(true), want: Healthy},
	} {
		s := scene{edit: editStates(tc.edit)}
		a := s.assess()
		isMerged := len(a.Problems) == 1 && strings.HasPrefix(a.Problems[0].Detail, "according to m1, m2 and m3: ")
		if a.Verdict != tc.want || !isMerged {
			t.Errorf("%s: got %s with %+v, want %s with one finding of all", name, a.Verdict, a.Problems, tc.want)
		}
	}
}

func TestEvidenceThatNamesCertificatesStaysCritical(t *testing.T) {
	for verdict, label := range map[status.Verdict]string{
		status.VerdictExposedCertificate: "EXPOSED: ",
		status.VerdictTwoCertificates:    "undecided: ",
	} {
		reports := []status.AuditReport{{Verdict: verdict, Time: assessedAt.Add(-2 * conflictLifetime)}}
		s := scene{edit: editStates(func(m *status.Member) { m.Audit.Reports = reports })}
		problems := s.assess().Problems
		if len(problems) != 1 {
			t.Fatalf("%s: problems = %+v, want one", verdict, problems)
		}

		p := problems[0]
		if p.Severity != Critical || p.Past || !strings.Contains(p.Detail, label) {
			t.Errorf("%s: problem = %+v, want a current, critical one that says %q", verdict, p, label)
		}
	}
}

func TestNamesReplaceIDsExceptInCommandsAndFileNames(t *testing.T) {
	const text = "%s lied; see evidence/%s.json, and run etcdctl member remove %[2]s"
	got := new(scene).assess().WithNames(fmt.Sprintf(text, idOf(2), idOf(2)))
	if want := fmt.Sprintf(text, "m2", idOf(2)); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDisruptiveMemberIsNamedOnceAndIsNotTakenForLeader(t *testing.T) {
	s := scene{edit: func(member int, a *Answer) {
		if member == 3 {
			a.States[0].Health.Term = 1000
			a.States[0].Health.Leader = idOf(3)
		}
		for i, p := range a.States[0].Peers {
			if p.Member == idOf(3) {
				a.States[0].Peers[i].Disruptive = "transfers"
			}
		}
	}}

	if a := s.assess(); a.Leader != idOf(1) || a.Term == 1000 {
		t.Errorf("the leader is %s in term %d, want m1 in its own term", a.Leader, a.Term)
	}

	want := "degraded, tolerates 1, may stop [m1, m2 and m3] | m3 is suspected of causing elections"
	if got := summarize(s.assess()); got != want {
		t.Errorf("the assessment is\n%s\nwant\n%s", got, want)
	}
}

func TestMemberThatWithholdsItsVoteNamesTheVoterAndTheRemedy(t *testing.T) {
	s := scene{edit: editStates(func(m *status.Member) {
		m.Rollbacks = []status.Rollback{{Member: idOf(3)}}
		if m.Member == idOf(3) {
			m.Rollbacks[0].WaitsFor = []fabric.MemberID{idOf(1)}
		}
	})}

	problems := s.assess().Problems
	for _, p := range problems {
		namesVoter := strings.HasSuffix(p.Detail, "all entries of member m1")
		if p.Title == "m3 waits for other voters" && namesVoter && strings.Contains(p.Advice, "--dv-disable") {
			return
		}
	}
	t.Errorf("got %+v, want a finding that m3 waits for m1, with advice", problems)
}
