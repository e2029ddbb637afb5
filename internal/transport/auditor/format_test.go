package auditor

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// checkWrittenAsSample compares a file in dir with its sample.
func checkWrittenAsSample(t *testing.T, dir, name string) {
	t.Helper()
	want, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s is now written as %s (error: %v)", name, got, err)
	}
}

func TestReleasedAddressesStayReadable(t *testing.T) {
	want := map[fabric.MemberID][]string{
		0xc086ff8299a736b8: {"https://127.0.0.11:24380"},
		0xa4d8e7fb5e2e223a: {"https://127.0.0.12:24380"},
		0x209acc6edf1fc656: {"https://127.0.0.13:24380"},
	}
	s := &Service{cfg: Config{Dir: "testdata", Logger: slog.New(slog.DiscardHandler)}}
	s.firstAddrs = s.loadAddresses()
	if !reflect.DeepEqual(s.firstAddrs, want) {
		t.Errorf("the addresses are %v, want %v", s.firstAddrs, want)
	}

	s.cfg.Dir = t.TempDir()
	s.unsaved = true
	s.saveAddresses()
	checkWrittenAsSample(t, s.cfg.Dir, "addresses.json")
}

func TestReleasedLeaderKeysStayReadable(t *testing.T) {
	want := []string{
		"58368cb987eb82af 209acc6edf1fc656 1799216819366068 9fa23f8a4167c145 m3",
		"58368cb987eb82af a4d8e7fb5e2e223a 1799216819412304 ccada4de72a5d225 m2",
		"58368cb987eb82af 209acc6edf1fc656 1799216826855895 847d177dca7e1bcc m3",
	}
	s := &Service{cfg: Config{Dir: "testdata", Strict: true, Logger: slog.New(slog.DiscardHandler)}}
	s.unsavedKeys = s.loadLeaderKeys()

	var got []string
	for _, k := range s.unsavedKeys {
		holder := k.Leaf().Subject.CommonName
		got = append(got, fmt.Sprintf("%x %v %d %.8x %s", k.Cluster, k.Member, k.Incarnation, k.Public[:], holder))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the keys are %q, want %q", got, want)
	}

	s.cfg.Dir = t.TempDir()
	s.saveLeaderKeys()
	checkWrittenAsSample(t, s.cfg.Dir, "leader-keys.json")
}

// startWithFile starts a service whose directory holds one file. It returns the file's path and the service's log.
func startWithFile(t *testing.T, name, content string) (s *Service, file string, log *strings.Builder) {
	t.Helper()
	dir := t.TempDir()
	file = filepath.Join(dir, name)
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}

	log = new(strings.Builder)
	s = New(Config{
		Owner:  audit.Owner{Cluster: 7, Member: 1},
		URLs:   []string{"http://192.0.2.1:2380"},
		Dir:    dir,
		Strict: true,
		Logger: slog.New(slog.NewTextHandler(log, nil)),
	})
	return s, file, log
}

func TestUnusableJSONFileIsReplacedUnlessItsVersionIsLater(t *testing.T) {
	for _, name := range []string{addressesFile, leaderKeysFile} {
		for content, later := range map[string]bool{`{"version":2,"members":[]}`: true, "garbage": false} {
			s, file, log := startWithFile(t, name, content)
			if strings.Contains(log.String(), "format version 2") != later {
				t.Errorf("with %s in %s, the log has: %s", content, name, log)
			}

			s.SetPeer(2, []string{"http://192.0.2.2:2380"})
			s.publish(&audit.Output{SaveKeys: []*audit.Key{s.newSigner(2).Key}})
			s.saveAddresses()
			s.saveLeaderKeys()
			if now, _ := os.ReadFile(file); (string(now) == content) != later {
				t.Errorf("%s in %s has become %s", content, name, now)
			}
		}
	}
}

func TestEvidenceOfLaterVersionIsReportedAndKept(t *testing.T) {
	const later = "raftdv evidence 3\n"
	s, file, log := startWithFile(t, "2"+audit.Extension, later)
	if !strings.Contains(log.String(), "format version 3") {
		t.Errorf("the log has: %s", log)
	}

	// New evidence is saved, although it has the same name, or needs the room.
	if _, err := readEvidence(s.save(against(s, 2))); err != nil {
		t.Error(err)
	}
	for id := range fabric.MemberID(maxFiles) {
		s.save(against(s, 10+id))
	}
	if now, _ := os.ReadFile(file); string(now) != later {
		t.Errorf("the file has become %q", now)
	}
}
