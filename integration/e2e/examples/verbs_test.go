//go:build verbs

package examples

import (
	"fmt"
	"os"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
)

func TestExamplesOverVerbs(t *testing.T) {
	for _, e := range examples {
		t.Run(e.name, func(t *testing.T) {
			binary := "./examples/" + e.name
			if _, err := os.Stat(binary); err != nil {
				t.Fatalf("%v: run this test with make test-rdma, which provides the binary", err)
			}

			runScenario(t, e, binary, mesh.FabricVerbs, func(id fabric.MemberID) []string {
				return []string{fmt.Sprintf("--rdma-device=rxe%d", id)}
			})
		})
	}
}
