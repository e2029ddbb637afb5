package memnet

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const urlA, urlB, urlC = "http://10.0.0.1:1", "http://10.0.0.2:1", "http://10.0.0.3:1"

// A testNetwork has the hosts at urlA, urlB and urlC.
type testNetwork struct {
	Network
	t         *testing.T
	listeners map[string]net.Listener
	dial      map[string]DialFunc
}

func withHosts(t *testing.T, f func(*testing.T, *testNetwork)) {
	synctest.Test(t, func(t *testing.T) {
		n := &testNetwork{t: t, listeners: map[string]net.Listener{}, dial: map[string]DialFunc{}}
		defer n.Close()
		for _, url := range []string{urlA, urlB, urlC} {
			var err error
			n.listeners[url], n.dial[url], err = n.Attach(url)
			expectError(t, "attach", err, nil)
		}
		f(t, n)
	})
}

func (n *testNetwork) connect(from, to string) (client, server net.Conn) {
	client, err := n.dial[from](n.t.Context(), addrOf(to))
	expectError(n.t, "dial", err, nil)
	server, err = n.listeners[to].Accept()
	expectError(n.t, "accept", err, nil)
	return client, server
}

func expectError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got error %v, want %v", what, got, want)
	}
}

// readByte reads one byte, and gives up after a minute.
func readByte(c net.Conn) error {
	c.SetReadDeadline(time.Now().Add(time.Minute))
	_, err := c.Read(make([]byte, 1))
	return err
}

func TestCutsHoldOnlyTheirDirectionsUntilHealed(t *testing.T) {
	for _, tc := range []struct {
		name string
		cut  func(*testNetwork)
		held string
	}{
		{"Cut", func(n *testNetwork) { n.Cut(urlA, urlB) }, "ab ba"},
		{"CutOneWay", func(n *testNetwork) { n.CutOneWay(urlB, urlA) }, "ba"},
		{"Isolate one", func(n *testNetwork) { n.Isolate(urlA) }, "ab ba ac ca"},
		{"Isolate two", func(n *testNetwork) { n.Isolate(urlA, urlB) }, "ac ca bc cb"},
		{"SetCuts", func(n *testNetwork) {
			n.Isolate(urlC)
			n.SetCuts(func(from, _ netip.Addr) bool { return from == hostOf(urlA) })
		}, "ab ac"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			withHosts(t, func(t *testing.T, n *testNetwork) {
				ends := map[string]net.Conn{} // "ab" is a's end of its connection to b
				ends["ab"], ends["ba"] = n.connect(urlA, urlB)
				ends["ac"], ends["ca"] = n.connect(urlA, urlC)
				ends["bc"], ends["cb"] = n.connect(urlB, urlC)

				tc.cut(n)
				began := time.Now()
				time.AfterFunc(time.Second, n.Heal)
				for direction, sender := range ends {
					go func() {
						sender.Write([]byte{0})
						err := readByte(ends[direction[1:]+direction[:1]])
						held := time.Since(began) == time.Second
						if err != nil || held != strings.Contains(tc.held, direction) {
							t.Errorf("%s: Read() = %v after %v", direction, err, time.Since(began))
						}
					}()
				}
				time.Sleep(time.Hour)
			})
		})
	}
}

func TestCutHoldsBoundedDataAndHidesClose(t *testing.T) {
	withHosts(t, func(t *testing.T, n *testNetwork) {
		client, server := n.connect(urlA, urlB)
		n.Cut(urlA, urlB)
		server.Close()
		expectError(t, "read during the cut", readByte(client), os.ErrDeadlineExceeded)

		client.SetWriteDeadline(time.Now().Add(time.Minute))
		written, err := client.Write(make([]byte, bufferSize+1))
		expectError(t, "write during the cut", err, os.ErrDeadlineExceeded)
		if written != bufferSize {
			t.Errorf("the cut holds %d bytes, want %d", written, bufferSize)
		}

		n.Heal()
		expectError(t, "read after the cut", readByte(client), io.EOF)
	})
}

func TestDialAcrossCutBlocksEvenIfNobodyListens(t *testing.T) {
	withHosts(t, func(t *testing.T, n *testNetwork) {
		n.listeners[urlB].Close()
		n.CutOneWay(urlB, urlA)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := n.dial[urlA](ctx, addrOf(urlB))
		expectError(t, "dial during the cut", err, context.DeadlineExceeded)

		time.AfterFunc(time.Minute, n.Heal)
		_, err = n.dial[urlA](t.Context(), addrOf(urlB))
		expectError(t, "dial that outlasts the cut", err, syscall.ECONNREFUSED)
	})
}

func TestDelayAppliesToEachWriteAndKeepsOrder(t *testing.T) {
	withHosts(t, func(t *testing.T, n *testNetwork) {
		n.SetDelay(time.Second)
		client, server := n.connect(urlA, urlB)
		began := time.Now()
		expect := func(want string, after time.Duration) {
			t.Helper()
			b := make([]byte, 8)
			size, _ := server.Read(b)
			if got := string(b[:size]); got != want || time.Since(began) != after {
				t.Fatalf("read %q after %v, want %q after %v", got, time.Since(began), want, after)
			}
		}

		io.WriteString(client, "a")
		time.Sleep(time.Second / 2)
		io.WriteString(client, "b")
		n.SetDelay(0)
		io.WriteString(client, "c")
		n.SetDelay(2 * time.Second)
		client.Close()

		expect("a", time.Second)
		expect("bc", 1500*time.Millisecond)
		expect("", 2500*time.Millisecond)
	})
}

// The bubble fails if one of the goroutines remains blocked.
func TestCloseEndsAllBlockedCalls(t *testing.T) {
	withHosts(t, func(_ *testing.T, n *testNetwork) {
		client, server := n.connect(urlA, urlB)
		n.Isolate(urlA)
		go client.Write(make([]byte, bufferSize+1))
		go server.Read(make([]byte, 1))
		go n.listeners[urlC].Accept()
		go n.dial[urlA](context.Background(), addrOf(urlC))
		synctest.Wait()
	})
}
