package audit

import (
	"crypto/x509"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/testcert"
)

func newStrictWorld(n int) *world {
	w := newWorld(n)
	w.strict = true
	for i := range n {
		w.start(i)
	}
	return w
}

func receiptOf(s *Signer, term uint64, entries []*raftpb.Entry) *Receipt {
	r := newReceipt(s.Key, term, entries)
	copy(r.Signature[:], s.SignEntries(term, entries))
	return r
}

// signedLog returns entries as a follower stores them if they arrive in batches of the given size. They pass
// through protobuf, as they do on their way to the disk.
func signedLog(s *Signer, term uint64, entries []*raftpb.Entry, batchSize int) (stored []*raftpb.Entry) {
	for batch := range slices.Chunk(entries, batchSize) {
		for _, e := range s.Key.VerifyEntries(term, batch, s.SignEntries(term, batch)) {
			decoded := new(raftpb.Entry)
			if err := proto.Unmarshal(must(proto.Marshal(e)), decoded); err != nil {
				panic(err)
			}
			stored = append(stored, decoded)
		}
	}
	return stored
}

// trust makes the members accept the keys of signers, as certificates would, and no others.
func (w *world) trust(signers ...*Signer) {
	for _, n := range w.nodes {
		n.cfg.Owns = func(k *Key, _ bool) bool {
			return slices.ContainsFunc(signers, func(s *Signer) bool { return s.Key.id == k.id })
		}
	}
}

// secondKey returns another key of the process that has the key of s.
func secondKey(s *Signer) *Signer { return must(NewSigner(s.Key.Owner, [32]byte{0xff}, nil)) }

func TestSignatureCoversEveryPropertyOfItsEntries(t *testing.T) {
	s := signerOf(1, 1, nil)
	signature := s.SignEntries(3, logOf(2, 5, "a", "b"))
	if s.Key.VerifyEntries(3, logOf(2, 5, "a", "b"), signature) == nil {
		t.Fatal("the signed entries were refused")
	}

	change := logOf(2, 5, "a", "b")
	change[0].Type = raftpb.EntryConfChange.Enum()
	for name, entries := range map[string][]*raftpb.Entry{
		"other data":     logOf(2, 5, "x", "b"),
		"other order":    logOf(2, 5, "b", "a"),
		"other boundary": logOf(2, 5, "ab", ""),
		"other term":     logOf(3, 5, "a", "b"),
		"other index":    logOf(2, 6, "a", "b"),
		"other type":     change,
		"a prefix":       logOf(2, 5, "a"),
		"none":           nil,
	} {
		if s.Key.VerifyEntries(3, entries, signature) != nil {
			t.Errorf("%s: the entries were accepted", name)
		}
	}

	if s.Key.VerifyEntries(4, logOf(2, 5, "a", "b"), signature) != nil {
		t.Error("the entries were accepted from the leader of another term")
	}
	if secondKey(s).Key.VerifyEntries(3, logOf(2, 5, "a", "b"), signature) != nil {
		t.Error("the entries were accepted under another key")
	}
}

func TestReceiptThatCameWithEntryIsDropped(t *testing.T) {
	s := signerOf(1, 1, nil)
	entries := signedLog(signerOf(2, 1, nil), 2, logOf(2, 1, "a", "b"), 1)

	verified := s.Key.VerifyEntries(3, entries, s.SignEntries(3, entries))
	if r := must(parseReceipt(encodedReceipt(verified[1]))); HasReceipt(verified[0]) || r.Term != 3 {
		t.Errorf("entries = %v, want only the last to have a receipt, of term 3", verified)
	}
	if !HasReceipt(entries[0]) {
		t.Error("VerifyEntries has modified its argument")
	}
}

