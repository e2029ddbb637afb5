//go:build long

package machines

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/vm"
)

// agentEnv is set in a guest, where the test binary is the agent: it runs the member, and lets the
// test read and step the guest's clock.
const agentEnv = "RAFTDV_MACHINES_AGENT"

// These are the ports in a guest.
const (
	clientPort = 2379
	peerPort   = 2380
	agentPort  = 2390
)

func TestMain(m *testing.M) {
	vm.Guest()
	if os.Getenv(agentEnv) != "" {
		fmt.Fprintln(os.Stderr, runAgent(os.Args[1:]))
		os.Exit(1)
	}
	m.Run()
}

// An identity tells one guest from another, and from its own earlier boots.
type identity struct {
	BootID string
	Clock  time.Time
}

// runAgent runs the member's command and serves the test's requests. It returns when either ends.
func runAgent(command []string) error {
	member := exec.Command(command[0], command[1:]...)
	member.Stdout = os.Stdout
	member.Stderr = os.Stdout

	mux := http.NewServeMux()
	mux.HandleFunc("GET /identity", serveIdentity)
	mux.HandleFunc("POST /step/{duration}", serveStep)

	ended := make(chan error, 2)
	go func() { ended <- fmt.Errorf("the member has ended: %v", member.Run()) }()
	go func() { ended <- http.ListenAndServe(fmt.Sprint(":", agentPort), mux) }()
	return <-ended
}

func serveIdentity(w http.ResponseWriter, _ *http.Request) {
	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}

	id := identity{BootID: strings.TrimSpace(string(bootID)), Clock: time.Now()}
	_ = json.NewEncoder(w).Encode(id) // The test reports a truncated answer.
}

// serveStep steps the wall clock, and answers with the new identity.
func serveStep(w http.ResponseWriter, r *http.Request) {
	step, err := time.ParseDuration(r.PathValue("duration"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	clock := unix.NsecToTimeval(time.Now().Add(step).UnixNano())
	if err := unix.Settimeofday(&clock); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	serveIdentity(w, r)
}
