package transport

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

func TestReleasedWindowStaysReadable(t *testing.T) {
	content, err := os.ReadFile("testdata/dv-window")
	if err != nil {
		t.Fatal(err)
	}

	want := engine.Window{Leader: 0x8e9e05c52164694d, Term: 7, Duration: 1500 * time.Millisecond}
	if got, err := decodeWindow(content); got != want || err != nil {
		t.Errorf("decodeWindow() = %+v, %v, want %+v", got, err, want)
	}
	if got := encodeWindow(want); string(got) != string(content) {
		t.Errorf("the sample is now encoded as %s, want %s", got, content)
	}
}

// The member may have voted for a view, so it must not vote again. The others form one without it.
func TestMemberRunsAndKeepsFilesOfLaterVersion(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var options []nodeOptions
		for range 3 {
			dir := t.TempDir()
			options = append(options, nodeOptions{config: Config{
				Delivery:          DeliveryOrdered,
				ViewFile:          filepath.Join(dir, "view"),
				PeerPositionsFile: filepath.Join(dir, "peers"),
				WindowFile:        filepath.Join(dir, "window"),
				LogPosition:       func() (term, lastTerm, lastIndex uint64) { return 2, 2, 139 },
				Members:           func() Members { return Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 1} },
			}})
		}

		var logs *observer.ObservedLogs
		options[0].core, logs = observer.New(zapcore.WarnLevel)
		files := map[string]string{
			options[0].config.ViewFile:          "dVb\x03 and a new layout",
			options[0].config.PeerPositionsFile: "dvpeers2 and a new layout",
			options[0].config.WindowFile:        `{"version":2,"term":"a new layout"}`,
		}
		for file, content := range files {
			if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		nodes := startNodes(t, options...)
		poll.Until(t, "the others form a view", func() bool { return nodes[1].dv.State().Order.Member })
		time.Sleep(time.Minute) // The files would be saved several times.
		deliverOnce(t, nodes[0], nodes[1])
		deliverOnce(t, nodes[1], nodes[0])

		if got := nodes[1].dv.State().Order.Members; len(got) != 2 {
			t.Errorf("the view has the members %v, want 2 and 3", got)
		}
		if got := nodes[0].dv.State().Order.NoViewReason; !strings.Contains(got, format.ErrLater.Error()) {
			t.Errorf("the member is outside the views because %q, want a later version", got)
		}

		nodes[0].stop()
		for file, content := range files {
			if now, _ := os.ReadFile(file); string(now) != content {
				t.Errorf("%q has become %q", content, now)
			}
		}

		reports := logs.Filter(func(e observer.LoggedEntry) bool {
			text, _ := e.ContextMap()["error"].(string)
			return strings.Contains(text, format.ErrLater.Error())
		})
		if reports.Len() != len(files) {
			t.Errorf("the log has %v, want one warning for each file", logs.All())
		}
	})
}
