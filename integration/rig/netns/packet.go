package netns

import (
	"encoding/binary"
	"net/netip"
)

const (
	ipHeader  = 20 // without options
	udpHeader = 8
	// Field offsets in an IPv4 header (RFC 791).
	ipProtocol, ipSource, ipTarget = 9, 12, 16

	protocolICMP, protocolUDP = 1, 17
	icmpHeader                = 8
	// ICMP type and code of "fragmentation needed" (RFC 1191).
	icmpUnreachable, icmpTooBig = 3, 4
)

// A packet is an IPv4 packet.
type packet []byte

// valid reports whether p starts with a complete IPv4 header.
func (p packet) valid() bool { return len(p) >= ipHeader && p[0]>>4 == 4 && p.header() <= len(p) }

func (p packet) header() int     { return int(p[0]&0xf) * 4 }
func (p packet) payload() []byte { return p[p.header():] }
func (p packet) udp() bool       { return p[ipProtocol] == protocolUDP }
func (p packet) target() netip.Addr {
	return netip.AddrFrom4([4]byte(p[ipTarget:]))
}

// tooBig returns the ICMP "fragmentation needed" error for p. It treats every packet as if the
// don't-fragment bit were set, because Linux sends no other packets that exceed a device's MTU.
func (p packet) tooBig(mtu int) packet {
	told := p[:min(len(p), p.header()+8)]
	r := make(packet, ipHeader+icmpHeader, ipHeader+icmpHeader+len(told))
	r[0], r[8], r[ipProtocol] = 4<<4|ipHeader/4, 64, protocolICMP
	binary.BigEndian.PutUint16(r[2:], uint16(cap(r)))
	copy(r[ipSource:], p[ipTarget:ipTarget+4])
	copy(r[ipTarget:], p[ipSource:ipSource+4])
	binary.BigEndian.PutUint16(r[10:], checksum(r[:ipHeader]))
	icmp := r[ipHeader:]
	icmp[0], icmp[1] = icmpUnreachable, icmpTooBig
	binary.BigEndian.PutUint16(icmp[6:], uint16(mtu))
	r = append(r, told...)
	binary.BigEndian.PutUint16(icmp[2:], checksum(r[ipHeader:]))
	return r
}

// checksum returns the Internet checksum of b (RFC 1071).
func checksum(b []byte) uint16 {
	var sum uint32
	for i, c := range b {
		if i%2 == 0 {
			sum += uint32(c) << 8
		} else {
			sum += uint32(c)
		}
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
