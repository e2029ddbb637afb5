package ordered

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/base/logstore"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// These are samples of format 2. Never change them or testdata/format2.zip, because users have such directories.
// A new format gets a new value of logFormat and further samples.
const (
	format2Header = "02020901f40301060ae8071c011d060bd00f150208736e617073686f741e1f203e23e8160039594a33894f65" +
		"64e1b1348bbd7a0088d42c4acb73eeaed59c009d060c0700"
	format2Summary = "0106d8040520"
	format2Message = "00076d65737361676502ac02040314d00f15010003"
	format2Large   = "01056c61726765181920ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb02ac" +
		"02040216b81717000100"
	format2View = "0259f403075802000000000000a00f0000000000001bf6030301000000000000000200000000000000030000" +
		"000000000000000202000000000000002c01000000000000040503000000000000002d010000000000000107" +
		"021a16"
	format2Votes = "05737461746501020a687474703a2f2f623a31f503033650c392"
)

func unhex(t *testing.T, text string) []byte {
	t.Helper()
	b, err := hex.DecodeString(text)
	mustSucceed(t, err)
	return b
}

// format2Log returns the meaning of the samples. Neighboring fields differ, so that an exchange is noticed.
func format2Log() storedLog {
	sender := viewchange.Instance{Member: 2, Incarnation: 300, Generation: 4}
	message := event{
		From:      sender,
		Class:     fabric.ClassSafe,
		Seq:       20,
		Timestamp: fabric.Timestamp{Time: 2000, Logical: 21},
		Body:      []byte("message"),
		Safe:      true,
		WaitedFor: 3,
	}
	large := event{
		From:      sender,
		Class:     fabric.ClassAgreed,
		Seq:       22,
		Timestamp: fabric.Timestamp{Time: 3000, Logical: 23},
		Large:     &Large{file: spoolFile{name: "large", offset: 24, size: 25, digest: sha256.Sum256([]byte("a"))}},
		Relayed:   true,
	}
	view := &viewchange.View{
		Origin:       500,
		Number:       7,
		PreviousHash: 600,
		Config:       viewchange.Config{Epoch: 502, Voters: []fabric.MemberID{1, 2, 3}},
		Members:      []viewchange.Instance{sender, {Member: 3, Incarnation: 301, Generation: 1}},
		Since:        []uint64{5, 7},
		Cuts:         []uint64{26, 22},
		Floor:        fabric.Timestamp{Time: 4000, Logical: 27},
	}

	base := version{at: position{view: 6, index: 10}, timestamp: fabric.Timestamp{Time: 1000, Logical: 28}, from: 1}
	return storedLog{
		header: logHeader{
			group:     500,
			intact:    true,
			base:      base,
			baseIndex: 29,
			snapshot: snapshot{
				version: base.next(&message),
				file:    spoolFile{name: "snapshot", offset: 30, size: 31, digest: sha256.Sum256([]byte("b"))},
			},
			committed: position{view: 6, index: 12},
			last:      position{view: 7},
		},
		lineage: lineage{{number: 6, hash: 600, after: position{view: 5, index: 32}}},
		entries: []event{message, large, {View: &viewchange.Installed{View: view}}},
	}
}

func TestLogOfFormat2StaysReadable(t *testing.T) {
	stored := &logstore.Contents{
		Header:  unhex(t, format2Header),
		Summary: unhex(t, format2Summary),
		Records: []logstore.Record{
			{Key: logstore.Key{7: 6, 15: 11}, Value: unhex(t, format2Message)},
			{Key: logstore.Key{7: 6, 15: 12}, Value: unhex(t, format2Large)},
			{Key: logstore.Key{7: 7}, Value: unhex(t, format2View)},
		},
	}
	d := &memberDir{owner: owner{member: 2, cluster: 9, durable: true}}

	var got storedLog
	mustSucceed(t, d.parseLog(stored, &got))
	if want := format2Log(); !reflect.DeepEqual(got, want) {
		t.Fatalf("the log is\n%+v, want\n%+v", got, want)
	}

	// Summaries and votes refer to views by their hashes.
	const wantHash uint64 = 0xe57a0b6963739131
	if hash := got.entries[2].View.View.ID().Hash; hash != wantHash {
		t.Errorf("the view has the hash %#x, want %#x", hash, wantHash)
	}

	// The digests of format 1 would make intact files look damaged.
	stored.Header[0] = 1
	mustFailWith(t, d.parseLog(stored, &got), ErrDir)
}

