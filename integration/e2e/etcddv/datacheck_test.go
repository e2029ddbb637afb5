//go:build e2e

package etcddv

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	damagedKey  = "account"
	intactValue = "balance=1000"

	backupPage = "../../../docs/operators/backup.md"
)

func startChecked(t *testing.T, args ...string) *testCluster {
	return startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Args: args})
}

func (c *testCluster) damage(m *cluster.Member) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), poll.Timeout)
	defer cancel()
	c.check(poll.Retry(ctx, func() error { return fault.DamageRecord(ctx, m, damagedKey, intactValue) }))
}

func (c *testCluster) state(m *cluster.Member) (s status.Member) {
	c.t.Helper()
	c.repeat(m.Name+" reports its state", func(ctx context.Context) error {
		states, err := m.States(ctx)
		if err != nil || len(states) != 1 {
			return fmt.Errorf("found %d transports: %v", len(states), err)
		}
		s = states[0]
		return nil
	})
	return s
}

// awaitFindings waits until every running member reports exactly these faults of the culprit.
func (c *testCluster) awaitFindings(culprit *cluster.Member, want ...status.DataCheckFault) {
	c.t.Helper()
	id := c.state(culprit).Member
	for _, m := range c.Members() {
		if m.Pid() == 0 {
			continue
		}
		poll.NoError(c.t, fmt.Sprint(m.Name, " reports ", want), func() error {
			findings := c.state(m).DataCheck.Findings
			matches := func(f status.DataCheckFinding, fault status.DataCheckFault) bool {
				return f.Member == id && f.Fault == fault
			}
			if !slices.EqualFunc(findings, want, matches) {
				return fmt.Errorf("it reports %+v", findings)
			}
			return nil
		})
	}
}

// awaitEqual waits until each of the members has found all the others equal at the current index.
func (c *testCluster) awaitEqual(members ...*cluster.Member) {
	c.t.Helper()
	c.write(1, members...)
	now, err := members[0].Status(c.t.Context())
	c.check(err)

	for _, m := range members {
		poll.NoError(c.t, m.Name+" equals its peers", func() error {
			d := c.state(m).DataCheck
			if len(d.Equal) != len(members)-1 || d.ComparedIndex < now.RaftAppliedIndex || len(d.Findings) > 0 {
				return fmt.Errorf("it reports %+v", d)
			}
			return nil
		})
	}
}

// readThroughAll reads the key with a range and with a transaction, often enough for a client of all
// members to try each. An error that mentions the damage means that the client has not tried another.
func (c *testCluster) readThroughAll() {
	c.t.Helper()
	cli := c.client()
	isIntact := clientv3.Compare(clientv3.Value(damagedKey), "=", intactValue)
	for range 10 * len(c.Members()) {
		c.repeat("a client reads the key", func(ctx context.Context) error {
			got, getErr := cli.Get(ctx, damagedKey)
			compared, txnErr := cli.Txn(ctx).If(isIntact).Commit()
			if err := errors.Join(getErr, txnErr); err != nil {
				c.failIfRefused(err)
				return err
			}
			if string(got.Kvs[0].Value) != intactValue || !compared.Succeeded {
				c.t.Fatalf("got %v, and the comparison is %v", got.Kvs, compared.Succeeded)
			}
			return nil
		})
	}
}

func (c *testCluster) failIfRefused(err error) {
	c.t.Helper()
	mentioned := func(refusal string) bool { return strings.Contains(fmt.Sprint(err), refusal) }
	if slices.ContainsFunc([]string{"damaged", "unfit", "no connection available"}, mentioned) {
		c.t.Fatalf("the client has not tried another member: %v", err)
	}
}

