package transport

import (
	"strings"
	"testing"
)

// Both Config.Validate and the udp port reject a priority that is out of range.
func TestInvalidUDPPriorityIsRejected(t *testing.T) {
	cfg := Config{ListenUDP: "127.0.0.1:0", UDPPriority: 16}
	if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "UDPPriority is 16") {
		t.Errorf("Validate() = %v, want an error about UDPPriority", err)
	}
	if _, err := (&portSet{env: &env{localID: 1, cfg: cfg}}).openSessionPort(mesh.FabricUDP, nil); err == nil || !strings.Contains(err.Error(), "Priority is 16") {
		t.Errorf("openSessionPort() = %v, want an error about Priority", err)
	}
}
