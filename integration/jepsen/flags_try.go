package jepsen

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// Try starts a single member with the flags, and returns the server's complaint if it does not come up.
// A list of valid flags would not do, because the binary can be of any version, and etcd checks some
// values only while it starts.
func (f Flags) Try(ctx context.Context, binary string) error {
	if len(f) == 0 {
		return nil
	}

	c, err := cluster.New(ctx, cluster.Config{Binary: binary, Size: 1, Args: f.Args(), PeerTLS: f.NeedPeerTLS()})
	if err != nil {
		return fmt.Errorf("%s does not start with %v:\n%s\ncorrect the flags or the ETCD_* variables: see %[1]s --help",
			binary, f, complaint(err.Error()))
	}
	c.Close()
	return nil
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
