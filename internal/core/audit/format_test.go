package audit

import (
	"bytes"
	"crypto/x509"
	"os"
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// releasedEvidence parses a sample, and checks that it is proof and is encoded again as it was.
func releasedEvidence(t *testing.T, name string) *Evidence {
	t.Helper()
	file := must(os.ReadFile("testdata/" + name))
	e, err := ParseEvidence(file)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	if !bytes.Equal(e.Bytes(), file) {
		t.Errorf("%s is now encoded as %q", name, e.Bytes())
	}

	// The fixed time keeps the samples valid after their certificates have expired.
	roster := &Roster{
		Cluster: 7,
		URLs:    map[fabric.MemberID][]string{1: {"https://a.example:2380"}, 2: {"https://b.example:2380"}},
		Roots:   x509.NewCertPool(),
		At:      time.Date(2020, time.January, 1, 0, 0, 0, 0, time.UTC),
	}
	roster.Roots.AppendCertsFromPEM(must(os.ReadFile("testdata/ca.pem")))
	if err := e.Verify(roster); err != nil {
		t.Errorf("%s is no longer proof: %v", name, err)
	}
	return e
}

func checkReleasedKey(t *testing.T, k *Key, incarnation uint64, algorithm x509.PublicKeyAlgorithm) {
	t.Helper()
	if want := signerOf(1, incarnation, nil).Key.binding; k.binding != want {
		t.Errorf("the key is %+v, want %+v", k.binding, want)
	}
	if got := k.Leaf().PublicKeyAlgorithm; got != algorithm {
		t.Errorf("the certificate has a key for %v, want %v", got, algorithm)
	}
}

func TestReleasedEvidenceOfStatementsStaysProof(t *testing.T) {
	// The numbers of the kinds are part of the format.
	wantFirst := []Claim{
		{Kind: 1, Term: 5, Choice: 2},
		{Kind: 2, Term: 6, First: 11, Last: 11, Choice: 3},
		{Kind: 3, Term: 8, First: 12, Last: 13, Before: Hash{14}, Digest: Hash{15}},
		{Kind: 4, Term: 9, First: 16, Last: 17, Before: Hash{18}, Digest: Hash{19}},
	}
	for i, kind := range []Kind{Vote, Endorsement, Log, Frames} {
		if kind != wantFirst[i].Kind {
			t.Errorf("the kind %d has become %d", wantFirst[i].Kind, kind)
		}
	}

	for name, namesCertificate := range map[string]bool{"statements.evidence": false, "certificate.evidence": true} {
		e := releasedEvidence(t, name)
		checkReleasedKey(t, e.Key, 300, x509.ECDSA)

		if e.NamesCertificate != namesCertificate {
			t.Errorf("%s: NamesCertificate = %v", name, e.NamesCertificate)
		}
		if e.A.Number != 10 || !reflect.DeepEqual(e.A.Claims, wantFirst) {
			t.Errorf("%s: the first statement has the number %d and the claims %+v", name, e.A.Number, e.A.Claims)
		}
		if e.B.Number != 20 || !reflect.DeepEqual(e.B.Claims, []Claim{vote(5, 3)}) {
			t.Errorf("%s: the second statement has the number %d and the claims %+v", name, e.B.Number, e.B.Claims)
		}
	}
}

// releasedLog returns the entries that the first of the sample receipts covers.
func releasedLog() []*raftpb.Entry {
	log := logOf(2, 5, "a", "b")
	log[1].Type = raftpb.EntryConfChange.Enum()
	return log
}

func TestReleasedEvidenceOfReceiptsStaysProof(t *testing.T) {
	e := releasedEvidence(t, "receipts.evidence")
	checkReleasedKey(t, e.Receipts[0].Key, 301, x509.RSA)
	checkReleasedKey(t, e.Receipts[1].Key, 302, x509.Ed25519)

	for i, want := range []*Receipt{
		receiptOf(signerOf(1, 301, nil), 3, releasedLog()),
		receiptOf(signerOf(1, 302, nil), 3, logOf(2, 6, "x", "c")),
	} {
		got := e.Receipts[i]
		if got.receiptHeader != want.receiptHeader || !reflect.DeepEqual(got.entries, want.entries) {
			t.Errorf("receipt %d is %+v, want %+v", i, got, want)
		}
	}
}

// The sample holds two entries as a follower has stored them, each preceded by its length.
func TestReleasedReceiptInLogStaysValid(t *testing.T) {
	leader := signerOf(1, 301, nil)
	file := bytes.NewReader(must(os.ReadFile("testdata/signed.entries")))

	var stored *raftpb.Entry
	for _, want := range signedLog(leader, 3, releasedLog(), 2) {
		stored = new(raftpb.Entry)
		if err := protodelim.UnmarshalFrom(file, stored); err != nil || !proto.Equal(stored, want) {
			t.Fatalf("the sample has the entry %v (error: %v), but a follower now stores %v", stored, err, want)
		}
	}

	a := New(Config{Signer: signerOf(2, 1, nil), Strict: true, LeaderKeys: []*Key{leader.Key}})
	got := a.storedReceipt(&Entry{Entry: stored})
	if want := receiptOf(leader, 3, releasedLog()); !reflect.DeepEqual(got, want) || !got.isValid() {
		t.Errorf("the receipt is %+v, want the valid %+v", got, want)
	}
}
