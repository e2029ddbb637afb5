//go:build long

package deploy

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/hosts"
)

const (
	evaluatePage = "docs/tutorials/evaluate.md"
	// labTimeout bounds a script that runs the laboratory.
	labTimeout = 10 * time.Minute
	// jepsenOverSSH tests the cluster of startStockEtcd from a workstation.
	jepsenOverSSH = "./raftdv-lab jepsen --endpoints=10.0.0.11:2379,10.0.0.12:2379,10.0.0.13:2379 " +
		"--faults=faults/ssh.yaml --shared --rate=50 "
)

// everyFault has the faults that both shipped files support. One member restarts during a cut.
const everyFault = `name: every-fault
duration: 36s
first_leader: m2
timeline:
  - {at: 1s, fault: pause, target: leader, for: 3s}
  - {at: 6s, fault: partition, target: leader, for: 4s}
  - {at: 13s, fault: cut, target: m1->m3, for: 8s}
  - {at: 15s, fault: terminate, target: m3, for: 3s}
  - {at: 30s, fault: kill, target: all, for: 3s}
`

// longFaults leaves the cluster without a quorum until the faults are repaired.
const longFaults = `name: long-faults
duration: 10s
timeline:
  - {fault: partition, target: m1}
  - {fault: pause, target: m2}
  - {fault: crash, target: m3}
`

// A workstation has a directory like an unpacked release, and reaches a cluster only by its network.
type workstation struct {
	network *hosts.Network
	dir     string
}

func newWorkstation(t *testing.T, n *hosts.Network) workstation {
	t.Helper()
	w := workstation{network: n, dir: t.TempDir()}
	for _, p := range []cluster.Program{cluster.Etcd, cluster.EtcdDV, cluster.Etcdctl, cluster.Tool, cluster.Lab} {
		path := build(t, p)
		must(t, os.Symlink(path, filepath.Join(w.dir, filepath.Base(path))))
	}

	faults := filepath.Join(repository, extract(t, evaluatePage, `cp -R (\S+) bin/`))
	must(t, os.CopyFS(filepath.Join(w.dir, "faults"), os.DirFS(faults)))
	must(t, os.WriteFile(filepath.Join(w.dir, "every-fault.yaml"), []byte(everyFault), 0o644))
	must(t, os.WriteFile(filepath.Join(w.dir, "long-faults.yaml"), []byte(longFaults), 0o644))
	return w
}

// run runs a script, requires its exit code, and returns its output. It calls during, if that is not nil, once
// the script has started.
func (w workstation) run(t *testing.T, code int, script string, during func(*os.Process)) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), labTimeout)
	defer cancel()

	var out bytes.Buffer
	cmd := w.network.Command(ctx, "bash", "-ec", script)
	cmd.Dir = w.dir
	cmd.Stdout = &out
	cmd.Stderr = &out
	must(t, cmd.Start())
	if during != nil {
		during(cmd.Process)
	}

	err := cmd.Wait()
	if got := cmd.ProcessState.ExitCode(); got != code {
		t.Fatalf("%s: exit code %d (%v), want %d:\n%s", script, got, err, code, &out)
	}
	return out.String()
}

// wantNoFaults checks that ssh.yaml has left nothing on the hosts.
func wantNoFaults(t *testing.T, n *hosts.Network) {
	t.Helper()
	for _, h := range n.Hosts {
		if left := h.Run(t, "nft list tables; systemctl list-timers"); strings.Contains(left, "raftdv") {
			t.Errorf("%s has remains of a fault:\n%s", h.Name, left)
		}
	}
}

