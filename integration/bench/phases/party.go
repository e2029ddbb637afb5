package phases

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipes "go.etcd.io/etcd/client/v3/experimental/recipes"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
)

// A setup is the first message to a party.
type setup struct {
	ID       fabric.MemberID
	Peers    map[fabric.MemberID]string
	Endpoint string // of etcd's leader
	Key      string // the prefix of the recipe's keys
}

// A turn asks a party to measure one system.
type turn struct {
	System string
	Phases int
}

// A party passes phases with any of the systems.
type party struct {
	setup   setup
	barrier *barrier.Barrier
	session *concurrency.Session
	phase   int64 // the latest, of any system
}

// Serve runs one party of Run. It answers the messages from in on out, until in ends.
func Serve(in io.Reader, out io.Writer) error {
	requests := json.NewDecoder(in)
	answers := json.NewEncoder(out)

	var p party
	if err := requests.Decode(&p.setup); err != nil {
		return err
	}
	if err := p.connect(); err != nil {
		return err
	}

	var answer measure.Numbers // The answer to the setup is empty.
	for {
		if err := answers.Encode(answer); err != nil {
			return err
		}

		var t turn
		err := requests.Decode(&t)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		answer, err = p.measure(t)
		if err != nil {
			return err
		}
	}
}

// connect opens the barrier and a session of etcd. They stay open until the process ends.
func (p *party) connect() error {
	listener, err := hostproc.Listener()
	if err != nil {
		return err
	}

	// Every run listens on new ports, so one number serves them all.
	network := mesh.Config{ClusterID: 1, Peers: p.setup.Peers, Listener: listener}
	p.barrier, err = barrier.Open(barrier.Config{ID: p.setup.ID, Network: network})
	if err != nil {
		return err
	}

	client, err := clientv3.NewFromURL(p.setup.Endpoint)
	if err != nil {
		return err
	}
	p.session, err = concurrency.NewSession(client)
	return err
}

func (p *party) measure(t turn) (measure.Numbers, error) {
	var times measure.Values
	for range warmUpPhases + t.Phases {
		began := time.Now()
		if err := p.passPhase(t.System); err != nil {
			return nil, fmt.Errorf("%s: %w", t.System, err)
		}
		times = append(times, measure.Millis(time.Since(began)))
	}

	times = times[warmUpPhases:]
	return measure.Numbers{meanMillis: times.Stat("mean"), p99Millis: times.Stat("p99")}, nil
}

func (p *party) passPhase(system string) error {
	p.phase++
	key := fmt.Sprintf("%s/%d", p.setup.Key, p.phase)

	switch system {
	case recipe:
		return recipes.NewDoubleBarrier(p.session, key, len(p.setup.Peers)).Enter()
	case onePut:
		_, err := p.session.Client().Put(context.Background(), key, "")
		return err
	}
	return p.barrier.Wait(context.Background(), p.phase)
}
