package demo

import (
	"strings"
	"testing"
)

func TestConfigReportsWhatTheVirtualMachineCannotDo(t *testing.T) {
	for _, name := range []string{RDMA, TimeTriggered} {
		if err := (Config{Fabric: name}).Validate(); err != nil {
			t.Errorf("Validate() = %v for %s, want nil", err, name)
		}
	}

	err := Config{Fabric: "verbs", Members: 7, Stay: true, Stock: "etcd"}.Validate()
	for _, want := range []string{`"verbs": use rdma or time-triggered`, "at most 5", "cannot stay", "omit stock"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Validate() = %v, want an error with %q", err, want)
		}
	}
}
