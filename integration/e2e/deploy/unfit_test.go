//go:build long

package deploy

import (
	"slices"
	"testing"

	"github.com/raftdv/dv/raftdv/status"
)

// kubeadmMetrics is the listener on which kubeadm's manifest probes etcd.
const kubeadmMetrics = "http://127.0.0.1:2381"

// metricOf returns a script that prints the sum of the samples whose lines match a pattern.
func metricOf(pattern string) string {
	return "curl -fsS " + kubeadmMetrics + "/metrics | awk '/^" + pattern + "/ { sum += $2 } END { printf \"%f\", sum }'"
}

func isUnfit(s status.Member) bool {
	return s.DataCheck != nil && slices.ContainsFunc(s.DataCheck.Findings, func(f status.DataCheckFinding) bool {
		return f.Member == s.Member && f.Fault == status.DataUnfit
	})
}

// The member would lose its vote if a probe failed, or if etcd's initial corruption check made it exit.
func TestKubeletKeepsRestartedUnfitMemberRunning(t *testing.T) {
	t.Parallel()
	n := bootNodes(t, 3)
	for _, h := range n.Hosts {
		initPhases(t, h, "etcd local")
		setManifestImage(t, h, image)
		h.Run(t, "systemctl start kubelet")
	}
	members := hostMembers(n, withTLS(etcdPKI))
	awaitHealthy(t, members)
	unfit := members[0]
	unfit.await(t, "etcdctl put account balance=1000")

	// A bit flips, and a scrub finds that. Later writes first make the bucket too large for bbolt to store inline.
	// A read copies an inline bucket if it is unaligned, and an idle member keeps that intact copy until its next commit.
	const database = "/var/lib/etcd/member/snap/db"
	unfit.await(t, "for i in $(seq 8); do etcdctl put padding $(printf %02048d $i); done; etcdctl put padding last-one")
	unfit.await(t, "grep -q last-one "+database)
	unfit.await(t, `for at in $(grep -abo balance=1000 `+database+` | cut -d: -f1); do
		printf balance=1008 | dd of=`+database+` bs=1 seek=$at conv=notrunc
	done; (raftdv scrub || true) | tee /dev/stderr | grep '1 damaged'`)
	unfit.awaitState(t, "is unfit", isUnfit)
	unfit.await(t, "grep damage_confirmed /var/lib/etcd/member/dv-unfit")

	// It crashes while one of the peers that have confirmed the damage is down. Each host has its own process IDs.
	members[2].run(t, "systemctl stop kubelet && kill $(pidof etcd etcd-dv)")
	members[2].await(t, "! pidof etcd etcd-dv")
	startTime := metricOf("process_start_time_seconds")
	crashed := unfit.run(t, startTime)
	unfit.run(t, "kill -KILL $(pidof etcd etcd-dv)")
	unfit.await(t, "now=$("+startTime+") && test $now != "+crashed+" -a $now != 0.000000")
	restarted := unfit.run(t, startTime)

	// The kubelet begins its liveness probes only after the startup probe has succeeded.
	livenessProbes := metricOf(`etcd_server_healthchecks_total.*status="success",type="livez"`)
	unfit.await(t, livenessProbes+" | awk '{ exit $1 < 2 }'")
	if failed := unfit.run(t, metricOf(`etcd_server_healthchecks_total.*status="error",type="livez"`)); failed != "0.000000" {
		t.Errorf("%s liveness probes have failed", failed)
	}
	unfit.await(t, "curl --fail --fail-early "+kubeadmMetrics+"/{livez,readyz,health}")

	unfit.awaitState(t, "is still unfit", isUnfit)
	wantText(t, unfit.run(t, "curl -sS "+kubeadmMetrics+"/dv/serving"), "unfit")
	wantText(t, unfit.run(t, "! etcdctl --command-timeout=1m get account 2>&1"), "unfit")

	// The write needs the unfit member's vote.
	members[1].await(t, "etcdctl put key value")
	if now := unfit.run(t, startTime); now != restarted {
		t.Error("the kubelet has restarted the unfit member")
	}
}
