//go:build linux

package shm_test

import (
	"crypto/rand"
	"fmt"
	"log"
	"os"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/shm"
)

// Two members exchange a frame. They would normally run in separate processes.
func Example() {
	dir, err := os.MkdirTemp("", "shm")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	key := []byte(rand.Text())
	h := printer{up: make(chan bool, 2), delivered: make(chan bool, 1)}
	open := func(self, peer fabric.MemberID) *shm.Port {
		port, err := shm.New(shm.Config{Dir: dir, Options: shm.Options{Self: self, Incarnation: 1}}, h)
		if err != nil {
			log.Fatal(err)
		}
		err = port.Connect(peer, shm.Session{PeerIncarnation: 1, Key: key})
		if err != nil {
			log.Fatal(err)
		}
		return port
	}
	a, b := open(1, 2), open(2, 1)
	defer a.Close()
	defer b.Close()
	<-h.up
	<-h.up

	err = a.Send([]fabric.Outgoing{{To: []fabric.MemberID{2}, Body: []byte("hello")}})
	if err != nil {
		log.Fatal(err)
	}
	<-h.delivered
	// Output: from 1: hello
}

// printer is a handler that prints the frames that it receives.
type printer struct{ up, delivered chan bool }

func (p printer) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	for _, f := range frames {
		fmt.Printf("from %s: %s\n", from, f.Body)
	}
	p.delivered <- true
}

func (p printer) Link(_ fabric.MemberID, s fabric.LinkState) {
	if s.Up {
		p.up <- true
	}
}

func (printer) Gap(fabric.MemberID, fabric.Gap) {}
func (printer) Row(fabric.MemberID, fabric.Row) {}
func (printer) Resolve([]fabric.Resolution)     {}
