//go:build e2e

package jepsen

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/ops/cli"
)

// signalCommands pause local members, and take a prelude that sets $PID. The commands for cut do nothing.
const signalCommands = `
shell: sh
prelude: %q
pid: echo $PID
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
	wantText(t, out, "kill -STOP $PID", "targets are: pause ", "m3 is process ", "served no read", "1 fault")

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
	args := "--workload register" + o.faultsFlag()

	out := o.jepsen(2, args+o.scenarioFlag("3s", "fault: partition, target: leader"), nil)
	wantText(t, out, "had no effect", "served a read during cut")

	// Nothing shows whether a single link is cut, and the results must say so.
	out = o.jepsen(0, args+o.scenarioFlag("1s", "fault: cut, target: m1->m2"), nil)
	wantText(t, out, "targets are: cut m1->m2.")
	wantText(t, out, "m1->m2, but its effect was not checked", "effect of 1 was not checked")
}

func TestCommandsThatActOnAnotherMemberAreRefused(t *testing.T) {
	o := newOperator(t, cluster.Etcd, cluster.Config{})
	prelude := fmt.Sprintf("PID=%d", o.cluster.Members()[0].Pid())

	out := o.jepsen(255, "--nemesis pause --faults "+o.writeFile(fmt.Sprintf(signalCommands, prelude)), nil)
	wantText(t, out, "m1 is process ", "cannot prove that the faults act on m2", "No fault was injected")
}

func TestNameOfMemberIsEscaped(t *testing.T) {
	const name, peerURL = "\x1b[2J\n", "http://127.0.0.1:1"
	args := []string{"--name", name, "--initial-cluster", name + "=" + peerURL, "--initial-advertise-peer-urls", peerURL}
	o := newOperator(t, cluster.Etcd, cluster.Config{Size: 1, Args: args})

	out := o.jepsen(0, "--workload register --time-limit 1", nil)
	wantText(t, out, `\u001b[2J\u000a: stock`)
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
		wantText(t, o.jepsen(cli.ExitUsage, "--endpoints a,b,c"+o.faultsFlag()+args, nil), want)
	}
}
