//go:build verbs

package ibv

// #cgo LDFLAGS: -ldl
// #cgo noescape post
// #cgo nocallback post
// #cgo noescape poll
// #cgo nocallback poll
// #include "ibv.h"
import "C"

import (
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// load loads libibverbs once.
var load = sync.OnceValue(func() error {
	if missing := C.load(); missing != nil {
		return fmt.Errorf("%s not found: install libibverbs, version 32 or newer, and its drivers "+
			"(Debian: libibverbs1, ibverbs-providers): %w",
			C.GoString(missing), errors.ErrUnsupported)
	}
	return nil
})

// wrapErrno adds context to err, and a remedy if one is known.
func wrapErrno(what string, err error) error {
	var hint string
	switch err {
	case unix.ENOMEM:
		var limit unix.Rlimit
		if unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit) == nil && limit.Cur != unix.RLIM_INFINITY {
			hint = fmt.Sprintf(" (this process may lock %d bytes of memory; "+
				"to raise that: ulimit -l, or LimitMEMLOCK=infinity in the systemd unit)", limit.Cur)
		}
	case unix.EACCES, unix.EPERM, unix.ENOENT:
		hint = " (this process must be able to read and write /dev/infiniband/uverbs*)"
	}
	return fmt.Errorf("%s: %w%s", what, err, hint)
}

var gidTypes = map[C.uint32_t]string{
	C.IBV_GID_TYPE_IB:      "InfiniBand",
	C.IBV_GID_TYPE_ROCE_V1: "RoCE v1",
	C.IBV_GID_TYPE_ROCE_V2: "RoCE v2",
}

func transportName(transport C.enum_ibv_transport_type) string {
	switch transport {
	case C.IBV_TRANSPORT_IB:
		return TransportIB
	case C.IBV_TRANSPORT_IWARP:
		return "iWARP"
	}
	return "another transport"
}

// Devices lists the ports of all devices. It may return both ports and an error.
func Devices() (all []Port, err error) {
	if err := load(); err != nil {
		return nil, err
	}

	names, _ := filepath.Glob("/sys/class/infiniband/*")
	for _, name := range names {
		name = filepath.Base(name)
		context, e := open(name)
		ports := 1 // until the first query returns the real number
		for number := 1; e == nil && number <= ports; number++ {
			var p Port
			p, ports, e = query(context, name, number)
			if e == nil {
				all = append(all, p)
			}
		}
		if context != nil {
			C.close_device(context)
		}
		err = errors.Join(err, e)
	}
	return all, err
}

func open(name string) (*C.struct_ibv_context, error) {
	text := C.CString(name)
	defer C.free(unsafe.Pointer(text))
	context, err := C.open_device(text)
	if context == nil {
		return nil, wrapErrno("RDMA device "+name, err)
	}
	return context, nil
}

// query returns the attributes of a port and the device's number of ports.
func query(context *C.struct_ibv_context, name string, number int) (p Port, ports int, err error) {
	var device C.struct_ibv_device_attr
	var port C.struct_ibv_port_attr
	gids := make([]C.struct_ibv_gid_entry, 1024) // the kernel rejects a 64 KiB table
	n := C.query(context, C.uint8_t(number), &device, &port, &gids[0], C.int(len(gids)))
	if n < 0 {
		return p, 0, wrapErrno(fmt.Sprintf("port %d of RDMA device %s", number, name), syscall.Errno(-n))
	}

	p = Port{
		Device:         name,
		Number:         number,
		Transport:      transportName(context.device.transport_type),
		State:          C.GoString(C.state_name(port.state)),
		LID:            uint16(port.lid),
		MTU:            128 << port.active_mtu,
		MaxRequests:    int(device.max_qp_wr),
		MaxCompletions: int(device.max_cqe),
	}
	for _, g := range gids[:n] {
		if int(g.port_num) == number {
			p.GIDs = append(p.GIDs, GID{
				Index:   int(g.gid_index),
				Type:    gidTypes[g.gid_type],
				Address: netip.AddrFrom16(g.gid).Unmap(),
			})
		}
	}
	return p, int(device.phys_port_cnt), nil
}

// source is an event file descriptor that is registered with the Go network poller.
type source struct {
	*os.File
	conn syscall.RawConn
	take func(uintptr) bool // stores the next event in got, or returns false if there is none
	mu   sync.Mutex         // serializes wait
	got  C.int              // an event, or a negated errno
}

func newSource(fd C.int, take func() C.int) *source {
	_ = unix.SetNonblock(int(fd), true)
	s := &source{File: os.NewFile(uintptr(fd), "verbs")}
	s.conn, _ = s.SyscallConn() // fails only for a nil file
	s.take = func(uintptr) bool {
		s.got = take()
		return s.got != -C.EAGAIN
	}
	return s
}

