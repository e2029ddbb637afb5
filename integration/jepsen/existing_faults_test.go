//go:build e2e

package jepsen

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// signalCommands pause local members, and take a prelude that sets $PID. The commands for cut do nothing.
const signalCommands = `
shell: sh
prelude: %q
faults:
  pause: {inject: kill -STOP $PID, repair: kill -CONT $PID}
  cut: {inject: "true", repair: "true"}
`

func (o *operator) writeFile(text string) string {
	path := filepath.Join(o.TempDir(), "file.yaml")
	o.must(os.WriteFile(path, []byte(text), 0o644))
	return path
}

// faultsFlag returns the flag that selects signalCommands.
func (o *operator) faultsFlag() string {
	prelude := "case $NAME in "
	for _, m := range o.cluster.Members() {
		prelude += fmt.Sprintf("%s) PID=%d;; ", m.Name, m.Pid())
	}
	return " --faults " + o.writeFile(fmt.Sprintf(signalCommands, prelude+"esac"))
}

// scenarioFlag returns the flag that selects a scenario of one step.
func (o *operator) scenarioFlag(duration, step string) string {
	return " --scenario " + o.writeFile(fmt.Sprintf("name: one\nduration: %s\ntimeline: [{%s}]", duration, step))
}

func TestCommandsInjectFaultsIntoExistingCluster(t *testing.T) {
	o := newOperator(t, cluster.EtcdDV, cluster.Config{})
	args := "--workload register" + o.faultsFlag()

	out := o.jepsen(0, args+" --nemesis pause --time-limit 2", nil)
	wantText(t, out, "kill -STOP $PID", "served no read", "1 faults")

	// The keys can be removed only if the member has been resumed.
	interrupt := func(p *os.Process) {
		o.must(o.cluster.Members()[1].WaitPaused(t.Context()))
		o.must(p.Signal(os.Interrupt))
	}
	first, err := o.cluster.Members()[0].Client()
	o.must(err)
	defer first.Close()
	o.client.KV = first.KV

	out = o.jepsen(130, args+o.scenarioFlag("1m", "fault: pause, target: m2"), interrupt)
	wantText(t, out, "m2 served no read")
	o.must(o.cluster.Members()[1].WaitReady(t.Context()))
	o.awaitContents(nil)
}

func TestFaultWithoutEffectMakesVerdictUnknown(t *testing.T) {
	o := newOperator(t, cluster.Etcd, cluster.Config{})
	args := "--workload register" + o.faultsFlag() + o.scenarioFlag("3s", "fault: partition, target: leader")
	wantText(t, o.jepsen(2, args, nil), "had no effect", "served a read during cut")
}

func TestFaultWithoutCommandIsRefusedByName(t *testing.T) {
	o := newOperator(t, cluster.Etcd, cluster.Config{Size: 1})
	for args, want := range map[string]string{
		"":                  "select some with --nemesis",
		" --nemesis kill":   "the nemesis kill has no command",
		" --nemesis member": "the nemesis member is not allowed",

		o.scenarioFlag("1s", "fault: crash, target: m1"):      "the fault crash has no command",
		o.scenarioFlag("1s", "fault: defragment, target: m1"): "the fault defragment is not allowed",
		o.scenarioFlag("1s", "fault: pause, target: nominee"): "pause nominee is not possible",
	} {
		wantText(t, o.jepsen(254, "--endpoints a,b,c"+o.faultsFlag()+args, nil), want)
	}
}
