package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/internal/ops/cli/clitest"
)

func TestEvidenceAgainstCertificateNamesNoMemberWhateverTheMemberList(t *testing.T) {
	const victim fabric.MemberID = 0xfeedface
	ca := testcert.NewAuthority("peers")
	signer, err := audit.NewSigner(audit.Owner{Cluster: 7, Member: victim}, [32]byte{}, new(ca.Issue("byzantine.example")))
	if err != nil {
		t.Fatal(err)
	}

	e := &audit.Evidence{
		Key:              signer.Key,
		A:                signer.Sign(1, audit.Claim{Kind: audit.Vote, Choice: 1}),
		B:                signer.Sign(2, audit.Claim{Kind: audit.Vote, Choice: 2}),
		NamesCertificate: true,
	}
	file := filepath.Join(t.TempDir(), e.FileName())
	if err := os.WriteFile(file, e.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}

	for name, urls := range map[string][]string{
		"hijacked": {"https://byzantine.example:2380"},
		"restored": {"https://victim.example:2380"},
		"removed":  nil,
	} {
		var out strings.Builder
		if err := listEvidence([]string{filepath.Dir(file)}, &out); err != nil {
			t.Fatal(err)
		}
		roster := &audit.Roster{Cluster: 7, Roots: ca.Pool(), URLs: map[fabric.MemberID][]string{victim: urls}}
		if err := verifyEvidence(file, roster, &out); err != nil {
			t.Errorf("%s: %v", name, err)
		}

		text := out.String()
		if strings.Count(text, `hosts ["byzantine.example"]`) != 2 || strings.Contains(text, victim.String()) {
			t.Errorf("%s: want both commands to name the certificate and no member:\n%s", name, text)
		}
	}
}

// A script must not take a file that this release cannot judge for one that proves nothing.
func TestEvidenceOfLaterVersionIsUndecided(t *testing.T) {
	for content, later := range map[string]bool{
		"raftdv evidence 3\n":                          true,
		"against a certificate: raftdv evidence 10, x": true,
		"raftdv evidence 2, signed entries\ncut off":   false,
		"garbage": false,
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "file"), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		want := exitNotProven
		if later {
			want = exitUndecided
		}
		got := clitest.RunMain(t, dir, "evidence", "verify", "file")
		if got.Code != want || strings.Contains(got.Stderr, "a later release") != later {
			t.Errorf("with %q, got %+v, want the exit code %d", content, got, want)
		}
	}
}
