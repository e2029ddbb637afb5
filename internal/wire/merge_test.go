package wire

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

func appMsg(to, index, logTerm, commit uint64, terms ...uint64) *raftpb.Message {
	m := &raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: new(to), Term: new(uint64(9)), Index: new(index), LogTerm: new(logTerm), Commit: new(commit),
	}
	for i, term := range terms {
		m.Entries = append(m.Entries, &raftpb.Entry{Term: new(term), Index: new(index + 1 + uint64(i)), Data: fmt.Append(nil, index+1+uint64(i), "/", term)})
	}
	return m
}

func TestMergeCombinesOnlyConsecutiveAppends(t *testing.T) {
	first, second, third := appMsg(2, 5, 8, 4, 9), appMsg(2, 6, 9, 5, 9, 9), appMsg(2, 8, 9, 7)
	beat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(9))}
	with := func(m *raftpb.Message, change func(*raftpb.Message)) *raftpb.Message {
		m = proto.CloneOf(m)
		change(m)
		return m
	}
	large := func(to, index uint64) *raftpb.Message {
		m := appMsg(to, index, 9, 1, 9)
		m.Entries[0].Data = make([]byte, maxMergedBytes/2)
		return m
	}
	for _, c := range []struct {
		name string
		in   []*raftpb.Message
		want []int // how many of in each message stands for
	}{
		{"nothing", nil, nil},
		{"one", []*raftpb.Message{first}, []int{1}},
		{"entries, more entries, a commit index", []*raftpb.Message{first, second, third}, []int{3}},
		{"a commit index, then entries", []*raftpb.Message{third, appMsg(2, 8, 9, 7, 9)}, []int{2}},
		{"something else between them", []*raftpb.Message{first, beat, second, third}, []int{1, 1, 2}},
		{"a gap", []*raftpb.Message{first, third}, []int{1, 1}},
		{"what may be committed there already", []*raftpb.Message{appMsg(2, 5, 8, 6, 9), second}, []int{1, 1}},
		{"again from the start", []*raftpb.Message{first, first}, []int{1, 1}},
		{"another term of the log", []*raftpb.Message{first, with(second, func(m *raftpb.Message) { m.LogTerm = new(uint64(8)) })}, []int{1, 1}},
		{"another term", []*raftpb.Message{first, with(second, func(m *raftpb.Message) { m.Term = new(uint64(10)) })}, []int{1, 1}},
		{"a commit index that falls", []*raftpb.Message{first, with(second, func(m *raftpb.Message) { m.Commit = new(uint64(3)) })}, []int{1, 1}},
		{"a field that raft does not set", []*raftpb.Message{first, with(second, func(m *raftpb.Message) { m.Context = []byte{1} })}, []int{1, 1}},
		{"a field that is missing", []*raftpb.Message{first, with(second, func(m *raftpb.Message) { m.Commit = nil })}, []int{1, 1}},
		{"too much for one", []*raftpb.Message{large(2, 1), large(2, 2), large(2, 3)}, []int{1, 1, 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := make([]*raftpb.Message, len(c.in))
			for i, m := range c.in {
				before[i] = proto.CloneOf(m)
			}
			var g Merger
			got := g.Merge(c.in)
			if len(got) != len(c.want) {
				t.Fatalf("%d messages: %v", len(got), got)
			}
			for i, at := 0, 0; i < len(got); i++ {
				part := c.in[at : at+c.want[i]]
				want := proto.CloneOf(part[0])
				for _, m := range part[1:] {
					want.Entries, want.Commit = append(want.Entries, m.Entries...), m.Commit
				}
				if at += c.want[i]; !proto.Equal(got[i], want) {
					t.Errorf("message %d: %v, want %v", i, got[i], want)
				}
			}
			for i, m := range c.in {
				if !proto.Equal(m, before[i]) {
					t.Errorf("the caller's message %d has changed to %v", i, m)
				}
			}
		})
	}
}

