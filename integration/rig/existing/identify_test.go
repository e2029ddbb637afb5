package existing

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/wal"
)

func init() { wal.SegmentSizeBytes = 4096 }

// newSegment opens the first segment of a new write-ahead log of the given member, for appending.
func newSegment(t *testing.T, member uint64) *os.File {
	metadata, err := proto.Marshal(&etcdserverpb.Metadata{NodeID: new(member), ClusterID: new(uint64(1))})
	must(t, err)
	dir := filepath.Join(t.TempDir(), "a wal")
	log, err := wal.Create(zap.NewNop(), dir, metadata)
	must(t, err)
	must(t, log.Close())

	path := filepath.Join(dir, "0000000000000000-0000000000000000.wal")
	segment, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	must(t, err)
	t.Cleanup(func() { segment.Close() })
	return segment
}

// startShell runs a script until the end of the test, and returns its process ID once it has printed something.
// The script has the files open from descriptor 3 on, and must end when its input does.
func startShell(t *testing.T, script string, files ...*os.File) string {
	cmd := exec.Command("sh", "-c", script)
	cmd.ExtraFiles = files
	input, err := cmd.StdinPipe()
	must(t, err)
	output, err := cmd.StdoutPipe()
	must(t, err)

	must(t, cmd.Start())
	t.Cleanup(func() {
		input.Close()
		must(t, cmd.Wait())
	})
	_, err = output.Read(make([]byte, 1))
	must(t, err)
	return strconv.Itoa(cmd.Process.Pid)
}

// These scripts keep the files open in the shell itself, in its child, or in both.
const (
	holdItself  = "echo; exec cat"
	holdInChild = "exec 9<&0; cat <&9 & exec 3>&-; echo; wait"
	holdInBoth  = "exec 9<&0; cat <&9 & echo; wait"
)

// A loggingKV appends the keys of deletions to a segment. Like etcd, it does so only after it has responded.
type loggingKV struct {
	clientv3.KV
	segment *os.File
	unsaved string
}

func (kv *loggingKV) Delete(_ context.Context, key string, _ ...clientv3.OpOption) (*clientv3.DeleteResponse, error) {
	_, err := kv.segment.WriteString(kv.unsaved)
	kv.unsaved = key
	return nil, err
}

func TestFaultsNeedProofThatProcessIsMember(t *testing.T) {
	const member = 0xfedcba9876543210
	own := newSegment(t, member)
	other := newSegment(t, 0xabc)
	namesake := newSegment(t, member)

	for name, c := range map[string]struct {
		pid     string
		wantErr string
	}{
		"member":         {pid: "echo " + startShell(t, holdItself, own)},
		"its parent":     {pid: "echo " + startShell(t, holdInChild, own)},
		"with a warning": {pid: "echo warning >&2; echo " + startShell(t, holdItself, own)},

		"other member":  {pid: "echo " + startShell(t, holdItself, other), wantErr: "member abc, not fedcba9876543210"},
		"equal ID":      {pid: "echo " + startShell(t, holdItself, namesake), wantErr: "belongs to another cluster"},
		"two members":   {pid: "echo " + startShell(t, holdInBoth, own), wantErr: "runs 2 members"},
		"other program": {pid: "echo " + startShell(t, holdItself), wantErr: "not etcd"},
		"stopped unit":  {pid: "echo 0", wantErr: "'0', which is no process ID"},
		"two processes": {pid: "echo 1 2", wantErr: "no process ID"},
		"other host":    {pid: "echo 99999999", wantErr: "run the shell on its host"},
		"failure":       {pid: "echo no such unit; false", wantErr: "has failed: no such unit"},
	} {
		t.Run(name, func(t *testing.T) {
			control := &Control{plan: FaultPlan{Commands: &Commands{Shell: "sh", PID: c.pid}}}
			h := &host{member: &Member{id: member, allKeys: &loggingKV{segment: own}}, vars: variables{}}

			process, err := control.identify(t.Context(), h, Root)
			if c.wantErr != "" {
				wantError(t, err, c.wantErr)
				return
			}
			must(t, err)
			if dir := filepath.Dir(own.Name()); !strings.HasSuffix(process, dir) {
				t.Errorf("got the description %q, want one that ends with %s", process, dir)
			}
		})
	}
}

func TestPreviewNamesMembersAndTargets(t *testing.T) {
	var log strings.Builder
	plan := recordingPlan(t)
	plan.Log = &log
	plan.Targets = []string{"kill leader", "kill all", "kill leader"}
	hosts, err := newHosts(unreachableCluster(t).Members, plan.Longest)
	must(t, err)

	must(t, (&Control{plan: plan, hosts: hosts}).announce(t.Context()))
	wants := []string{"are: kill all, kill leader.", "PEERS='peer1:2380 peer2:2380 peer3:2380'"}
	for i := 1; i <= len(hosts); i++ {
		wants = append(wants, fmt.Sprintf("m%[1]d (%[1]d) on the host host%[1]d", i))
	}
	for _, want := range wants {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the preview lacks %q:\n%s", want, &log)
		}
	}
}