func (s *source) wait() (C.int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.conn.Read(s.take); err != nil {
		return 0, err
	}
	if s.got < 0 {
		return 0, syscall.Errno(-s.got)
	}
	return s.got, nil
}

// removalPollInterval is how often Lost checks that the device file still exists.
const removalPollInterval = time.Second

// Device is an open device, of which one port and one GID are used.
type Device struct {
	name    string
	file    string
	port    int
	gid     int
	context *C.struct_ibv_context
	channel *C.struct_ibv_comp_channel
	wakes   *source // completion events
	events  *source // asynchronous device events
}

// OpenDevice opens a device. The port need not be active yet.
func OpenDevice(name string, port, gid int) (*Device, error) {
	if err := load(); err != nil {
		return nil, err
	}
	context, err := open(name)
	if err != nil {
		return nil, err
	}
	channel, err := C.open_channel(context)
	if channel == nil {
		C.close_device(context)
		return nil, wrapErrno("RDMA device "+name, err)
	}

	return &Device{
		name:    name,
		file:    "/dev/infiniband/" + C.GoString(&context.device.dev_name[0]),
		port:    port,
		gid:     gid,
		context: context,
		channel: channel,
		wakes:   newSource(channel.fd, func() C.int { return C.take_wakes(channel) }),
		events:  newSource(context.async_fd, func() C.int { return C.take_event(context) }),
	}, nil
}

// Close closes the device. All its queue pairs must already be closed.
func (d *Device) Close() error {
	// Closing the files closes the descriptors once pending calls have returned.
	if err := errors.Join(d.wakes.Close(), d.events.Close()); err != nil {
		return err
	}

	// Keep libibverbs from closing the descriptors a second time.
	d.channel.fd = -1
	d.context.async_fd = -1
	e := C.close_channel(d.channel)
	C.close_device(d.context)
	if e != 0 { // a driver may fail to release the resources of a removed device
		return fmt.Errorf("close RDMA device %s: queue pairs are still open: %w", d.name, syscall.Errno(e))
	}
	return nil
}

// Port returns the current attributes of the port.
func (d *Device) Port() (p Port, err error) {
	// Control keeps Close from freeing the context during the query.
	closed := d.events.conn.Control(func(uintptr) { p, _, err = query(d.context, d.name, d.port) })
	return p, errors.Join(closed, err)
}

// Event waits for an asynchronous device event and returns its name. After an error, the caller
// must close the device.
func (d *Device) Event() (string, error) {
	event, err := d.events.wait()
	if event == C.IBV_EVENT_DEVICE_FATAL {
		err = unix.ENODEV
	}
	if err != nil {
		return "", wrapErrno("RDMA device "+d.name, err)
	}
	return C.GoString(C.event_name(uint32(event))), nil
}

// Lost blocks until the device fails or is removed, and returns the reason. It also polls the
// device file, because some drivers wait for users to close the device without sending them an
// event.
func (d *Device) Lost() error {
	for {
		_ = d.events.SetReadDeadline(time.Now().Add(removalPollInterval)) // fails only if the device is closed
		if _, err := d.Event(); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if _, err := os.Stat(d.file); err != nil {
			return fmt.Errorf("RDMA device %s is being removed: %w", d.name, err)
		}
	}
}

// Wait blocks until an armed queue pair has a completion or the deadline passes. It may return
// early.
func (d *Device) Wait() error {
	_, err := d.wakes.wait()
	return err
}

// SetDeadline sets the deadline for Wait. A time in the past interrupts Wait immediately.
func (d *Device) SetDeadline(t time.Time) error { return d.wakes.SetReadDeadline(t) }

// QueuePair is one end of a reliable connection. It has its own protection domain, so its keys
// grant no access to the memory of other queue pairs. Its methods may be called concurrently and
// after Close.
type QueuePair struct {
	Local End
	// Inline is the largest write that Post copies. The NIC may read a longer write at any time
	// until it completes.
	Inline int

	device *Device
	mu     sync.RWMutex   // held exclusively by Connect and Close
	pair   *C.struct_pair // nil when closed
}