// Each follower has a run of its own, and what all get is still encoded once.
func TestMergedAppendsStillShareOneBody(t *testing.T) {
	var in []*raftpb.Message
	for i := range uint64(5) {
		m := appMsg(2, i, 9, i, 9)
		if i == 0 {
			m.LogTerm = new(uint64(0))
		}
		for to := range uint64(4) {
			each := proto.CloneOf(m)
			each.To, each.Entries = new(to+2), m.Entries
			in = append(in, each)
		}
	}
	var g Merger
	got := g.Merge(in)
	if len(got) != 4 {
		t.Fatalf("%d messages for four followers", len(got))
	}
	for i, m := range got {
		if m.GetTo() != uint64(i+2) || len(m.Entries) != 5 || i > 0 && !shareFrame(got[0], m) {
			t.Errorf("to %d: %v", i+2, m)
		}
	}
	kept := got[0]
	g.Merge(in[:8])
	if len(kept.Entries) != 5 || kept.GetTo() != 2 {
		t.Errorf("a message that was kept has changed: %v", kept)
	}
}

// followerRun is a real follower with a log, and what it says.
type followerRun struct {
	rn      *raft.RawNode
	storage *raft.MemoryStorage
	commit  uint64
	accept  uint64 // index of the last accept
}

func newFollowerRun(t *testing.T, terms []uint64) *followerRun {
	f := &followerRun{storage: raft.NewMemoryStorage()}
	must(f.storage.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		Index: new(uint64(1)), Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}}}))
	var log []*raftpb.Entry
	for i, term := range terms {
		log = append(log, &raftpb.Entry{Term: new(term), Index: new(uint64(i + 2)), Data: fmt.Append(nil, i+2, "/", term)})
	}
	must(f.storage.Append(log))
	must(f.storage.SetHardState(&raftpb.HardState{Term: new(uint64(9)), Commit: new(uint64(1))}))
	var err error
	f.rn, err = raft.NewRawNode(&raft.Config{
		ID: 2, ElectionTick: 10, HeartbeatTick: 1, Storage: f.storage, MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 512, Applied: 1,
		Logger: quietLogger{},
	})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// step takes messages and writes what comes of them, as etcd does.
func (f *followerRun) step(t *testing.T, msgs []*raftpb.Message) {
	for _, m := range msgs {
		if err := f.rn.Step(proto.CloneOf(m)); err != nil {
			t.Fatal(err)
		}
	}
	for f.rn.HasReady() {
		rd := f.rn.Ready()
		if !raft.IsEmptyHardState(rd.HardState) {
			f.commit = rd.HardState.GetCommit()
		}
		must(f.storage.Append(rd.Entries))
		for _, m := range rd.Messages {
			if m.GetType() == raftpb.MsgAppResp && !m.GetReject() {
				f.accept = m.GetIndex()
			}
		}
		f.rn.Advance(rd)
	}
}

func (f *followerRun) String() string {
	first, _ := f.storage.FirstIndex()
	last, _ := f.storage.LastIndex()
	log, _ := f.storage.Entries(first, last+1, 1<<30)
	data := make([]string, len(log))
	for i, e := range log {
		data[i] = string(e.Data)
	}
	return fmt.Sprintf("commit %d, accepts %d, log %s", f.commit, f.accept, strings.Join(data, " "))
}

