package etcdhook_test

import (
	"fmt"
	"log"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// A program that embeds the patched etcd server calls Configure before embed.StartEtcd.
func ExampleConfigure() {
	err := etcdhook.Configure(etcdhook.Settings{
		Fabrics: []string{"stream"},
		Disable: []etcdhook.Feature{etcdhook.Relays},
	})
	if err != nil {
		log.Fatal(err)
	}
}

func ExampleFromConfigFile() {
	settings, err := etcdhook.FromConfigFile([]byte(`
name: m1
dv:
  mode: require
  fabrics: [udp, stream]
`))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(settings.Mode, settings.Fabrics)
	// Output: require [udp stream]
}