func (c *testCluster) awaitHTTP(m *cluster.Member, path string, want int) {
	c.t.Helper()
	client, err := m.HTTPClient()
	c.check(err)
	defer client.CloseIdleConnections()

	poll.NoError(c.t, fmt.Sprint(path, " has the status ", want), func() error {
		resp, err := client.Get(m.WebURL() + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != want {
			return errors.New(resp.Status)
		}
		return nil
	})
}

// expectScrub runs "raftdv scrub" for a member, and checks its exit code and output.
func (c *testCluster) expectScrub(m *cluster.Member, wantCode int, want string) {
	c.t.Helper()
	args := []string{"scrub", "--endpoints", m.ClientURL, "--timeout", poll.Timeout.String()}
	cmd := exec.CommandContext(c.t.Context(), binary(c.t, cluster.Tool), args...)
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != wantCode || !strings.Contains(string(output), want) {
		c.t.Fatalf("the scrub of %s returned %v, want exit code %d and %q:\n%s", m.Name, err, wantCode, want, output)
	}
}

func TestDamagedMemberThatStaysFitDrainsWhileMajorityServes(t *testing.T) {
	c := startChecked(t, "--dv-drain=on")
	_, followers := c.roles()
	victim := followers[0]
	c.damage(victim)
	c.expectScrub(victim, 3, "checked, 1 damaged")
	c.awaitFindings(victim, status.DataDamaged, status.DataUnfit)
	c.overrule(victim)

	c.awaitHTTP(victim, "/dv/serving", http.StatusServiceUnavailable)
	c.awaitHTTP(victim, "/livez", http.StatusOK)
	c.readThroughAll()

	direct := c.client(victim)
	poll.Until(t, "the damaged member refuses a read of an intact key", func() bool {
		_, err := direct.Get(t.Context(), "intact")
		return strings.Contains(fmt.Sprint(err), "no connection available")
	})

	cli := c.client()
	for range 30 {
		c.failIfRefused(c.putNewKey(t.Context(), cli))
	}
	_, err := fault.SaveSnapshot(t.Context(), c.Cluster, victim)
	c.check(err)

	followers[1].Kill()
	c.awaitHTTP(victim, "/dv/serving", http.StatusOK)
	c.write(1, victim)
}

// runbook returns the commands of the documented procedures that compare the data and then replace a member.
func runbook(t *testing.T) (commands []string) {
	page, err := os.ReadFile(backupPage)
	if err != nil {
		t.Fatal(err)
	}

	for _, heading := range []string{"Compare the members' data", "Replace a member"} {
		_, section, found := strings.Cut(string(page), "\n## "+heading+"\n")
		if !found {
			t.Fatalf("%s has no section %q", backupPage, heading)
		}
		section, _, _ = strings.Cut(section, "\n#")

		for line := range strings.Lines(section) {
			if command, ok := strings.CutPrefix(line, "       "); ok {
				commands = append(commands, strings.TrimSpace(command))
			}
		}
	}
	return commands
}

// expectedExitCode returns the exit code of a command of the procedure, in a cluster with a damaged member.
func expectedExitCode(command string) int {
	switch {
	case strings.HasPrefix(command, "raftdv status"):
		return 3 // The cluster is degraded.
	case strings.HasPrefix(command, "raftdv diff"):
		return 1 // There are differences.
	}
	return 0
}

func TestRunbookReplacesMemberThatHasSkippedWrite(t *testing.T) {
	c := startChecked(t)
	leader, followers := c.roles()
	victim := followers[0]
	c.damage(victim)

	cli := c.client(leader)
	c.repeat("a transaction compares the damaged value", func(ctx context.Context) error {
		isIntact := clientv3.Compare(clientv3.Value(damagedKey), "=", intactValue)
		_, err := cli.Txn(ctx).If(isIntact).Then(clientv3.OpPut("lock", "taken")).Commit()
		return err
	})
	c.awaitFindings(victim, status.DataDamaged, status.DataDiverged, status.DataUnfit)

	tools := []string{filepath.Dir(binary(t, cluster.Etcdctl)), filepath.Dir(binary(t, cluster.Tool)), os.Getenv("PATH")}
	env := append(os.Environ(),
		"PATH="+strings.Join(tools, ":"),
		"ENDPOINTS="+strings.Join(c.Endpoints(), ","),
		"OTHERS="+leader.ClientURL+","+followers[1].ClientURL,
		"ID="+c.state(victim).Member.String(),
		"NAME="+victim.Name,
		"PEER_URL="+victim.PeerURL,
		"DATA_DIR="+victim.DataDir())
	dir := t.TempDir()

	var transcript strings.Builder
	for _, command := range runbook(t) {
		if strings.HasPrefix(command, "cp ") {
			victim.Stop()
		}

		// etcd refuses a member change in the first seconds of a cluster.
		poll.NoError(t, command, func() error {
			shell := exec.CommandContext(t.Context(), "bash", "-ec", command)
			shell.Dir = dir
			shell.Env = env
			output, err := shell.CombinedOutput()
			transcript.Write(output)

			if code := shell.ProcessState.ExitCode(); code != expectedExitCode(command) {
				return fmt.Errorf("exit code %d (%w): %s", code, err, output)
			}
			return nil
		})
	}

	for _, want := range []string{
		"DAMAGED: member", "UNFIT: member", `key "account"`, fault.Flipped(intactValue), `key "lock"`, "missing", "2 keys with differences",
	} {
		if !strings.Contains(transcript.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &transcript)
		}
	}

	c.check(victim.Empty())
	c.check(victim.Restart(t.Context()))
	c.awaitEqual(c.Members()...)
	c.readThroughAll()
}

