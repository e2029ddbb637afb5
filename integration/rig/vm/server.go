package vm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// DiskDir is the directory at which the guest of a Server mounts its disk.
const DiskDir = "/disk"

const (
	// diskSize is the size of a Server's disk, in the notation of mke2fs. Its file is sparse.
	diskSize = "1G"
	// monitorTimeout bounds one command to QEMU's monitor.
	monitorTimeout = 30 * time.Second
)

// serverNetwork configures a Server's network devices. The first is connected to the Switch. The
// second receives forwarded connections, at the address that QEMU's user-mode network expects.
const serverNetwork = `
link set lo up
addr add %s/24 dev eth0
link set eth0 up
addr add 10.0.2.15/24 dev eth1
link set eth1 up
`

// A Server is the hardware of a guest that stands for a separate machine: a port of a Switch, a disk
// and a hardware clock. It can be used by one call of [Run] at a time.
//
// Canceling that call cuts the power. The guest loses its memory, including its page cache, but
// the disk keeps every write that has reached it, whether or not it was flushed.
type Server struct {
	Switch *Switch
	// Number is the server's port of the Switch, from 1 to 9.
	Number int
	// Dir is an existing directory for the disk and the socket of QEMU's monitor.
	Dir string
	// ClockOffset is how far the guest's wall clock is ahead of the host's when it boots.
	ClockOffset time.Duration
	// Forward maps TCP ports of the host's 127.0.0.1 to ports of the guest, on which the program must
	// listen at all addresses. The guest can reach nothing but the other servers.
	Forward map[int]int
}

// Address returns the IP address at which the other servers reach s.
func (s *Server) Address() string { return fmt.Sprintf("10.8.0.%d", s.Number) }

func (s *Server) disk() string    { return filepath.Join(s.Dir, "disk") }
func (s *Server) monitor() string { return filepath.Join(s.Dir, "monitor") }

func (s *Server) validate() error {
	if s.Switch == nil || s.Dir == "" {
		return errors.New("Server.Switch and Server.Dir are required")
	}
	if s.Number < 1 || s.Number > maxServers {
		return fmt.Errorf("invalid Server.Number %d: use 1 to %d", s.Number, maxServers)
	}
	return nil
}

// Format gives the server a new disk with an empty ext4 file system. It must be called before the
// first boot, and not while the guest runs. Like [Run], it can return guard.ErrUnavailable.
func (s *Server) Format(ctx context.Context) error {
	m, err := open(ctx)
	if err != nil {
		return err
	}
	if err := os.RemoveAll(s.disk()); err != nil {
		return err
	}

	// Without lazy initialization, the guest need not write the inode tables.
	cmd := m.command(ctx, "sbin/mke2fs", "-q", "-t", "ext4", "-E", "lazy_itable_init=0", s.disk(), diskSize)
	cmd.Env = append(cmd.Env, "MKE2FS_CONFIG="+m.path("root/etc/mke2fs.conf"))
	if _, err := output(cmd); err != nil {
		return fmt.Errorf("format the disk of server %d: %w", s.Number, err)
	}
	return nil
}

// Pause stops the running guest together with its clocks, as a live migration does.
func (s *Server) Pause() error { return s.execute("stop") }

// Resume continues a paused guest. Its clocks show that no time has passed.
func (s *Server) Resume() error { return s.execute("cont") }

// execute runs a command of the QEMU Machine Protocol and waits for its result.
func (s *Server) execute(command string) error {
	conn, err := net.DialTimeout("unix", s.monitor(), monitorTimeout)
	if err != nil {
		return fmt.Errorf("connect to the monitor of server %d: %w", s.Number, err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(monitorTimeout)); err != nil {
		return err
	}

	// The monitor accepts no command before the negotiation of capabilities.
	replies := json.NewDecoder(conn)
	for _, name := range []string{"qmp_capabilities", command} {
		if _, err := fmt.Fprintf(conn, "{\"execute\": %q}\n", name); err != nil {
			return fmt.Errorf("send %s to server %d: %w", name, s.Number, err)
		}
		if err := readResult(replies); err != nil {
			return fmt.Errorf("execute %s on server %d: %w", name, s.Number, err)
		}
	}
	return nil
}

// readResult reads the result of a command from the monitor. It skips the greeting and events.
func readResult(replies *json.Decoder) error {
	for {
		var reply map[string]json.RawMessage
		if err := replies.Decode(&reply); err != nil {
			return err
		}
		if failure, ok := reply["error"]; ok {
			return errors.New(string(failure))
		}
		if _, ok := reply["return"]; ok {
			return nil
		}
	}
}

// options returns the arguments of QEMU that add the server's hardware.
func (s *Server) options() []string {
	clock := time.Now().Add(s.ClockOffset).UTC()
	shared := fmt.Sprintf("socket,id=shared,udp=%s,localaddr=%s", s.Switch.conn.LocalAddr(), s.Switch.socket(s.Number))
	forwarded := []string{"user,id=forwarded,restrict=on,ipv6=off"}
	for from, to := range s.Forward {
		forwarded = append(forwarded, fmt.Sprintf("hostfwd=tcp:127.0.0.1:%d-:%d", from, to))
	}

	return []string{
		"-rtc", "base=" + clock.Format("2006-01-02T15:04:05"),
		"-qmp", "unix:" + s.monitor() + ",server=on,wait=off",
		"-netdev", shared,
		"-device", "virtio-net-pci,netdev=shared,romfile=,mac=" + mac(s.Number),
		"-netdev", strings.Join(forwarded, ","),
		"-device", "virtio-net-pci,netdev=forwarded,romfile=",
		// The host stays on when the guest loses power, so it need not flush the file.
		"-drive", "if=none,id=disk,format=raw,cache=unsafe,file=" + s.disk(),
		"-device", "virtio-blk-pci,drive=disk",
	}
}

// setUpServer runs in the guest of a Server. It mounts the disk and configures the network.
func setUpServer(address string) error {
	if err := os.Mkdir(DiskDir, 0o755); err != nil {
		return err
	}
	err := await("the disk", func() error { return unix.Mount("/dev/vda", DiskDir, "ext4", 0, "") })
	if err != nil {
		return err
	}

	return batch("ip", fmt.Sprintf(serverNetwork, address))
}
