package vm

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// The hosts share one network namespace, because soft-RoCE supports only the initial one. Linux
// would normally deliver traffic between them locally, bypassing the devices. To prevent that, each
// host has a routing table that takes precedence over the local table. In it only the host's own
// address is local, and all other addresses are routed through its device.
const (
	bridge = `
link set lo up
link add hub type bridge
link set hub up
rule add pref 100 lookup local
rule del pref 0
`
	host = `
link add host%[1]d numtxqueues 2 type veth peer name port%[1]d
link set port%[1]d master hub up
link set host%[1]d up
addr add 10.8.0.%[1]d/24 dev host%[1]d
route add local 10.8.0.%[1]d dev host%[1]d table %[2]d
route add 10.8.0.0/24 dev host%[1]d table %[2]d
route add multicast 224.0.0.0/4 dev host%[1]d table %[2]d
rule add pref 10 iif lo from 10.8.0.%[1]d lookup %[2]d
`
	rdma = "link add rxe%[1]d type rxe netdev host%[1]d\n"
	// firstTable is the base of the hosts' routing table numbers.
	firstTable = 100
)

// settings are sysctls that let hosts accept packets from local addresses, and answer ARP only for
// their own address.
var settings = map[string]string{"accept_local": "1", "rp_filter": "0", "arp_ignore": "1", "arp_announce": "2"}

// makeHosts creates hosts 1 to n and waits until their RDMA devices are active.
func makeHosts(n int) error {
	for name, value := range settings {
		for _, devices := range []string{"all", "default"} {
			if err := os.WriteFile("/proc/sys/net/ipv4/conf/"+devices+"/"+name, []byte(value), 0o644); err != nil {
				return err
			}
		}
	}
	network, devices := bridge, ""
	for i := 1; i <= n; i++ {
		network += fmt.Sprintf(host, i, firstTable+i)
		devices += fmt.Sprintf(rdma, i)
	}
	if err := errors.Join(batch("ip", network), batch("rdma", devices)); err != nil {
		return err
	}
	for i := 1; i <= n; i++ {
		name := fmt.Sprintf("/sys/class/infiniband/rxe%d/ports/1/state", i)
		err := await(name, func() error {
			state, err := os.ReadFile(name)
			if err == nil && !strings.Contains(string(state), "ACTIVE") {
				err = fmt.Errorf("the RDMA port is in state %s, want ACTIVE", state)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// batch runs several commands in one ip or rdma process.
func batch(program, commands string) error {
	cmd := exec.Command(program, "--batch", "-")
	cmd.Stdin = strings.NewReader(commands)
	_, err := output(cmd)
	return err
}