// churn writes, deletes and compacts keys, some with leases that expire, until ctx is done.
func churn(ctx context.Context, cli *clientv3.Client) {
	lease := clientv3.NoLease
	for i := 0; ctx.Err() == nil; i++ {
		// Requests fail while members restart, and their results do not matter.
		request, cancel := context.WithTimeout(ctx, time.Second)
		key := fmt.Sprint("churn/", i%97)
		switch {
		case i%50 == 0:
			if granted, err := cli.Grant(request, 1); err == nil {
				lease = granted.ID
			}
		case i%7 == 0:
			_, _ = cli.Put(request, fmt.Sprint("leased/", i), "", clientv3.WithLease(lease))
		case i%11 == 0:
			resp, err := cli.Delete(request, key, clientv3.WithPrefix(), clientv3.WithPrevKV())
			if err == nil && i%3 == 0 {
				_, _ = cli.Compact(request, resp.Header.Revision)
			}
		case i%13 == 0:
			_, _ = cli.Get(request, "", clientv3.WithPrefix())
		default:
			_, _ = cli.Put(request, key, fmt.Sprint(i))
		}
		cancel()
	}
}

func TestSoundMembersAreNeverReported(t *testing.T) {
	c := startChecked(t, "--snapshot-count=50", "--snapshot-catchup-entries=20")
	members := c.Members()
	cli := c.client()

	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	for range 3 {
		load.Go(func() { churn(ctx, cli) })
	}

	for i, m := range members {
		// The member misses enough writes to need a snapshot.
		m.Kill()
		c.write(100, members[(i+1)%len(members)])
		c.check(m.Restart(ctx))
		c.awaitEqual(members...)

		c.repeat(m.Name+" defragments", func(ctx context.Context) error {
			_, err := cli.Defragment(ctx, m.ClientURL)
			return err
		})

		// This time it replays its log.
		m.Kill()
		c.check(m.Restart(ctx))
		c.awaitEqual(members...)
	}

	members[0].Stop()
	members[0].SetBinary(binary(t, cluster.Etcd))
	c.check(members[0].Restart(ctx))
	c.awaitEqual(members[1:]...)

	for _, m := range members {
		log, err := os.ReadFile(m.LogPath())
		c.check(err)
		if findings := cluster.Findings(log); len(findings) > 0 {
			t.Errorf("%s has logged %q", m.Name, findings)
		}
	}
}