// NewQueuePair creates a queue pair. The port must be active.
func (d *Device) NewQueuePair(c Config) (*QueuePair, error) {
	port, err := d.Port()
	if err != nil {
		return nil, err
	}

	what := fmt.Sprintf("port %d of RDMA device %s", d.port, d.name)
	i := slices.IndexFunc(port.GIDs, func(g GID) bool { return g.Index == d.gid })
	if port.State != Active || i < 0 {
		return nil, fmt.Errorf("%s is %s with GIDs %v, but must be active with GID index %d: %w",
			what, port.State, port.GIDs, d.gid, unix.ENETDOWN)
	}

	pair, err := C.open_pair(d.channel, C.uint8_t(d.port),
		unsafe.Pointer(unsafe.SliceData(c.Near)), C.size_t(len(c.Near)),
		unsafe.Pointer(unsafe.SliceData(c.Far)), C.size_t(len(c.Far)),
		C.uint32_t(c.Sends), C.uint32_t(c.Receives), C.uint32_t(c.Inline))
	if pair == nil {
		return nil, wrapErrno(fmt.Sprintf("%s: create a queue pair for %d sends and %d receives "+
			"(device limits: %d each, %d together) with %d bytes of inline data and %d bytes of memory",
			what, c.Sends, c.Receives, port.MaxRequests, port.MaxCompletions, c.Inline, len(c.Near)+len(c.Far)), err)
	}

	return &QueuePair{device: d, pair: pair, Inline: int(pair.inlined), Local: End{
		GID:     port.GIDs[i].Address.As16(),
		LID:     port.LID,
		MTU:     port.MTU,
		Address: uint64(uintptr(pair.near.addr)),
		RKey:    uint32(pair.near.rkey),
		Number:  uint32(pair.qp.qp_num),
		PSN:     rand.Uint32N(1 << 24),
	}}, nil
}

// Connect connects to the peer's queue pair. A write that is posted before the peer has also
// connected is delayed by path.Timeout.
func (q *QueuePair) Connect(peer End, path Path) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pair == nil {
		return os.ErrClosed
	}

	q.pair.address = C.uint64_t(peer.Address)
	q.pair.rkey = C.uint32_t(peer.RKey)
	attr := C.struct_ibv_qp_attr{
		dest_qp_num: C.uint32_t(peer.Number),
		rq_psn:      C.uint32_t(peer.PSN),
		sq_psn:      C.uint32_t(q.Local.PSN),
		path_mtu:    uint32(bits.Len16(min(peer.MTU, q.Local.MTU)) - 8), // 1 is 256 bytes, 5 is 4,096
		timeout:     C.uint8_t(max(1, bits.Len64(uint64(path.Timeout-1))-12)),
		retry_cnt:   C.uint8_t(path.Retries),
		// If the peer has no receive request posted, retry every 0.64 ms indefinitely.
		rnr_retry:     7,
		min_rnr_timer: 12,
		ah_attr: C.struct_ibv_ah_attr{
			port_num:  C.uint8_t(q.device.port),
			dlid:      C.uint16_t(peer.LID),
			sl:        C.uint8_t(path.ServiceLevel),
			is_global: 1,
			grh: C.struct_ibv_global_route{
				dgid:          peer.GID,
				sgid_index:    C.uint8_t(q.device.gid),
				traffic_class: C.uint8_t(path.TrafficClass),
				hop_limit:     64,
			},
		},
	}

	if e := C.connect_pair(q.pair, &attr); e != 0 {
		from := netip.AddrFrom16(q.Local.GID).Unmap()
		to := netip.AddrFrom16(peer.GID).Unmap()
		return wrapErrno(fmt.Sprintf("RDMA connection from %s to %s", from, to), syscall.Errno(e))
	}
	return nil
}

// Post submits writes, which complete in order. The caller must keep at most Config.Sends writes
// outstanding. After an error, the connection is unusable.
func (q *QueuePair) Post(chain []Write) error {
	q.mu.RLock()
	defer q.mu.RUnlock()
	if q.pair == nil {
		return os.ErrClosed
	}
	if e := C.post(q.pair, (*C.struct_write)(unsafe.Pointer(unsafe.SliceData(chain))), C.int(len(chain))); e != 0 {
		C.fail(q.pair)
		return fmt.Errorf("posting %d RDMA writes: %w", len(chain), syscall.Errno(e))
	}
	return nil
}

// Poll stores available completions in to and returns their number.
func (q *QueuePair) Poll(to []Completion) int {
	q.mu.RLock()
	defer q.mu.RUnlock()
	if q.pair == nil || len(to) == 0 {
		return 0
	}
	return int(C.poll(q.pair, (*C.struct_completion)(unsafe.Pointer(unsafe.SliceData(to))), C.int(len(to))))
}

// Arm makes the next notification or failure wake Device.Wait once. Earlier completions may not
// wake it, so poll again before waiting.
func (q *QueuePair) Arm() error {
	q.mu.RLock()
	defer q.mu.RUnlock()
	if q.pair == nil {
		return os.ErrClosed
	}
	if e := C.arm(q.pair); e != 0 {
		return syscall.Errno(e)
	}
	return nil
}

// Close closes the connection and deregisters the memory, after which the peer cannot write to it.
// The caller still owns the memory.
func (q *QueuePair) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pair != nil {
		C.close_pair(q.pair)
		q.pair = nil
	}
}
