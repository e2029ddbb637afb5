package fabrictest_test

import (
	"fmt"
	"io"
	"log"
	"net"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
)

// A Factory for a TCP-based port routes connections through proxies, so that it can cut them.
func ExampleProxies() {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			log.Fatal(err)
		}
		return l
	}
	member2 := listen()
	defer member2.Close()
	proxies := fabrictest.NewProxies(func(fabric.MemberID) net.Addr { return member2.Addr() })
	defer proxies.Close()
	proxies.Add(1, 2, listen())

	proxies.Cut(1, 2)
	out, err := net.Dial("tcp", proxies.Addr(1, 2).String())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Fprint(out, "hello") // held back by the proxy until Restore
	out.Close()
	proxies.Restore(1, 2)

	in, err := member2.Accept()
	if err != nil {
		log.Fatal(err)
	}
	defer in.Close()
	data, err := io.ReadAll(in)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s\n", data)
	// Output: hello
}
