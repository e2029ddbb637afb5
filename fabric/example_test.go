package fabric_test

import (
	"fmt"
	"log"

	"github.com/raftdv/dv/fabric"
)

func ExampleParseFrame() {
	h := fabric.Header{Kind: fabric.KindData, Lane: fabric.LaneAppend, Link: 1, Has: fabric.HasCRC}
	b := fabric.AppendFrame(nil, &h, nil, []byte("hello"))

	var f fabric.Frame
	_, err := fabric.ParseFrame(b, fabric.MaxBody, &f)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("frame %d in lane %v: %s\n", f.Link, f.Lane, f.Body)
	// Output: frame 1 in lane append: hello
}
