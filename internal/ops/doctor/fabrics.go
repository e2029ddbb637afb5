package doctor

// Probe names.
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
	diskStallProbe = "disk-stall" // needed only to detect a stalled disk, not by any fabric

	scheduleProbe = "schedule"
	priorityClass = "priority-class"
	gateWindow    = "gates"
	vlanPriority  = "vlan-priority"
	taiClock      = "tai-clock"
)

// fabrics lists the required and recommended probes of each fabric.
var fabrics = []fabric{
	{
		name:     "stream",
		required: []string{tcpLoopback},
	},
	{
		name:        "udp",
		required:    []string{udpSocket, aesGCM},
		recommended: []string{udpSegment, udpGRO, udpBuffers, pathMTU, freeCore},
	},
	{
		name:        "shm",
		required:    []string{sharedMem, peerUser},
		recommended: []string{freeCore},
	},
	{
		name:        "verbs",
		required:    []string{rdmaDevice, rdmaAccess, rdmaPort, rdmaGID, lockedMem, aesGCM},
		recommended: []string{freeCore},
	},
}

// TimeTriggered is the name under which a report lists a time-triggered network among the fabrics.
const TimeTriggered = "time-triggered"

var timeTriggered = fabric{
	name:     TimeTriggered,
	required: []string{scheduleProbe, priorityClass, gateWindow, vlanPriority, taiClock},
}

// prerequisites maps a probe to another probe that must pass first.
var prerequisites = map[string]string{
	rdmaAccess: rdmaDevice,
	rdmaPort:   rdmaDevice,
	rdmaGID:    rdmaDevice,
	lockedMem:  rdmaDevice,

	priorityClass: scheduleProbe,
	gateWindow:    priorityClass,
	vlanPriority:  scheduleProbe,
	taiClock:      scheduleProbe,
}

// socketBufferSize is the size in bytes of the send and receive buffers that the udp fabric
// requests.
const socketBufferSize = 2 << 20

// minLockedMemory is the number of bytes that the verbs fabric locks for two peers, plus a margin.
const minLockedMemory = 64 << 20
