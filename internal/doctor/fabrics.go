package doctor

// The names of probes.
const (
	tcpLoopback    = "tcp-loopback"
	udpSocket      = "udp-socket"
	udpSegment     = "udp-segment"
	udpGRO         = "udp-gro"
	udpBuffers     = "udp-buffers"
	pathMTU        = "path-mtu"
	freeCore       = "free-core"
	sharedMem      = "shared-memory"
	peerUser       = "peer-user"
	aesGCM         = "aes-gcm"
	rdmaDevice     = "rdma-device"
	rdmaAccess     = "rdma-access"
	rdmaPort       = "rdma-port"
	rdmaGID        = "rdma-gid"
	lockedMem      = "locked-memory"
	diskStallProbe = "disk-stall" // of no concern to fabrics
)

// fabrics lists them by name, with what they need and what they are better with.
var fabrics = []fabric{
	{name: "stream", required: []string{tcpLoopback}},
	{name: "udp", required: []string{udpSocket, aesGCM}, recommended: []string{udpSegment, udpGRO, udpBuffers, pathMTU, freeCore}},
	{name: "shm", required: []string{sharedMem, peerUser}, recommended: []string{freeCore}},
	{name: "verbs", required: []string{rdmaDevice, rdmaAccess, rdmaPort, rdmaGID, lockedMem, aesGCM}, recommended: []string{freeCore}},
}

// prerequisites has questions that make sense only where another one was answered with yes.
var prerequisites = map[string]string{rdmaAccess: rdmaDevice, rdmaPort: rdmaDevice, rdmaGID: rdmaDevice, lockedMem: rdmaDevice}

// socketBufferSize is what the udp fabric asks of the kernel for each direction.
const socketBufferSize = 2 << 20

// minLockedMemory is what the verbs fabric locks for two peers, and some to spare.
const minLockedMemory = 64 << 20
