package ordered

import "math/bits"

// appendChildren appends the nodes to which a node passes a block in the binomial pipeline of RDMC
// (Behrens, Jha, Birman and Tremel, DSN 2018). There are n nodes, at least two, and node 0 is the
// sender.
//
// The nodes are the vertices of a hypercube with d dimensions. The sender passes block b along
// dimension b mod d. From there the block spreads along the following dimensions in turn, and
// finally along the first one again. Every node receives each block once, and sends at most d out
// of d consecutive blocks, so no link carries more than one copy of the message.
//
// If n is not a power of two, some vertices consist of two nodes. The first receives the vertex's
// blocks and passes them to the second, which sends them to other vertices.
func appendChildren(dst []int, n, node int, block uint64) []int {
	d := dimensions(n)
	first := int(block % uint64(d))
	lastVertex := 1<<d - 1

	vertex := node
	switch {
	case node == 0:
		return append(dst, 1<<first)
	case node > lastVertex:
		vertex = node - lastVertex // the second node of its vertex
	case node+lastVertex < n:
		return append(dst, node+lastVertex) // the first of two nodes
	}
	if vertex&(1<<first) == 0 {
		return dst // The vertex receives the block in the last step.
	}

	// The block arrived in the step that set the last bit of the vertex, counting from first.
	rotated := (vertex>>first | vertex<<(d-first)) & lastVertex
	arrival := bits.Len(uint(rotated))
	for step := arrival; step <= d; step++ {
		dimension := (first + step) % d
		if child := vertex ^ (1 << dimension); child != 0 {
			dst = append(dst, child)
		}
	}
	return dst
}

// dimensions returns the number of dimensions of the largest hypercube with at most n vertices.
func dimensions(n int) int {
	return bits.Len(uint(n)) - 1
}
