package doctor

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/ops/fsync"
)

// A machine provides the system calls that probes use. Tests substitute fakes.
type machine struct {
	// option sets a socket option on a new UDP socket.
	option func(level, name, value int) error
	// buffer requests a receive buffer and returns its actual size.
	buffer func(size int) (int, error)
	// exchange sends a few bytes over loopback.
	exchange func(network string) error

	memory   func() error
	peerUser func() (uid int, err error)
	uid      int
	files    fs.FS // the root file system
	access   func(name string) error
	locked   func() (bytes uint64, err error) // returns the limit on locked memory
	cores    int
	load     func() (float64, error)
	syncs    func() error // checks that fsync calls can be traced
	gcm      func() (refused, err error)

	// command runs ip or tc and returns its output.
	command func(ctx context.Context, name string, args ...string) ([]byte, error)
	clock   func() (unix.Timex, error)
	// cardClock returns how far a network device's clock is ahead of CLOCK_TAI.
	cardClock func(device string) (time.Duration, error)
}

func thisMachine() *machine {
	return &machine{
		option:   setOption,
		buffer:   receiveBuffer,
		memory:   shareMemory,
		peerUser: ownPeerUser,
		uid:      os.Getuid(),
		files:    os.DirFS("/"),
		access:   func(name string) error { return unix.Access(name, unix.R_OK|unix.W_OK) },
		locked:   lockedMemoryLimit,
		cores:    runtime.GOMAXPROCS(0),
		load:     loadAverage,
		syncs:    fsync.Probe,
		gcm:      tryGCM,
		command:  runIproute,
		clock:    readClock,
		exchange: func(network string) error { return exchange(network, probeTimeout/2) },

		cardClock: cardClockOffset,
	}
}

func (m *machine) kernel() string {
	text, err := fs.ReadFile(m.files, "proc/sys/kernel/osrelease")
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(text))
}

var probes = []probe{
	{
		name:   tcpLoopback,
		about:  "TCP over loopback",
		check:  func(m *machine) (bool, string, error) { return classify(m.exchange("tcp")) },
		remedy: "allow TCP on the loopback interface: ip link set lo up",
	},
	{
		name:   udpSocket,
		about:  "UDP over loopback",
		check:  func(m *machine) (bool, string, error) { return classify(m.exchange("udp")) },
		remedy: "allow UDP on the loopback interface, and on the port of the peer URL between members",
	},
	{
		name:   udpSegment,
		about:  "UDP segmentation offload (UDP_SEGMENT)",
		check:  hasOption(unix.IPPROTO_UDP, unix.UDP_SEGMENT, 1200),
		remedy: "run Linux 4.18 or newer",
	},
	{
		name:   udpGRO,
		about:  "UDP receive offload (UDP_GRO)",
		check:  hasOption(unix.IPPROTO_UDP, unix.UDP_GRO, 1),
		remedy: "run Linux 5.0 or newer",
	},
	{
		name:  udpBuffers,
		about: fmt.Sprintf("socket buffers of %d KiB", socketBufferSize>>10),
		check: checkBuffers,
		remedy: fmt.Sprintf("run sysctl -w net.core.rmem_max=%d net.core.wmem_max=%[1]d, "+
			"and persist it in /etc/sysctl.d; otherwise datagrams are lost under heavy load, and large values "+
			"replicate slowly wherever they cannot use TCP, as with ordered delivery", socketBufferSize),
	},
	{
		name:   pathMTU,
		about:  "datagrams larger than 1,200 bytes (path MTU discovery)",
		check:  hasOption(unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE),
		remedy: "run a kernel that supports IP_MTU_DISCOVER",
	},
	{
		name:  freeCore,
		about: "a free CPU core for busy polling",
		check: checkFreeCore,
		remedy: "allow the process another core (cgroup, taskset) or reduce the machine's load; " +
			"without a free core, receivers do not poll",
	},
	{
		name:   sharedMem,
		about:  "anonymous shared memory (memfd)",
		check:  func(m *machine) (bool, string, error) { return classify(m.memory()) },
		remedy: "run Linux 3.17 or newer, and allow memfd_create in the seccomp profile",
	},
	{
		name:   peerUser,
		about:  "peer credentials of Unix sockets (SO_PEERCRED)",
		check:  checkPeerUser,
		remedy: "run the members on a host as the same user and in the same user namespace",
	},
	{
		name:   aesGCM,
		about:  "AES-GCM with counter nonces",
		check:  checkGCM,
		remedy: "unset GODEBUG=fips140=only; if you need it, members use stream, or shm on the same host",
	},
	{
		name:   rdmaDevice,
		about:  "an RDMA-capable network card",
		check:  checkDevice,
		remedy: "to use RDMA, load the card's driver; otherwise no action is needed",
	},
	{
		name:  rdmaAccess,
		about: "access to /dev/infiniband/uverbs*",
		check: checkAccess,
		remedy: "load the ib_uverbs module, give this user read and write access to the devices, " +
			"and pass them to containers",
	},
	{
		name:   rdmaPort,
		about:  "an active RDMA port",
		check:  checkPort,
		remedy: "plug in the cable; Ethernet: ip link set DEVICE up; InfiniBand: run a subnet manager (opensm)",
	},
	{
		name:   rdmaGID,
		about:  "a RoCE v2 or InfiniBand address (GID)",
		check:  checkGID,
		remedy: "assign an IP address to the card's network interface",
	},
	{
		name:   lockedMem,
		about:  fmt.Sprintf("%d MiB of lockable memory", minLockedMemory>>20),
		check:  checkLockedMemory,
		remedy: "set LimitMEMLOCK=infinity in the systemd unit, or run ulimit -l unlimited in the shell",
	},
	{
		name:   diskStallProbe,
		about:  "disk stall detection (eBPF)",
		check:  checkSyncTracing,
		remedy: "optional: to replace a leader with a stalled disk immediately, fix the problem in the DETAIL column",
	},
}

