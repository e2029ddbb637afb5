//go:build long

package machines

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/vm"
)

const (
	// requestTimeout bounds one request to a member or an agent.
	requestTimeout = 20 * time.Second
	// maxAnswer bounds the size of an HTTP response, in bytes.
	maxAnswer = 4 << 20
)

// A guest is a virtual machine that runs one member.
type guest struct {
	name   string
	server *vm.Server
	config vm.Config
	// log collects the member's output across boots.
	log *os.File

	// clientURL and agentURL are forwarded from the host to the guest.
	clientURL string
	agentURL  string
	client    *clientv3.Client

	// writes counts the writes that this member has acknowledged.
	writes atomic.Uint64

	// cutPower ends the current boot, and off is closed when its QEMU process has exited.
	cutPower context.CancelFunc
	off      chan struct{}
}

func (g *guest) peerURL() string { return fmt.Sprintf("http://%s:%d", g.server.Address(), peerPort) }

// powerOn starts to boot the guest. It calls failed if the guest stops while it has power.
func (g *guest) powerOn(ctx context.Context, failed func(error)) {
	ctx, cancel := context.WithCancel(ctx)
	off := make(chan struct{})
	g.cutPower = cancel
	g.off = off

	go func() {
		defer close(off)
		status, err := vm.Run(ctx, g.config)
		if ctx.Err() == nil {
			failed(fmt.Errorf("%s has stopped by itself, with status %d and error %v", g.name, status, err))
		}
	}()
}

// powerOff cuts the power of all the guests at once, and waits until their processes have exited.
func powerOff(guests ...*guest) {
	for _, g := range guests {
		g.cutPower()
	}
	for _, g := range guests {
		<-g.off
	}
}

func (g *guest) identity(ctx context.Context) (identity, error) {
	var id identity
	err := request(ctx, http.MethodGet, g.agentURL+"/identity", &id)
	return id, err
}

// stepClock steps the guest's wall clock, and returns its identity after the step.
func (g *guest) stepClock(ctx context.Context, step time.Duration) (identity, error) {
	var id identity
	err := request(ctx, http.MethodPost, g.agentURL+"/step/"+step.String(), &id)
	return id, err
}

// request sends an HTTP request, and decodes the JSON of its response into answer.
func request(ctx context.Context, method, url string, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return err
	}
	req.Close = true // A connection would not survive a power cut.

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", url, resp.Status, body)
	}
	return json.Unmarshal(body, answer)
}
