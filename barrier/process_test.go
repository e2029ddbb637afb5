//go:build e2e

package barrier_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// These environment variables make TestPartyProcess run a party.
const (
	envID    = "BARRIER_TEST_ID"
	envURLs  = "BARRIER_TEST_URLS"
	envLog   = "BARRIER_TEST_LOG"
	envCrash = "BARRIER_TEST_CRASH" // the phase in which the process exits before its work
)

const (
	processCount = 3
	crashStatus  = 42
)

// TestPartyProcess is the child process of the next test. It runs the example's code, and its work is
// to append the phase to a file that all parties share.
func TestPartyProcess(t *testing.T) {
	id, _ := strconv.Atoi(os.Getenv(envID))
	if id == 0 {
		return
	}

	peers := map[fabric.MemberID]string{}
	for i, url := range strings.Fields(os.Getenv(envURLs)) {
		peers[fabric.MemberID(i+1)] = url
	}
	log, err := os.OpenFile(os.Getenv(envLog), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()

	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	// The same number for all runs is the harder case, in which only Close separates them.
	err = runPhases(ctx, 1, fabric.MemberID(id), peers, func(phase int64) {
		if os.Getenv(envCrash) == fmt.Sprint(phase) {
			os.Exit(crashStatus)
		}
		fmt.Fprintln(log, id, phase)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Each party runs the program twice without a pause, and the last one crashes in the second run.
func TestProcessesKeepInStepAcrossRunsAndACrash(t *testing.T) {
	urls := freeURLs(t)
	logs := []string{filepath.Join(t.TempDir(), "first"), filepath.Join(t.TempDir(), "second")}

	run := func(id int, log string, crash int) error {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestPartyProcess$")
		cmd.Env = append(os.Environ(), envURLs+"="+urls, envLog+"="+log,
			fmt.Sprintf("%s=%d", envID, id), fmt.Sprintf("%s=%d", envCrash, crash))
		output, err := cmd.CombinedOutput()
		if crashed := cmd.ProcessState.ExitCode() == crashStatus; crash != 0 && crashed {
			return nil
		}
		if err != nil || crash != 0 {
			return errors.Join(err, fmt.Errorf("party %d ended unexpectedly: %s", id, output))
		}
		return nil
	}

	var results []<-chan error
	for id := 1; id <= processCount; id++ {
		results = append(results, start(func() error {
			err := run(id, logs[0], 0)
			if id == processCount {
				err = errors.Join(err, run(id, logs[1], 6))
			}
			return errors.Join(err, run(id, logs[1], 0))
		}))
	}
	for _, result := range results {
		if err := <-result; err != nil {
			t.Error(err)
		}
	}

	for _, path := range logs {
		log, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := checkLog(string(log)); err != nil {
			t.Errorf("%s run: %v", filepath.Base(path), err)
		}
	}
}

// freeURLs returns a URL on loopback for each party, separated by spaces.
func freeURLs(t *testing.T) string {
	var urls []string
	for range processCount {
		// Outgoing connections use 127.0.0.1, so they cannot take a port while its party is down.
		listener, err := net.Listen("tcp", "127.0.8.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		urls = append(urls, "http://"+listener.Addr().String())
	}
	return strings.Join(urls, " ")
}

// checkLog checks that all parties did ten phases, and none before all had done the previous one.
func checkLog(log string) error {
	var done [processCount]int
	for line := range strings.Lines(log) {
		var id, phase int
		if _, err := fmt.Sscan(line, &id, &phase); err != nil {
			return err
		}

		done[id-1] = max(done[id-1], phase)
		if min(done[0], done[1], done[2]) < phase-1 {
			return fmt.Errorf("%w: party %d worked on phase %d when the parties had done %v", errEarly, id, phase, done)
		}
	}

	if done != [processCount]int{10, 10, 10} {
		return fmt.Errorf("%w: they did the phases %v", errStuck, done)
	}
	return nil
}

func TestCheckOfTheLogCatchesEarlyAndUnfinishedParties(t *testing.T) {
	for log, want := range map[string]error{"1 1\n2 1\n1 2\n": errEarly, "1 1\n2 1\n3 1\n": errStuck} {
		if err := checkLog(log); !errors.Is(err, want) {
			t.Errorf("the log %q has the error %v, want %v", log, err, want)
		}
	}
}
