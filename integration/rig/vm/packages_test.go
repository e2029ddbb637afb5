package vm

import (
	"errors"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/guard"
)

func TestUnsupportedHostIsToldWhatItNeeds(t *testing.T) {
	if err := checkHost("amd64", "12.11\n"); err != nil {
		t.Errorf("checkHost() = %v on Debian 12, want nil", err)
	}

	for _, host := range []struct{ arch, version, want string }{
		{arch: "arm64", version: "12.11\n", want: "x86-64"},
		{arch: "amd64", version: "13.1\n", want: "docker run"},
		{arch: "amd64", version: "trixie/sid\n", want: "docker run"},
		{arch: "amd64", version: "", want: "docker run"},
	} {
		err := checkHost(host.arch, host.version)
		if !errors.Is(err, guard.ErrUnavailable) || !strings.Contains(err.Error(), host.want) {
			t.Errorf("checkHost(%q, %q) = %v, want ErrUnavailable with %q", host.arch, host.version, err, host.want)
		}
	}
}
