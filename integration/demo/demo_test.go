//go:build e2e

package demo

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/ops/adminclient"
)

func TestMain(m *testing.M) {
	Guest()
	goleak.VerifyTestMain(m)
}

func etcdDV(t *testing.T) string {
	t.Helper()
	bin, err := cluster.Build(t.Context(), cluster.EtcdDV)
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

func stock(t *testing.T) string {
	t.Helper()
	bin, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

func TestRunShowsEachPromiseAndStaysUntilCanceled(t *testing.T) {
	for _, tls := range sweep.Size([]bool{false}, []bool{false, true}) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		out := &watcher{on: "stays up until"}
		out.do = func() {
			defer cancel()
			if !tls {
				checkClusterIsOrdered(t, out.String())
			}
		}
		err := Run(ctx, Config{
			Binary:   etcdDV(t),
			Stock:    stock(t),
			TLS:      tls,
			Load:     time.Second,
			Deadline: 2 * time.Second,
			Stay:     true,
			Etcdctl:  "/nowhere/etcdctl",
		}, out)
		if err != nil || ctx.Err() == nil {
			t.Fatalf("Run() = %v with context error %v, want nil after cancellation\n%s", err, ctx.Err(), out)
		}

		for _, want := range []string{
			"etcd-dv     next write after",
			"stock etcd  next write after",
			"requests failed, the slowest took",
			"none lost",
			"The order is the same at every member",
			"a new leader in round 3 (term +",
			"2 of 2 honest members hold evidence",
			"signed two",
			"export ETCDCTL_ENDPOINTS=http",
			"make etcdctl",
			"raftdv status\n",
			"The dashboard is at http://127.0.0.1:",
		} {
			if !strings.Contains(out.String(), want) {
				t.Errorf("output does not contain %q:\n%s", want, out)
			}
		}
	}
}

// checkClusterIsOrdered asks the first endpoint that the demo has printed for its mode of delivery.
func checkClusterIsOrdered(t *testing.T, output string) {
	t.Helper()
	endpoint := regexp.MustCompile(`ETCDCTL_ENDPOINTS=([^,]+)`).FindStringSubmatch(output)[1]
	client, err := adminclient.New(adminclient.Config{Endpoints: []string{endpoint}, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	states, err := client.DebugStatus(t.Context(), endpoint, false)
	if err != nil {
		t.Fatal(err)
	}
	if got := states[0].Order.Delivery; got != "ordered" {
		t.Errorf("the cluster that stays has the delivery %q, want ordered", got)
	}
}

// The members fall back to UDP and work, but that is not what the user has asked to see.
func TestRunFailsIfBinaryLacksTheChosenFabric(t *testing.T) {
	var out strings.Builder
	err := Run(t.Context(), Config{Binary: etcdDV(t), Args: []string{"--dv-fabrics=verbs,udp,stream"}}, &out)

	if !errors.Is(err, cluster.ErrFabricUnused) {
		t.Errorf("Run() = %v, want ErrFabricUnused", err)
	}
	if text := out.String(); strings.Contains(text, "verbs") || strings.Contains(text, "passed") {
		t.Errorf("the output claims a result:\n%s", text)
	}
}

// An interrupted run has not verified the writes, so it must not report success.
func TestInterruptedRunFails(t *testing.T) {
	for _, at := range []string{"Failover", "next write after", "Byzantine"} {
		t.Run(at, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			out := &watcher{on: at, do: cancel}
			err := Run(ctx, Config{Binary: etcdDV(t), Load: 500 * time.Millisecond}, out)
			if !errors.Is(err, context.Canceled) {
				t.Errorf("Run() = %v, want context.Canceled\n%s", err, out.String())
			}
		})
	}
}

// A watcher is an io.Writer that calls do when the written text contains the string on.
type watcher struct {
	strings.Builder
	on string
	do func()
}

func (w *watcher) Write(p []byte) (int, error) {
	if strings.Contains(string(p), w.on) {
		w.do()
	}
	return w.Builder.Write(p)
}

func TestConfigReportsAllErrors(t *testing.T) {
	if err := (Config{}).Validate(); err != nil {
		t.Error(err)
	}
	err := Config{Members: 2, Load: -1, Deadline: -1}.Validate()
	for _, want := range []string{"2 members cannot tolerate a failure", "load of -1ns", "deadline of -1ns"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
