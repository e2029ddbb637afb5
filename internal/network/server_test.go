package network

import (
	"net"
	"strings"
	"testing"
)

func TestOnlyOwnNameThatResolvesToLoopbackIsReported(t *testing.T) {
	for _, c := range []struct {
		host     string
		listener string
		reported bool
	}{
		{host: "node1", listener: "127.0.1.1", reported: true},
		{host: "node1", listener: "10.0.0.1"},
		{host: "localhost", listener: "127.0.0.1"},
		{host: "127.0.1.1", listener: "127.0.1.1"},
	} {
		got := describeLoopback(c.host, &net.TCPAddr{IP: net.ParseIP(c.listener)})
		if reported := strings.Contains(got, c.listener); reported != c.reported {
			t.Errorf("for %s on %s, the warning is %q; want one: %t", c.host, c.listener, got, c.reported)
		}
	}
}
