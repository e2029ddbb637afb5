package jepsen

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// Try starts a single member with the flags, and returns the server's complaint if it does not come up,
// or cannot open a fabric that the flags choose.
// A list of valid flags would not do, because the binary can be of any version, and etcd checks some
// values only while it starts.
func (f Flags) Try(ctx context.Context, binary string) error {
	if len(f) == 0 {
		return nil
	}

	c, err := cluster.New(ctx, cluster.Config{Binary: binary, Size: 1, Args: f.Args(), PeerTLS: f.NeedPeerTLS()})
	if err != nil {
		return f.startError(binary, complaint(err.Error()))
	}
	defer c.Close()
	return c.CheckChosenFabrics(ctx)
}

// startError adds a remedy to the reason why a server does not start with the flags.
func (f Flags) startError(binary, reason string) error {
	remedy := "correct the flags or the ETCD_* variables"

	// A variable that is not meant for etcd, such as ETCD_VER, cannot be told from a misspelled one.
	if name, unknown := strings.CutPrefix(reason, "flag provided but not defined: -"); unknown {
		variable := cluster.EnvPrefix + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		remedy = fmt.Sprintf(`correct --%s, or run "unset %s" if it comes from that variable`, name, variable)
	}
	return fmt.Errorf("%s does not start with %v:\n%s\n%s: see %[1]s --help", binary, f, reason, remedy)
}

// complaint shortens an error of cluster.New, which ends with the member's output, to the reason.
func complaint(failure string) string {
	_, output, _ := strings.Cut(failure, "\n")
	output, _, _ = strings.Cut(output, "Usage:")
	output, _, _ = strings.Cut(output, "\ngoroutine ")
	output = strings.TrimSpace(output)
	if output == "" {
		return failure
	}

	// If the logger was running, its last entry has the reason.
	var entry struct{ Error string }
	last := output[strings.LastIndex(output, "\n")+1:]
	if json.Unmarshal([]byte(last), &entry) == nil && entry.Error != "" {
		return entry.Error
	}
	return output
}
