package cluster

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
)

// EnvPrefix is the prefix of the environment variables that configure etcd and etcd-dv.
const EnvPrefix = "ETCD_"

// Variables returns the ETCD_* variables of this process as NAME=value. Like etcd, it treats an empty
// variable as unset.
func Variables() []string {
	var all []string
	for _, v := range os.Environ() {
		_, value, _ := strings.Cut(v, "=")
		if strings.HasPrefix(v, EnvPrefix) && value != "" {
			all = append(all, v)
		}
	}
	return all
}

var warnOfVariablesOnce = sync.OnceFunc(func() { warnOfVariables(os.Stderr) })

// warnOfVariables names the variables that the members do not inherit, so that nobody attributes a
// result to them.
func warnOfVariables(out io.Writer) {
	for _, v := range Variables() {
		name, _, _ := strings.Cut(v, "=")
		fmt.Fprintf(out, "warning: %s has no effect, because this command does not pass it to the members\n", name)
	}
}