// The hosts run another etcd, which the tutorial must neither need nor touch. This test is not parallel, because
// its benchmarks need a leader that stays.
func TestEvaluationTutorialComparesStockWithEtcdDV(t *testing.T) {
	n, members := startStockEtcd(t)
	w := newWorkstation(t, n)

	const mainPID = "systemctl show --value -p MainPID etcd"
	for _, m := range members {
		m.run(t, mainPID+" >/root/pid")
	}

	var steps strings.Builder
	for _, step := range regexp.MustCompile("(?s)```bash\n(.*?)```").FindAllStringSubmatch(read(t, evaluatePage), -1) {
		steps.WriteString(step[1])
	}
	script := replace(t, steps.String(), "bench cost", "bench cost --turns=1")
	script = replace(t, script, "bench failover", "bench failover --trials=1 --deadline=2s")
	script = replace(t, script, "--time-limit=60", "--time-limit=10")

	out := w.run(t, 0, script, nil)
	texts := []string{"stock.json (stock 3.", "dv.json (dv 3.", "over udp", "too few measurements", "valid: "}
	for _, text := range texts {
		wantText(t, out, text)
	}
	if strings.Contains(out, "not measured") {
		t.Errorf("the comparison lacks a figure:\n%s", out)
	}
	plot := w.run(t, 0, "cat comparison.svg", nil)
	wantText(t, plot, "Elections without a fault")
	wantText(t, plot, "Write outage")

	wantNoFaults(t, n)
	for _, m := range members {
		m.run(t, mainPID+" | cmp /root/pid -")
		m.run(t, "! find /run/systemd/system /usr/local /var/lib -name 'etcd-test*' | grep .")
		m.run(t, "etcdctl get --prefix '' --keys-only | cmp - /dev/null")
	}
}

func TestFaultsOverSSHFindStaleReadsAndKeepOtherData(t *testing.T) {
	t.Parallel()
	n, members := startStockEtcd(t)
	w := newWorkstation(t, n)

	const contents = "{ etcdctl get --prefix '' -w json | jq .kvs; etcdctl lease list; }"
	m := members[0]
	m.run(t, "etcdctl put mine value --lease=$(etcdctl lease grant 3600 | cut -d ' ' -f 2)")
	m.run(t, contents+" >/root/before")

	// Stock etcd can end a lease early under these faults, so only the run that must fail anyway has leases.
	w.run(t, 0, jepsenOverSSH+"--scenario=every-fault.yaml --workload=register,append,set,watch,txn", nil)
	const staleReads = "--nemesis=partition --time-limit=20 --workload=register,lease,lock --concurrency=10n --serializable"
	wantText(t, w.run(t, 1, jepsenOverSSH+staleReads, nil), "stale")

	wantNoFaults(t, n)
	m.await(t, contents+" | diff /root/before -")
}

func TestClusterRecoversWhenLaboratoryIsInterruptedOrKilled(t *testing.T) {
	t.Parallel()
	n, members := startStockEtcd(t)
	w := newWorkstation(t, n)

	duringFaults := func(signal os.Signal) func(*os.Process) {
		return func(lab *os.Process) {
			n.Hosts[0].Await(t, "nft list table inet raftdv_lab")
			n.Hosts[1].Await(t, "grep stopped /proc/$(systemctl show --value -p MainPID etcd)/status")
			n.Hosts[2].Await(t, "test $(systemctl show --value -p MainPID etcd) = 0")
			must(t, lab.Signal(signal))
		}
	}
	const script = "exec " + jepsenOverSSH + "--scenario=long-faults.yaml"

	w.run(t, 130, script, duringFaults(os.Interrupt))
	wantNoFaults(t, n)
	awaitHealthy(t, members)
	members[0].run(t, "etcdctl get --prefix '' --keys-only | cmp - /dev/null")

	w.run(t, -1, script, duringFaults(os.Kill))
	put(t, members, "after")
}

