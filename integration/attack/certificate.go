package attack

import (
	"context"
	"net"
	"net/url"
	"os"

	"github.com/raftdv/dv/internal/core/audit"
)

// unusedPort is a port on which no member listens.
const unusedPort = "1"

// disownKey implements byzantine.DisownKey.
func (t *trial) disownKey(ctx context.Context) error {
	member := t.cluster.Members()[attacker]
	client := t.clients[attacker]
	spare := "https://" + net.JoinHostPort(t.attackersHost(), unusedPort)

	// A learner on the attacker's host makes its certificate fit two members. etcd refuses to add one until
	// all members have been connected for some seconds.
	var learner uint64
	err := until(ctx, func(ctx context.Context) error {
		added, err := client.MemberAddAsLearner(ctx, []string{spare})
		if err == nil {
			learner = added.Member.ID
		}
		return err
	})
	if err != nil {
		return err
	}
	if _, err := client.MemberRemove(ctx, learner); err != nil {
		return err
	}

	// After a change of its URLs, the peers no longer take the attacker's word for its key.
	for _, urls := range [][]string{{member.PeerURL, spare}, {member.PeerURL}} {
		if _, err := client.MemberUpdate(ctx, t.ids[attacker], urls); err != nil {
			return err
		}
	}

	// A linearizable read makes each member apply the changes before it meets the new key.
	for _, c := range t.clients {
		if _, err := c.MemberList(ctx); err != nil {
			return err
		}
	}

	member.Stop()
	return member.Restart(ctx)
}

func (t *trial) attackersHost() string {
	u, _ := url.Parse(t.cluster.Members()[attacker].PeerURL) // etcd has accepted the URL.
	return u.Hostname()
}

// namesAttackersCertificate reports whether file holds evidence against the attacker's certificate alone.
func (t *trial) namesAttackersCertificate(file string) bool {
	b, err := os.ReadFile(file)
	if err != nil {
		return false
	}
	e, err := audit.ParseEvidence(b)
	if err != nil {
		return false
	}

	named := e.Certificates()
	return len(named) == 1 && named[0].VerifyHostname(t.attackersHost()) == nil
}
