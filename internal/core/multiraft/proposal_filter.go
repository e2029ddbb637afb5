package multiraft

import "hash/crc32"

// maxUnfiltered is the number of a group's outstanding proposals up to which a committed entry is compared with
// each of them. Beyond it, a proposalFilter is cheaper.
const maxUnfiltered = 16

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A proposalFilter counts a group's outstanding proposals by the checksum of their data. It shows that an entry
// of another host is none of them, which would otherwise take a comparison with each. A nil filter counts
// nothing, and excludes no entry.
type proposalFilter map[uint32]int

// add counts p.
func (f proposalFilter) add(p *proposal) {
	if f != nil {
		p.checksum = crc32.Checksum(p.data, castagnoli)
		f[p.checksum]++
	}
}

// remove undoes add.
func (f proposalFilter) remove(p *proposal) {
	if n := f[p.checksum]; n > 1 {
		f[p.checksum] = n - 1
	} else {
		delete(f, p.checksum)
	}
}

// excludes reports whether it is certain that no outstanding proposal has the given data.
func (f proposalFilter) excludes(data []byte) bool {
	return f != nil && f[crc32.Checksum(data, castagnoli)] == 0
}
