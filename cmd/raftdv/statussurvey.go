package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/status"
)

// graceDivisor is the ratio of --timeout to a survey's grace, which is thus one second by default.
const graceDivisor = 5

// A survey collects the states of a cluster's members. It asks every endpoint at once and logs in at each
// separately, so no member delays the answer of another. The goroutine that calls run owns all fields.
type survey struct {
	client *adminclient.Client
	// grace is how long the survey waits for further answers after the first that describes the whole
	// cluster.
	grace time.Duration

	given      []endpointStatus // the answers of client.Endpoints, in the same order
	discovered []status.Member  // the answers from advertised client URLs

	answers chan func()     // each request sends one function, which records its result
	pending int             // the number of requests that have not sent theirs
	asked   map[string]bool // the URLs to which a request has been sent
}

// run asks the endpoints, and other members if necessary. It returns when all requests have ended.
func (s *survey) run(ctx context.Context) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	s.given = make([]endpointStatus, len(s.client.Endpoints))
	s.answers = make(chan func())
	s.asked = make(map[string]bool)
	for i, endpoint := range s.client.Endpoints {
		s.askEndpoint(ctx, i, endpoint)
	}

	var graceEnded <-chan time.Time
	for s.pending > 0 {
		select {
		case <-graceEnded:
			cancel(fmt.Errorf("no answer within %v of the first: check for a stalled member, or increase --timeout",
				s.grace))
		case record := <-s.answers:
			s.pending--
			record()
		}

		for _, state := range s.states() {
			if !describesCluster(state) {
				continue
			}
			if graceEnded == nil {
				graceEnded = time.After(s.grace)
			}
			s.followUp(ctx, &state)
		}
	}
}

func (s *survey) askEndpoint(ctx context.Context, i int, endpoint string) {
	s.asked[endpoint] = true
	s.pending++
	go func() {
		answer := fetchStatus(ctx, s.client, endpoint)
		s.answers <- func() { s.given[i] = answer }
	}()
}

// followUp asks all other members if the reporter has lost contact with any. An unreachable member may
// answer that it is cut off, and only the remaining members can tell on which side the fault lies.
func (s *survey) followUp(ctx context.Context, reporter *status.Member) {
	if !slices.ContainsFunc(reporter.Health.Members, outOfContact) {
		return
	}

	for _, m := range reporter.Health.Members {
		if s.hasAnswered(m.Member) {
			continue
		}
		for _, url := range m.ClientURLs {
			if !s.asked[url] && mayFollow(s.client.Endpoints, url) {
				s.askMember(ctx, reporter.Cluster, m.Member, url)
			}
		}
	}
}

// askMember asks a member at an advertised URL, and ignores any failure.
func (s *survey) askMember(ctx context.Context, cluster string, id fabric.MemberID, url string) {
	s.asked[url] = true
	s.pending++
	go func() {
		// A member that is cut off cannot complete a login, so first try without one.
		states, err := s.client.DebugStatus(ctx, url)
		if err != nil {
			states, _ = s.client.States(ctx, url)
		}

		// A URL such as http://localhost:2379 can lead to some other server from here.
		states = slices.DeleteFunc(states, func(m status.Member) bool { return m.Cluster != cluster || m.Member != id })
		s.answers <- func() { s.discovered = append(s.discovered, states...) }
	}()
}

// mayFollow reports whether an advertised URL is as secure as one of the endpoints. A member must not be
// able to direct the user's password to a plaintext URL or a local socket.
func mayFollow(endpoints []string, url string) bool {
	isPlaintext := func(url string) bool { return strings.HasPrefix(url, "http://") }
	if isPlaintext(url) {
		return slices.ContainsFunc(endpoints, isPlaintext)
	}
	return strings.HasPrefix(url, "https://")
}

func (s *survey) hasAnswered(id fabric.MemberID) bool {
	return slices.ContainsFunc(s.states(), func(m status.Member) bool { return m.Member == id })
}

// states returns all states that have arrived.
func (s *survey) states() (states []status.Member) {
	for _, e := range s.given {
		states = append(states, e.Members...)
	}
	return append(states, s.discovered...)
}

// checkOneCluster returns an error if the endpoints belong to different clusters.
func (s *survey) checkOneCluster() error {
	var firstEndpoint, firstCluster string
	for _, e := range s.given {
		for _, m := range e.Members {
			if firstEndpoint == "" {
				firstEndpoint = e.Endpoint
				firstCluster = m.Cluster
			}
			if m.Cluster != firstCluster {
				return fmt.Errorf("%s belongs to cluster %s, but %s belongs to cluster %s: "+
					"pass the endpoints of one cluster", firstEndpoint, firstCluster, e.Endpoint, m.Cluster)
			}
		}
	}
	return nil
}

// describesCluster reports whether a state includes the health of all members.
func describesCluster(state status.Member) bool {
	return state.Health != nil && len(state.Health.Members) > 0
}

func outOfContact(m status.MemberHealth) bool {
	return m.Cause == status.Unreachable || m.Cause == status.CutOff
}

func fetchStatus(ctx context.Context, a *adminclient.Client, endpoint string) endpointStatus {
	members, err := a.States(ctx, endpoint)

	// The JSON has an empty list for an endpoint without members, not null.
	s := endpointStatus{Endpoint: endpoint, Members: append([]status.Member{}, members...)}
	if errors.Is(err, adminclient.ErrNotFound) {
		s.Sidecar, err = fetchSidecarState(ctx, a, endpoint)
	}

	switch {
	case err == nil:
	case ctx.Err() != nil:
		s.Error = context.Cause(ctx).Error()
	case errors.Is(err, context.DeadlineExceeded) && a.User != "":
		s.Error = err.Error() + "; a login needs a working leader and a member that can apply entries, " +
			"whereas --cert without --user does not"
	default:
		s.Error = err.Error()
	}
	return s
}