// startSecondCluster runs another cluster as test.service on the hosts of startStockEtcd, and returns its
// endpoints. It has the same names and ports, at the addresses 10.0.0.21 and above.
func startSecondCluster(t *testing.T, n *hosts.Network) string {
	t.Helper()
	second := strings.NewReplacer("10.0.0.1", "10.0.0.2", "/etcd/data", "/etcd/test", "127.0.0.1", "127.0.0.2")

	var endpoints []string
	for _, h := range n.Hosts {
		unit := fmt.Sprintf(stockUnit, h.Name, h.Addr, initialCluster(n, "http"))
		h.WriteFile(t, "/etc/systemd/system/test.service", second.Replace(unit))
		h.Run(t, "ip address add "+second.Replace(h.Addr)+"/24 dev eth0 && systemctl start --no-block test")
		endpoints = append(endpoints, second.Replace(h.Addr)+":2379")
	}

	awaitHealthy(t, hostMembers(n, "ETCDCTL_ENDPOINTS=127.0.0.2:2379"))
	return strings.Join(endpoints, ",")
}

func TestFaultsOverSSHSpareAnotherClusterOnTheSameHosts(t *testing.T) {
	t.Parallel()
	n, bystanders := startStockEtcd(t)
	w := newWorkstation(t, n)
	args := " --endpoints=" + startSecondCluster(t, n) + " --faults=faults/ssh.yaml"

	const mainPID = "systemctl show --value -p MainPID etcd"
	for _, m := range bystanders {
		m.run(t, mainPID+" >/root/pid")
	}

	const refusal = "they would hit process"
	wantText(t, w.run(t, 255, "./raftdv-lab jepsen --nemesis=kill"+args, nil), refusal)
	wantText(t, w.run(t, 1, "./raftdv-lab bench failover"+args, nil), refusal)

	// The faults last until the interrupt, so the writes cannot succeed by waiting for their end.
	w.run(t, 0, "sed -i s/=etcd.service/=test.service/ faults/ssh.yaml && sed -i s/10s/10m/ long-faults.yaml", nil)
	out := w.run(t, 130, "exec ./raftdv-lab jepsen --rate=10 --scenario=long-faults.yaml"+args, func(lab *os.Process) {
		n.Hosts[0].Await(t, "nft list table inet raftdv_lab")
		n.Hosts[2].Await(t, "nft list table inet raftdv_lab_crash")
		for _, m := range bystanders {
			m.await(t, "etcdctl put during faults")
		}
		must(t, lab.Signal(os.Interrupt))
	})
	wantText(t, out, "whose log is in /var/lib/etcd/test/member/wal")

	wantNoFaults(t, n)
	for _, m := range bystanders {
		m.run(t, mainPID+" | cmp /root/pid -")
	}
}

// Two projects of one compose file have the same names, peer URLs and IDs.
func TestFaultsOfDockerAreRefusedForCopyOfCluster(t *testing.T) {
	t.Parallel()
	h, _ := startCompose(t)
	h.Copy(t, build(t, cluster.Lab), "/usr/bin/raftdv-lab")
	h.Run(t, "sed s/127.0.0.1:/127.0.0.2:/ /src/integration/deploy/compose/compose.yaml | "+
		"docker compose --project-name=copy -f - up --detach --wait")

	const command = "cd /root && ! raftdv-lab jepsen --endpoints=127.0.0.2:2379,127.0.0.2:22379,127.0.0.2:32379 " +
		"--faults=/src/integration/jepsen/faults/docker.yaml --nemesis=kill 2>&1"
	wantText(t, h.Run(t, command), "belongs to another cluster")
}

func TestFaultsOfDockerTakeEffect(t *testing.T) {
	t.Parallel()
	h, members := startCompose(t)
	h.Copy(t, build(t, cluster.Lab), "/usr/bin/raftdv-lab")
	h.WriteFile(t, "/root/every-fault.yaml", everyFault)

	command := documented(t, "integration/jepsen/faults/docker.yaml", "raftdv-lab jepsen")
	command = replace(t, command, "--nemesis=all", "--scenario=every-fault.yaml --rate=50")
	h.Run(t, "cd /root && cp /src/integration/jepsen/faults/docker.yaml . && "+command)
	awaitRoute(t, members, "udp")
}
