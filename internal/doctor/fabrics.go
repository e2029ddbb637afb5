package doctor

// The names of probes.
const (
	tcpLoopback = "tcp-loopback"
	udpSocket   = "udp-socket"
	udpSegment  = "udp-segment"
	udpGRO      = "udp-gro"
	udpBuffers  = "udp-buffers"
	pathMTU     = "path-mtu"
	freeCore    = "free-core"
	sharedMem   = "shared-memory"
	peerUser    = "peer-user"
	aesGCM      = "aes-gcm"
	rdmaDevice  = "rdma-device"
	rdmaAccess  = "rdma-access"
	rdmaPort    = "rdma-port"
	rdmaGID     = "rdma-gid"
	lockedMem   = "locked-memory"
	hangingDisk = "hanging-disk" // of no concern to fabrics
)

// fabrics lists them by name, with what they need and what they are better with.
var fabrics = []fabric{
	{name: "stream", needs: []string{tcpLoopback}},
	{name: "udp", needs: []string{udpSocket, aesGCM}, likes: []string{udpSegment, udpGRO, udpBuffers, pathMTU, freeCore}},
	{name: "shm", needs: []string{sharedMem, peerUser}, likes: []string{freeCore}},
	{name: "verbs", needs: []string{rdmaDevice, rdmaAccess, rdmaPort, rdmaGID, lockedMem, aesGCM}, likes: []string{freeCore}},
}

// after has questions that make sense only where another one was answered with yes.
var after = map[string]string{rdmaAccess: rdmaDevice, rdmaPort: rdmaDevice, rdmaGID: rdmaDevice, lockedMem: rdmaDevice}

// wantedBuffer is what the udp fabric asks of the kernel for each direction.
const wantedBuffer = 2 << 20

// wantedLocked is what the verbs fabric locks for two peers, and some to spare.
const wantedLocked = 64 << 20
