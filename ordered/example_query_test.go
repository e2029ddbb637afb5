package ordered_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/ordered"
)

const (
	branches       = 3
	accounts       = 30
	openingBalance = 100
)

// A transfer moves money between two accounts, which usually belong to different branches.
type transfer struct{ From, To, Amount int }

// A branch is a member that holds only its own share of the accounts.
type branch struct {
	group    *ordered.Group
	balances map[int]int // used only by the goroutine that calls Receive
}

func newBranch(id fabric.MemberID) *branch {
	b := &branch{balances: map[int]int{}}
	for account := int(id) - 1; account < accounts; account += branches {
		b.balances[account] = openingBalance
	}
	return b
}

// run applies the branch's side of each transfer, until the group is closed.
func (b *branch) run() {
	for {
		e, err := b.group.Receive(context.Background())
		if err != nil {
			return
		}
		if e.Kind != ordered.KindMessage {
			continue
		}

		var t transfer
		if err := json.Unmarshal(e.Body, &t); err != nil {
			log.Fatal(err)
		}
		b.add(t.From, -t.Amount)
		b.add(t.To, t.Amount)
	}
}

func (b *branch) add(account, amount int) {
	if _, isOwn := b.balances[account]; isOwn {
		b.balances[account] += amount
	}
}

// answer returns the sum of the branch's accounts. Receive calls it between two transfers.
func (b *branch) answer(ordered.Query) []byte {
	sum := 0
	for _, balance := range b.balances {
		sum += balance
	}
	return strconv.AppendInt(nil, int64(sum), 10)
}

// transferAtRandom sends transfers until ctx is done.
func (b *branch) transferAtRandom(ctx context.Context) {
	for {
		body, _ := json.Marshal(transfer{From: rand.N(accounts), To: rand.N(accounts), Amount: rand.N(50)})
		ticket, err := b.group.Send(ctx, fabric.ClassAgreed, body)
		if err != nil || ticket.Wait(ctx) != nil {
			return
		}
	}
}

// total asks all branches for their sums, and adds them up.
func (b *branch) total(ctx context.Context) int {
	replies, err := b.group.Query(ctx, nil)
	if err != nil {
		log.Fatal(err)
	}
	if len(replies.Bodies) < branches {
		log.Fatalf("only %d branches have answered; %v have left", len(replies.Bodies), replies.Left)
	}

	total := 0
	for _, body := range replies.Bodies {
		sum, _ := strconv.Atoi(string(body))
		total += sum
	}
	return total
}

// This example divides accounts among three members, and sums them while money moves between the
// members. All members answer at the same position in the order, so the total never varies.
func ExampleGroup_Query() {
	dir, err := os.MkdirTemp("", "ordered")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	voters := []fabric.MemberID{1, 2, 3}
	listeners := map[fabric.MemberID]net.Listener{}
	urls := map[fabric.MemberID]string{}
	for _, id := range voters {
		listeners[id], err = net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			log.Fatal(err)
		}
		urls[id] = "http://" + listeners[id].Addr().String()
	}

	var all []*branch
	for _, id := range voters {
		b := newBranch(id)
		cfg := ordered.Config{
			ID:      id,
			Dir:     filepath.Join(dir, fmt.Sprint(id)),
			Network: mesh.Config{Peers: urls, Listener: listeners[id]},
			Answer:  b.answer,
			// The accounts are not replicated, so the members wait long for each other.
			SuspectAfter: 20 * time.Second,
			StallAfter:   20 * time.Second,
		}
		if id == 1 {
			// A real program does this once, on an operator's command.
			if err := ordered.Found(cfg); err != nil {
				log.Fatal(err)
			}
		}

		b.group, err = ordered.Open(cfg)
		if err != nil {
			log.Fatal(err)
		}
		defer b.group.Close()

		go b.run()
		all = append(all, b)
	}

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	for _, id := range voters[1:] {
		if err := all[0].group.AddVoter(ctx, id, urls[id]); err != nil {
			log.Fatal(err)
		}
	}

	var senders sync.WaitGroup
	for _, b := range all {
		senders.Go(func() { b.transferAtRandom(ctx) })
	}

	seen := map[int]int{}
	for i := range 100 {
		seen[all[i%branches].total(ctx)]++
	}
	cancel()
	senders.Wait()

	for total, times := range seen {
		fmt.Printf("the total was %d in %d queries\n", total, times)
	}
	// Output:
	// the total was 3000 in 100 queries
}
