//go:build verbs

package devices

import (
	"testing"

	"github.com/raftdv/dv/integration/rig/vm"
)

// Each host of the virtual machine must have a device with nonzero limits.
func TestEveryRDMADeviceReportsItsLimits(t *testing.T) {
	all, err := All()
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < vm.DefaultHosts {
		t.Errorf("%d devices, want %d or more: make test-rdma runs this in a virtual machine that has them", len(all), vm.DefaultHosts)
	}
	for _, d := range all {
		t.Logf("%+v", d)
		if d.Inline <= 0 || d.Requests <= 0 || d.Pieces <= 0 || d.Completions <= 0 {
			t.Errorf("device %s reports a limit of zero", d.Name)
		}
	}
}
