// Replica is a member of a key-value store on package replica. With the build tag format1, it compiles against the last
// commit that wrote that format.
//
//	PUT /KEY, GET /KEY     write and read a key
//	PUT /?ACTION=ARGUMENT  performs one of the actions of a member
//	GET /?saved-by         names the kind of member that has saved the snapshot that was restored last
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/replica"
)

// founders is the number of members that create the cluster.
const founders = 3

var (
	id      = flag.Uint64("id", 0, "the member's ID")
	dir     = flag.String("dir", "", "the member's directory")
	peers   = flag.String("peers", "", "the URLs of the members, in the order of their IDs")
	listen  = flag.String("listen", "", "the address for clients")
	durable = flag.Bool("durable", false, "keep the state on disk")
)

type member struct {
	*replica.Replica[struct{}]
	state *state
}

func main() {
	flag.Parse()
	cfg := replica.Config{ID: fabric.MemberID(*id), SnapshotAfter: 8 << 10}
	cfg.Dir = *dir
	cfg.MaxCatchUpBytes = 1 // A member that returns needs a snapshot.
	cfg.Network.ClusterID = 1
	cfg.Network.Peers = map[fabric.MemberID]string{}
	for i, url := range strings.Split(*peers, ",") {
		cfg.Network.Peers[fabric.MemberID(i+1)] = url
	}

	if _, err := os.Stat(*dir); err != nil && *id <= founders {
		check(replica.Create(cfg))
	}
	m := &member{state: &state{Values: map[string]string{}}}
	var err error
	m.Replica, err = replica.Open(cfg, newMachine(m.state))
	check(err)

	go func() { check(http.ListenAndServe(*listen, m)) }()
	<-m.Done()
	log.Fatal(m.Err())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func (m *member) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key := strings.TrimPrefix(r.URL.Path, "/")
	action, argument, _ := strings.Cut(r.URL.RawQuery, "=")
	body, err := io.ReadAll(r.Body)

	var value string
	switch {
	case err != nil:
	case r.Method == http.MethodPut && action == "":
		_, err = m.Propose(r.Context(), encode(key, string(body)))
	case r.Method == http.MethodPut:
		err = m.act(r.Context(), action, argument, string(body))
	case action == "saved-by":
		err = m.Read(r.Context(), func() { value = m.state.SavedBy })
	default:
		err = m.Read(r.Context(), func() { value = m.state.Values[key] })
	}

	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprint(w, value)
}

func (m *member) act(ctx context.Context, action, argument, body string) error {
	other, _ := strconv.ParseUint(argument, 10, 64) // Not every argument is an ID.
	switch action {
	case "add":
		return m.Add(ctx, fabric.MemberID(other), body)
	case "promote":
		return m.Promote(ctx)
	case "remove":
		if err := m.Remove(ctx, fabric.MemberID(other)); err != nil && !strings.Contains(err.Error(), "is not a member") {
			return err
		}
		return nil
	case "leader":
		return m.transfer(ctx, fabric.MemberID(other))
	case "confined":
		return m.proposeAsLeader(ctx, encode(argument, body))
	default:
		return fmt.Errorf("no action is called %q", action)
	}
}
