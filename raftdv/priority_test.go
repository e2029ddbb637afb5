package raftdv

import (
	"strings"
	"testing"
)

// A priority that cannot be is refused by the transport, and by the port that it is handed to.
func TestUDPPriority(t *testing.T) {
	cfg := Config{ListenUDP: "127.0.0.1:0", UDPPriority: 16}
	if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "UDPPriority is 16") {
		t.Errorf("the transport: %v", err)
	}
	if _, err := (&Transport{ID: 1, cfg: cfg}).openSessionPort(FabricUDP, nil); err == nil || !strings.Contains(err.Error(), "Priority is 16") {
		t.Errorf("the port: %v", err)
	}
}