// refusals are the errors that mean that the kernel lacks or forbids a feature.
var refusals = []error{
	unix.ENOSYS, unix.ENOPROTOOPT, unix.EOPNOTSUPP, unix.EAFNOSUPPORT, unix.EINVAL,
	unix.EPERM, unix.EACCES,
	unix.ENETUNREACH, unix.EADDRNOTAVAIL, os.ErrDeadlineExceeded,
}

// classify converts the result of an operation to a probe result. Refusals count as No, and other
// errors as Unknown.
func classify(err error) (bool, string, error) {
	if slices.ContainsFunc(refusals, func(no error) bool { return errors.Is(err, no) }) {
		return false, err.Error(), nil
	}
	return err == nil, "", err
}

func hasOption(level, name, value int) func(*machine) (bool, string, error) {
	return func(m *machine) (bool, string, error) { return classify(m.option(level, name, value)) }
}

func checkBuffers(m *machine) (bool, string, error) {
	got, err := m.buffer(socketBufferSize)
	return got >= socketBufferSize, fmt.Sprintf("%d KiB", got>>10), err
}

func checkFreeCore(m *machine) (bool, string, error) {
	load, err := m.load()
	return float64(m.cores)-load >= 1, fmt.Sprintf("%d usable, load %.1f", m.cores, load), err
}

func checkPeerUser(m *machine) (bool, string, error) {
	uid, err := m.peerUser()
	if err != nil {
		return classify(err)
	}
	return uid == m.uid, fmt.Sprintf("user ID %d at both ends: %v", m.uid, uid == m.uid), nil
}

func checkGCM(m *machine) (bool, string, error) {
	refused, err := m.gcm()
	if refused != nil {
		return false, refused.Error(), nil
	}
	return err == nil, "", err
}

// tryGCM creates the cipher that the udp and verbs fabrics use. Go refuses to create it in FIPS
// 140-only mode.
func tryGCM() (refused, err error) {
	block, err := aes.NewCipher(make([]byte, 16))
	if err != nil {
		return nil, err
	}
	_, refused = cipher.NewGCM(block)
	return refused, nil
}

func checkSyncTracing(m *machine) (bool, string, error) {
	err := m.syncs()
	if errors.Is(err, fsync.ErrUnavailable) {
		return false, strings.TrimPrefix(err.Error(), fsync.ErrUnavailable.Error()+": "), nil
	}
	return err == nil, "", err
}

func setOption(level, name, value int) error {
	fd, err := newUDPSocket()
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.SetsockoptInt(fd, level, name, value)
}

func newUDPSocket() (int, error) {
	return unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
}

// receiveBuffer requests a receive buffer in the same way as the udp fabric and returns the granted
// size. The kernel reports twice that size.
func receiveBuffer(size int) (int, error) {
	fd, err := newUDPSocket()
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)

	// The kernel silently limits the size, so only reading it back shows what was granted.
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, size)
	got, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
	if err == nil && got < 2*size {
		// With CAP_NET_ADMIN, a process may exceed net.core.rmem_max.
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, size)
		got, err = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
	}
	return got / 2, err
}

// exchange sends a few bytes over the loopback interface and receives them within timeout.
func exchange(network string, timeout time.Duration) error {
	until := time.Now().Add(timeout)
	if network == "udp" {
		return exchangeUDP(until)
	}
	return exchangeTCP(until)
}

func exchangeUDP(until time.Time) error {
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(until)

	if _, err := conn.WriteTo([]byte("doctor"), conn.LocalAddr()); err != nil {
		return err
	}
	_, _, err = conn.ReadFrom(make([]byte, 16))
	return err
}

func exchangeTCP(until time.Time) error {
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return err
	}
	defer l.Close()
	_ = l.SetDeadline(until)

	out, err := net.DialTimeout("tcp4", l.Addr().String(), time.Until(until))
	if err != nil {
		return err
	}
	defer out.Close()

	in, err := l.Accept()
	if err != nil {
		return err
	}
	defer in.Close()
	_ = in.SetDeadline(until)

	if _, err := out.Write([]byte("doctor")); err != nil {
		return err
	}
	_, err = in.Read(make([]byte, 16))
	return err
}

func shareMemory() error {
	fd, err := unix.MemfdCreate("doctor", unix.MFD_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	size := os.Getpagesize()
	if err := unix.Ftruncate(fd, int64(size)); err != nil {
		return err
	}

	b, err := unix.Mmap(fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	b[0] = 1 // The page is allocated only when it is touched.
	return unix.Munmap(b)
}

func ownPeerUser() (int, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fds[0])
	defer unix.Close(fds[1])

	cred, err := unix.GetsockoptUcred(fds[0], unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, err
	}
	return int(cred.Uid), nil
}

// loadAverage returns the system's one-minute load average.
func loadAverage() (load float64, err error) {
	text, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return 0, err
	}
	if _, err := fmt.Sscan(string(text), &load); err != nil {
		return 0, fmt.Errorf("/proc/loadavg: %w", err)
	}
	return load, nil
}
