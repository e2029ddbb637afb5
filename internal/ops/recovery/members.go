package recovery

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
)

// chooseMembers returns the members of the new cluster, which are the given ones, or else the backup's started
// voters. It also describes each member of the backup that it omits.
func chooseMembers(given types.URLsMap, backup []*membership.Member) (members types.URLsMap, omitted []string, err error) {
	members = given
	if len(given) == 0 {
		if members, err = startedVoters(backup); err != nil {
			return nil, nil, fmt.Errorf("%w: list the new members with --initial-cluster", err)
		}
	}
	if config.CheckDuplicateURL(members) {
		return nil, nil, errors.New("two members have the same peer URL: give each its own in --initial-cluster")
	}

	for _, m := range backup {
		urls := strings.Join(m.PeerURLs, ", ")
		switch {
		case isAmong(m, members):
		case !m.IsStarted():
			omitted = append(omitted, fmt.Sprintf("the member at %s, which has never started", urls))
		case m.IsLearner:
			omitted = append(omitted, fmt.Sprintf("the learner %s at %s", m.Name, urls))
		default:
			omitted = append(omitted, fmt.Sprintf("the voter %s at %s", m.Name, urls))
		}
	}
	slices.Sort(omitted)
	return members, omitted, nil
}

func startedVoters(backup []*membership.Member) (types.URLsMap, error) {
	voters := types.URLsMap{}
	for _, m := range backup {
		if m.IsLearner || !m.IsStarted() {
			continue
		}

		if voters[m.Name] != nil {
			return nil, fmt.Errorf("the backup has two members named %q", m.Name)
		}
		if strings.ContainsAny(m.Name, ",=") {
			return nil, fmt.Errorf("etcd cannot found a cluster with the member name %q", m.Name)
		}

		urls, err := types.NewURLs(m.PeerURLs)
		if err != nil {
			return nil, fmt.Errorf("the backup's member %s has invalid peer URLs: %w", m.Name, err)
		}
		voters[m.Name] = urls
	}

	if len(voters) == 0 {
		return nil, errors.New("the backup names no voter")
	}
	return voters, nil
}

// isAmong reports whether a member of the backup is one of the new members, which may have other URLs.
func isAmong(m *membership.Member, members types.URLsMap) bool {
	if members[m.Name] != nil {
		return true
	}

	all := members.URLs()
	return slices.ContainsFunc(m.PeerURLs, func(url string) bool { return slices.Contains(all, url) })
}
