//go:build e2e

package etcddv

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
)

// startOrderedCluster returns when one view holds all members.
func startOrderedCluster(t *testing.T) *testCluster { return startOrderedClusterAt(t, nil) }

// startOrderedClusterAt is like startOrderedCluster, with the given cluster.Config.Placement.
func startOrderedClusterAt(t *testing.T, place func(int, string) (cluster.Placement, error)) *testCluster {
	c := startCluster(t, cluster.Config{
		Binary:    binary(t, cluster.EtcdDV),
		Args:      []string{"--dv-delivery=ordered"},
		Placement: place,
	})
	c.awaitFullView()
	return c
}

// awaitFullView waits until every member is in a view that holds all members.
func (c *testCluster) awaitFullView() {
	c.t.Helper()
	for _, m := range c.Members() {
		c.repeat(m.Name+" is in a view with all members", func(ctx context.Context) error {
			states, err := m.States(ctx)
			if err != nil {
				return err
			}
			if o := states[0].Order; len(o.Members) != len(c.Members()) {
				return fmt.Errorf("its order is %+v", o)
			}
			return nil
		})
	}
}

func (c *testCluster) traceCommand(ctx context.Context, m *cluster.Member, args ...string) *exec.Cmd {
	args = append([]string{"trace", "--endpoints", m.ClientURL, "--timeout", poll.Timeout.String()}, args...)
	return exec.CommandContext(ctx, binary(c.t, cluster.Tool), args...)
}

// trace returns the output of raftdv trace, which must succeed.
func (c *testCluster) trace(m *cluster.Member, args ...string) string {
	c.t.Helper()
	out, err := c.traceCommand(c.t.Context(), m, args...).CombinedOutput()
	if err != nil {
		c.t.Fatalf("raftdv trace: %v\n%s", err, out)
	}
	return string(out)
}

// commonLines returns the lines at the positions that two traces share. It fails if they differ there.
func commonLines(a, b string) (string, error) {
	inA := map[string]string{}
	for line := range strings.Lines(a) {
		inA[strings.Fields(line)[0]] = line
	}
	delete(inA, "gap")

	var common strings.Builder
	for line := range strings.Lines(b) {
		other, ok := inA[strings.Fields(line)[0]]
		if !ok {
			continue
		}
		if line != other {
			return "", fmt.Errorf("the traces differ:\n%s%s", other, line)
		}
		common.WriteString(line)
	}
	return common.String(), nil
}

func TestTracesAreEqualAcrossLeaderKillAndShowTheElection(t *testing.T) {
	t.Parallel()
	c := startOrderedCluster(t)
	leader, survivors := c.roles()
	c.write(3, leader)
	before, err := leader.Status(t.Context())
	c.check(err)

	// On a slow machine the first appends may bypass the order.
	ordered := regexp.MustCompile(fmt.Sprintf(`%x -> \w+ +MsgApp +term %d `, before.Leader, before.RaftTerm))
	poll.Until(t, "both traces show an append of the leader", func() bool {
		c.write(1, leader)
		return ordered.MatchString(c.trace(survivors[0])) && ordered.MatchString(c.trace(survivors[1]))
	})

	leader.Kill()
	c.write(3, survivors...)
	after, err := survivors[0].Status(t.Context())
	c.check(err)

	// On a slow machine the vote request may bypass the order, and the trace must then say so.
	election := regexp.MustCompile(fmt.Sprintf(
		`(?s)%[1]x -> \w+ +MsgApp +term %[2]d .*`+
			`%[3]x (-> \w+ +MsgVote +term %[4]d |has sent \d+ messages? outside the order).*`+
			`%[3]x -> \w+ +MsgApp +term %[4]d `,
		before.Leader, before.RaftTerm, after.Leader, after.RaftTerm))

	var common string
	poll.NoError(t, "both traces show the election", func() error {
		// Another write gives a member that has rejoined the view something to trace.
		c.write(1, survivors[0])
		common, err = commonLines(c.trace(survivors[0]), c.trace(survivors[1]))
		c.check(err)
		if !election.MatchString(common) {
			return fmt.Errorf("their common lines do not match %s:\n%s", election, common)
		}
		return nil
	})
	t.Logf("the common lines are:\n%s", common)

	if _, err := commonLines(common, strings.Replace(common, "MsgApp", "MsgVote", 1)); err == nil {
		t.Error("the comparison accepts a planted difference")
	}
	if all := c.trace(survivors[0], "--json"); strings.Contains(all, c.ledger.Prefix()) {
		t.Errorf("the trace contains a key:\n%s", all)
	}

	elections := c.trace(survivors[0], "--elections")
	t.Logf("the elections are:\n%s", elections)
	if !election.MatchString(elections) || len(elections) >= len(common) {
		t.Error("--elections does not print just the elections")
	}
}

func TestTraceRequiresCredentialsOnceAuthenticationIsEnabled(t *testing.T) {
	t.Parallel()
	c := startOrderedCluster(t)
	m := c.Members()[0]
	binary(t, cluster.Tool) // The build must not count against the timeout.

	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	var complaint strings.Builder
	follow := c.traceCommand(ctx, m, "--follow")
	follow.Stderr = &complaint
	stdout, err := follow.StdoutPipe()
	c.check(err)
	c.check(follow.Start())
	lines := bufio.NewScanner(stdout)
	if !lines.Scan() {
		t.Fatalf("trace --follow printed nothing: %v: %s", follow.Wait(), &complaint)
	}

	c.requirePassword()

	// The login is a log entry, which the running trace must not see.
	if out := c.trace(m, "--user", "root:secret"); !strings.Contains(out, "MsgApp") {
		t.Errorf("a user's trace has no append:\n%s", out)
	}
	for lines.Scan() {
	}
	if err := follow.Wait(); err == nil || !strings.Contains(complaint.String(), "pass --user") {
		t.Errorf("the anonymous trace ended with %v and %q, want a refusal", err, &complaint)
	}

	out, err := c.traceCommand(t.Context(), m).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "pass --user") || strings.Contains(string(out), "view") {
		t.Errorf("without credentials, raftdv trace returned %v and printed %q, want only a refusal", err, out)
	}
}

// requirePassword enables authentication for the user root with the password "secret".
func (c *testCluster) requirePassword() {
	cli := c.client()
	c.repeat("authentication is enabled", func(ctx context.Context) error {
		// A step fails if an earlier attempt has completed it.
		_, addErr := cli.UserAdd(ctx, "root", "secret")
		_, grantErr := cli.UserGrantRole(ctx, "root", "root")
		_, enableErr := cli.AuthEnable(ctx)
		if _, err := cli.Authenticate(ctx, "root", "secret"); err != nil {
			return errors.Join(addErr, grantErr, enableErr, err)
		}
		return nil
	})
}