func TestVotesOfFormat2StayReadable(t *testing.T) {
	state, addresses, err := parseVotes(unhex(t, format2Votes))
	mustSucceed(t, err)

	// Package viewchange has a sample of the state.
	want := addressBook{{member: 2, url: "http://b:1", epoch: 501, attempt: 3}}
	if string(state) != "state" || !reflect.DeepEqual(addresses, want) {
		t.Errorf("parseVotes() = %q, %+v, want \"state\", %+v", state, addresses, want)
	}
}

// The archive holds the directories of the members 2 and 3 of a group of three, from a little-endian machine.
// Each has a snapshot, a summary, a message, a large message, a view, and the URLs.
func TestGroupContinuesFromDirectoriesOfFormat2(t *testing.T) {
	const (
		wantCount = 106
		wantSum   = 0x4bc8897a
	)
	atSite(t, func(t *testing.T, s *site) { s.continueFrom("testdata/format2.zip", wantCount, wantSum) })
}

// The archive holds the directories of the members 2 and 3 of a group of three that has crashed, from a
// little-endian machine. Only their journals have the last messages. Never change it.
func TestGroupContinuesFromDirectoriesOfFormat3(t *testing.T) {
	const (
		wantCount = 105
		wantSum   = 0xd2aaca64
	)
	atSite(t, func(t *testing.T, s *site) { s.continueFrom("testdata/format3.zip", wantCount, wantSum) })
}

// continueFrom starts the members 2 and 3 on the directories in an archive, and checks the messages that they have.
func (s *site) continueFrom(archive string, wantCount int, wantSum uint64) {
	dirs, err := zip.OpenReader(archive)
	mustSucceed(s.t, err)
	defer dirs.Close()
	mustSucceed(s.t, os.CopyFS(s.root, dirs))

	s.start(2)
	s.start(3)
	waitForCount(s.t, wantCount, s.members[2], s.members[3])
	if sum := uint64(s.members[2].sum.Load()); sum != wantSum {
		s.t.Errorf("the messages have the checksum %#x, want %#x", sum, wantSum)
	}

	s.written = wantCount
	s.start(1, 2)
	s.checkWorking(1, 2, 3)
}

// The sample is the view file of member 1, which has removed member 3 while that was down.
func TestFormerVotersOfFormat2StayReadable(t *testing.T) {
	votes, err := os.ReadFile("testdata/former-voter.view")
	mustSucceed(t, err)
	state, _, err := parseVotes(votes)
	mustSucceed(t, err)

	cfg := (&Config{ID: 1}).endpointConfig(1)
	s, err := startService(serviceConfig{}, cfg, &dirContents{votes: votes}, endpoint.Instant{})
	mustSucceed(t, err)

	m := s.membership
	if got := m.latest().Config.Voters; !slices.Equal(got, []fabric.MemberID{1, 2}) {
		t.Errorf("the voters are %v, want 1 and 2", got)
	}
	want := addressBook{
		{member: 1, url: "http://127.0.0.1:1"},
		{member: 2, url: "http://127.0.0.2:1", epoch: 136817905465607, attempt: 1},
	}
	if !slices.Equal(m.own.addresses, want) {
		t.Errorf("the voters' addresses are %+v, want %+v", m.own.addresses, want)
	}
	want = addressBook{{member: 3, url: "http://127.0.0.3:1", epoch: 136817905465608, attempt: 1}}
	if !slices.Equal(m.former.addresses, want) {
		t.Errorf("the former voters are %+v, want %+v", m.former.addresses, want)
	}
	if got := encodeVotes(state, m.storedAddresses()); !bytes.Equal(got, votes) {
		t.Errorf("the file is now encoded as\n%x, want\n%x", got, votes)
	}
}

// readFiles returns the contents of all files below dir.
func readFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	mustSucceed(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		files[path] = string(content)
		return err
	}))
	return files
}

func TestDirectoryOfLaterFormatIsReportedAndKept(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1)
		s.stop(1)
		store, _, err := logstore.Open(filepath.Join(s.dir(1), logFile))
		mustSucceed(t, err)
		mustSucceed(t, store.Write(logstore.Update{Header: appendUints(nil, journalFormat+1)}))
		mustSucceed(t, store.Close())
		before := readFiles(t, s.dir(1))

		_, err = Open(s.config(1))
		for _, err := range []error{err, Found(s.config(1)), Recover(s.config(1))} {
			mustFailWith(t, err, ErrDir)
			mustFailWith(t, err, format.ErrLater)
		}
		if !maps.Equal(readFiles(t, s.dir(1)), before) {
			t.Error("the directory has changed")
		}
	})
}