func TestForkOfSignedEntriesEndsInEvidence(t *testing.T) {
	leader := signerOf(3, 1, nil)
	laterProcess := signerOf(3, 2, nil)
	forged := must(NewSigner(leader.Key.Owner, [32]byte{0xee}, nil))

	for name, c := range map[string]struct {
		second     *Signer // signs for the second member
		secondTerm uint64
		restart    bool
		exposures  int
		mismatches int
	}{
		"one key":                     {second: leader, secondTerm: 2, exposures: 2},
		"after a restart":             {second: leader, secondTerm: 2, restart: true, exposures: 2},
		"two keys":                    {second: secondKey(leader), secondTerm: 2, exposures: 2},
		"two terms as leader":         {second: leader, secondTerm: 3, mismatches: 2},
		"a key without a certificate": {second: forged, secondTerm: 2},
		// The second member cannot tell the first one's receipt from one that predates a restore.
		"two processes": {second: laterProcess, secondTerm: 2, exposures: 1},
	} {
		logs := [2][]*raftpb.Entry{logOf(2, 1, make([]string, 1000)...), logOf(2, 1, make([]string, 1000)...)}
		logs[1][617].Data = []byte("x")
		logs[0] = signedLog(leader, 2, logs[0], 7)
		logs[1] = signedLog(c.second, c.secondTerm, logs[1], MaxSigned)

		w := newStrictWorld(2)
		w.nodes[0].leaderKeys = []*Key{leader.Key}
		w.nodes[1].leaderKeys = []*Key{c.second.Key}
		if c.restart {
			for i, n := range w.nodes {
				n.saved = n.leaderKeys
				w.start(i)
			}
		}

		w.trust(leader, secondKey(leader), laterProcess)
		for i, n := range w.nodes {
			n.store(0, logs[i])
		}
		w.advance(2 * time.Second)

		if w.count(Exposed) != c.exposures || w.count(Mismatch) != c.mismatches || w.count(Fork) != 2 {
			t.Errorf("%s: findings = %v, want %d exposures, %d mismatches and 2 forks",
				name, w.findings, c.exposures, c.mismatches)
		}
	}
}

func TestForgedEntryOfEarlierTermDoesNotHideEquivocation(t *testing.T) {
	leader := signerOf(3, 1, nil)
	earlier := slices.Repeat([]string{"a"}, 10*maxSearches)
	forged := slices.Repeat([]string{"x"}, len(earlier))
	next := uint64(len(earlier) + 1)

	for name, passedOn := range map[string][]*raftpb.Entry{
		"signed":   signedLog(leader, 3, logOf(2, 1, forged...), 1),
		"unsigned": logOf(2, 1, forged...),
	} {
		w := newStrictWorld(2)
		w.trust(leader)
		for _, n := range w.nodes {
			n.leaderKeys = []*Key{leader.Key}
		}
		w.nodes[0].store(0, signedLog(leader, 2, logOf(2, 1, earlier...), 1))
		w.nodes[1].store(0, passedOn)
		w.nodes[0].store(0, signedLog(leader, 3, logOf(3, next, "b", "c"), 1))
		w.nodes[1].store(0, signedLog(leader, 3, logOf(3, next, "b", "y"), 1))

		w.advance(3 * time.Second)
		if w.count(Exposed) != 2 {
			t.Errorf("%s: findings = %v, want two exposures", name, w.findings)
		}
	}
}

// Only the first member can use the two receipts, and it cannot know how many entries the second has unsigned.
func TestUnsignedEntriesOfPeerDoNotHideEquivocationInTwoProcesses(t *testing.T) {
	leader := signerOf(3, 1, nil)
	laterProcess := signerOf(3, 2, nil)
	earlier := slices.Repeat([]string{"a"}, 2*maxSearches)
	forged := slices.Repeat([]string{"x"}, len(earlier))
	next := uint64(len(earlier) + 1)

	w := newStrictWorld(2)
	w.trust(leader, laterProcess)
	w.nodes[0].leaderKeys = []*Key{leader.Key}
	w.nodes[0].store(0, signedLog(leader, 2, logOf(2, 1, earlier...), 1))
	w.nodes[0].store(0, signedLog(leader, 3, logOf(3, next, "b"), 1))

	w.nodes[1].leaderKeys = []*Key{laterProcess.Key}
	w.nodes[1].store(0, logOf(2, 1, forged...))
	w.nodes[1].store(0, signedLog(laterProcess, 3, logOf(3, next, "y"), 1))

	w.advance(20 * time.Second)
	if w.count(Exposed) != 1 {
		t.Errorf("findings = %v, want one exposure", w.findings)
	}
}

// Any member can point another member's URL at itself, and then show a certificate for that URL.
func TestKeyThatMayOnlyLeadExposesNobody(t *testing.T) {
	hijacker := signerOf(3, 1, nil)
	w := newStrictWorld(2)
	w.trust()
	for i, n := range w.nodes {
		n.leaderKeys = []*Key{hijacker.Key}
		n.store(0, signedLog(hijacker, 2, logOf(2, 1, string(rune('a'+i))), 1))
	}

	w.advance(time.Second)
	if w.count(Fork) != 2 || w.count(Exposed) != 0 {
		t.Errorf("findings = %v, want two forks and no exposure", w.findings)
	}
}

