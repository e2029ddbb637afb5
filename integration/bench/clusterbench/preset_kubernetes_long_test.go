//go:build long

package clusterbench

import (
	"errors"
	"testing"

	"github.com/raftdv/dv/internal/dev/testenv"
)

func kubernetesConfig(t *testing.T) KubernetesConfig {
	cfg := DefaultKubernetes()
	testenv.Require(t, append(testenv.Bridges(), testenv.Programs(cfg.APIServer)...)...)

	cfg.Programs = programs(t)
	cfg.Rest = 0
	cfg.Turns = 1
	return cfg
}

func TestKubernetesMeasuresEveryRow(t *testing.T) {
	got := results(t, RunKubernetes, kubernetesConfig(t))
	if len(got) != len(KubernetesRows()) {
		t.Fatalf("got %d results, want %d", len(got), len(KubernetesRows()))
	}

	for _, r := range got {
		metrics := []string{writesPerSecond, writeMedian, readMedian}
		if r.Name == "idle" {
			metrics = []string{costIdleCPU}
		}
		for _, metric := range metrics {
			if r.Ratio[metric].Median <= 0 {
				t.Errorf("%s has no ratio of %s: %+v", r.Name, metric, r)
			}
		}
	}
}

func TestKubernetesNoticesStaleRead(t *testing.T) {
	cfg := kubernetesConfig(t)
	server, err := startKubeAPIServer(t.Context(), cfg.APIServer, openCostSystem(t, DV))
	if err != nil {
		t.Fatal(err)
	}
	defer server.stop()

	object := configMap{name: "read"}
	if err := errors.Join(server.write(t.Context(), &object), server.read(t.Context(), &object)); err != nil {
		t.Fatal(err)
	}
	object.version += "0" // The API server does not have this write.
	if err := server.read(t.Context(), &object); !errors.Is(err, errStaleRead) {
		t.Errorf("read() = %v, want errStaleRead", err)
	}
}
