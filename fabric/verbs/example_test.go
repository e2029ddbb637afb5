package verbs_test

import (
	"fmt"
	"log"

	"github.com/raftdv/dv/fabric/verbs"
)

func ExampleParseDevice() {
	device, err := verbs.ParseDevice("device=mlx5_0,gid=3,traffic-class=106")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(device.Name, device.GID, device.TrafficClass)
	// Output: mlx5_0 3 106
}