// A faulty follower has kept a receipt from before the cluster was restored with the same IDs, and the same
// honest member leads the same term again.
func TestReceiptFromBeforeRestoreExposesNobody(t *testing.T) {
	w := newStrictWorld(2)
	before := w.nodes[0].cfg.Signer
	w.start(0)
	after := w.nodes[0].cfg.Signer

	w.byzantineReachable = true
	w.trust(before, after)
	w.advance(time.Second)
	follower := w.nodes[1]
	follower.store(1, signedLog(after, 2, logOf(2, 1, "new"), 1))
	w.advance(SignInterval)

	old := receiptOf(before, 2, logOf(2, 1, "old"))
	w.inject(1, Message{LogAnswer: &LogAnswer{First: 1, Last: 1, Term: 2}, Receipt: old})
	w.inject(1, Message{Evidence: &Evidence{Key: old.Key, Receipts: []*Receipt{old, receiptOf(after, 2, logOf(2, 1, "new"))}}})
	w.advance(time.Second)

	if w.count(Fork) != 1 || w.count(Exposed) != 0 {
		t.Errorf("findings = %v, want a fork and no exposure", w.findings)
	}
}

func TestOnlyCertifiedKeyOfPeersCurrentProcessIsUsed(t *testing.T) {
	for name, c := range map[string]struct {
		key       *Key
		certified bool
		want      bool
	}{
		"certified":         {key: signerOf(2, 1, nil).Key, certified: true, want: true},
		"not certified":     {key: signerOf(2, 1, nil).Key},
		"of another member": {key: signerOf(1, 1, nil).Key, certified: true},
		"of an old process": {key: signerOf(2, 0, nil).Key, certified: true},
	} {
		w := newStrictWorld(1)
		n := w.nodes[0]
		n.cfg.Certifies = func(*Key) bool { return c.certified }
		w.inject(0, Message{LeaderKey: c.key})
		w.advance(SignInterval)

		if accepted := len(n.out.LeaderKeys) == 1 && len(n.saved) == 1; accepted != c.want {
			t.Errorf("%s: keys = %v, want accepted = %v", name, n.out.LeaderKeys, c.want)
		}
	}
}

func TestKeysOfPeerThatKeepsRestartingAreBounded(t *testing.T) {
	w := newStrictWorld(2)
	for range 2 * maxLeaderKeys {
		w.start(1)
		w.advance(time.Second)
	}

	n := w.nodes[0]
	if len(n.saved) != maxLeaderKeys || n.out.LeaderKeys[0].id != w.nodes[1].cfg.Signer.Key.id {
		t.Errorf("%d keys are saved, want %d with the newest in use", len(n.saved), maxLeaderKeys)
	}
}

func TestReceiptsAreVerifiedOffline(t *testing.T) {
	const server = x509.ExtKeyUsageServerAuth
	ca := testcert.NewAuthority("root")
	own := signerOf(1, 1, issue(ca, newKey(), server, "a.example"))
	second := signerOf(1, 2, issue(ca, newKey(), server, "a.example"))
	framing := signerOf(1, 3, issue(ca, newKey(), server, "b.example"))
	other := signerOf(2, 1, issue(ca, newKey(), server, "b.example"))

	first := receiptOf(own, 2, logOf(2, 5, "a", "b"))
	file := func(r *Receipt) []byte { return (&Evidence{Key: own.Key, Receipts: []*Receipt{first, r}}).Bytes() }
	for name, c := range map[string]struct {
		second *Receipt
		want   string
	}{
		"two versions":                 {receiptOf(own, 2, logOf(2, 6, "x", "c")), "proven"},
		"two keys":                     {receiptOf(second, 2, logOf(2, 4, "z", "x")), "proven"},
		"two terms for one index":      {receiptOf(own, 2, logOf(1, 5, "a")), "proven"},
		"overlapping batches":          {receiptOf(own, 2, logOf(2, 6, "b", "c")), "not"},
		"separate batches":             {receiptOf(own, 2, logOf(2, 9, "x")), "not"},
		"another term as leader":       {receiptOf(own, 3, logOf(3, 6, "x")), "not"},
		"another member":               {receiptOf(other, 2, logOf(2, 6, "x")), "not"},
		"another member's certificate": {receiptOf(framing, 2, logOf(2, 6, "x")), "not"},
	} {
		if got := verdictOn(file(c.second), rosterOf(ca)); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}

	valid := file(receiptOf(own, 2, logOf(2, 6, "x")))
	for i := range valid {
		changed := slices.Clone(valid)
		changed[i] ^= 1
		if verdictOn(changed, rosterOf(ca)) == "proven" || verdictOn(valid[:i], rosterOf(ca)) != "not" {
			t.Fatalf("changing or truncating the file at byte %d did not invalidate it", i)
		}
	}
}

func BenchmarkSignAndVerifyEntries(b *testing.B) {
	s := signerOf(1, 1, nil)
	entries := logOf(2, 1, slices.Repeat([]string{string(make([]byte, 256))}, 16)...)
	for b.Loop() {
		s.Key.VerifyEntries(2, entries, s.SignEntries(2, entries))
	}
}