// mergeWorld is a leader's log, a follower's that may have lost its way, and
// messages as a leader sends them: one after the other, now and then from an earlier
// index on, to a follower that may lack what comes before.
func mergeWorld(r *rand.Rand) (follower []uint64, batches [][]*raftpb.Message) {
	var leader []uint64 // terms from index 2 on
	term := uint64(2)
	for range 10 + r.IntN(20) {
		if r.IntN(4) == 0 {
			term = min(term+2, 8)
		}
		leader = append(leader, term)
	}
	same := r.IntN(len(leader))
	follower = slices.Clone(leader[:same])
	for range r.IntN(6) { // of a leader that nobody else followed: its terms are odd
		follower = append(follower, (append([]uint64{1}, leader[:same]...)[same])|1)
	}
	at := func(index uint64) uint64 {
		if index < 2 {
			return 1
		}
		return leader[index-2]
	}
	last := uint64(len(leader) + 1)
	next, commit := uint64(max(1, same-2+r.IntN(5))), uint64(1)
	for range 1 + r.IntN(4) {
		var msgs []*raftpb.Message
		for range 1 + r.IntN(6) {
			if next > last {
				next = last
			}
			if r.IntN(8) == 0 {
				next = max(1, next-min(next, uint64(r.IntN(4))))
			}
			n := min(uint64(r.IntN(4)), last-next)
			commit = min(max(commit, next-min(next, uint64(r.IntN(3)))), last)
			msgs = append(msgs, appMsg(2, next, at(next), commit, leader[next-1:next-1+n]...))
			next += n
		}
		batches = append(batches, msgs)
	}
	return follower, batches
}

// findDivergence steps two equal followers through the messages, one as they are and one
// merged, and says in which world they end apart.
func findDivergence(t *testing.T, worlds int, merge func([]*raftpb.Message) []*raftpb.Message) (where string, merged int) {
	for seed := range worlds {
		log, batches := mergeWorld(rand.New(rand.NewPCG(uint64(seed), 1)))
		plain, joined := newFollowerRun(t, log), newFollowerRun(t, log)
		for i, msgs := range batches {
			fewer := merge(msgs)
			merged += len(msgs) - len(fewer)
			plain.step(t, msgs)
			joined.step(t, fewer)
			if plain.String() != joined.String() {
				return fmt.Sprintf("world %d, batch %d:\n%v\n%v, merged", seed, i, plain, joined), merged
			}
		}
	}
	return "", merged
}

// A real follower ends in the same place, whatever its log is like.
func TestMergingDoesNotChangeFollowerState(t *testing.T) {
	var g Merger
	where, merged := findDivergence(t, 3000, g.Merge)
	if where != "" {
		t.Error(where)
	}
	if merged < 1000 {
		t.Errorf("only %d messages were merged into others", merged)
	}
}

// The control: what ignores a gap, or forgets the last commit index, is noticed.
func TestMergeCheckDetectsInjectedBugs(t *testing.T) {
	for name, wrong := range map[string]func(msgs []*raftpb.Message) []*raftpb.Message{
		"a gap": func(msgs []*raftpb.Message) []*raftpb.Message {
			all := proto.CloneOf(msgs[0])
			for _, m := range msgs[1:] {
				all.Entries, all.Commit = append(all.Entries, m.Entries...), m.Commit
			}
			for i, e := range all.Entries {
				all.Entries[i] = proto.CloneOf(e)
				all.Entries[i].Index = new(all.GetIndex() + uint64(i) + 1)
			}
			return []*raftpb.Message{all}
		},
		"what is committed already": func(msgs []*raftpb.Message) []*raftpb.Message {
			var out []*raftpb.Message
			for i, m := range msgs {
				if i > 0 && continues(out[len(out)-1], m) {
					last := proto.CloneOf(out[len(out)-1])
					last.Entries, last.Commit = append(last.Entries, m.Entries...), m.Commit
					out[len(out)-1] = last
					continue
				}
				out = append(out, m)
			}
			return out
		},
		"the commit index": func(msgs []*raftpb.Message) []*raftpb.Message {
			var g Merger
			out := slices.Clone(g.Merge(msgs))
			for i, m := range out {
				out[i] = proto.CloneOf(m)
				out[i].Commit = msgs[0].Commit
			}
			return out
		},
	} {
		if where, _ := findDivergence(t, 3000, wrong); where == "" {
			t.Errorf("%s: not noticed", name)
		}
	}
}
