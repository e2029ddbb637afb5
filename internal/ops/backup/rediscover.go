package backup

import (
	"context"
	"fmt"
	"strings"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/dbdiff"
	"github.com/raftdv/dv/internal/ops/survey"
)

// survey asks the members at the client's endpoints. The caller must close j.collector.
func (j *job) survey(ctx context.Context) {
	j.collector = survey.NewCollector(j.client)
	j.cluster = j.collector.Ask(ctx)
	if j.Rediscover && j.cluster.Verdict == survey.Unknown {
		j.rediscover(ctx)
	}
}

// rediscover replaces the endpoints with the first member of the latest backup that still describes its cluster.
func (j *job) rediscover(ctx context.Context) {
	entries, _ := backupfile.List(j.file.Dir())
	if len(entries) == 0 {
		return
	}
	latest := entries[len(entries)-1]
	urls, _ := dbdiff.ClientURLs(latest.Path) // Without them, the error of the given endpoints stands.

	// The credentials must not go to a plaintext URL unless the user has given one.
	scheme, _, _ := strings.Cut(j.client.Endpoints[0], "://")
	for _, url := range urls {
		if !strings.HasPrefix(url, scheme+"://") && !strings.HasPrefix(url, "https://") {
			continue
		}

		client := *j.client
		client.Endpoints = []string{adminclient.WithoutUser(url)}
		collector := survey.NewCollector(&client)
		cluster := collector.Ask(ctx)
		if cluster.Verdict == survey.Unknown || cluster.Cluster != latest.Cluster {
			collector.Close()
			continue
		}

		j.notes = append(j.notes, fmt.Sprintf("found the cluster at %s, which the latest backup lists, instead of at %s",
			client.Endpoints[0], strings.Join(j.client.Endpoints, ",")))
		j.collector.Close()
		j.client = &client
		j.collector = collector
		j.cluster = cluster
		return
	}
}
