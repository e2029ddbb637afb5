package status_test

import (
	"encoding/json"
	"fmt"
	"log"

	"github.com/raftdv/dv/raftdv/status"
)

// This example decodes an event in the form that the admin API sends.
func ExampleEvent() {
	const text = `{"number": 7, "member": "a", "peer": "b", "route": {"from": "udp", "to": "stream"}}`

	var e status.Event
	if err := json.Unmarshal([]byte(text), &e); err != nil {
		log.Fatal(err)
	}
	fmt.Println(&e)
	// Output: route to 11 is now stream, was udp
}
