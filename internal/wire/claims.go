package wire

import "github.com/raftdv/dv/fabric"

// patchClaims is the whole patch of a frame whose body is a claims.Message.
const patchClaims = 0x83

// ClaimsFrame is the frame for a claims.Message.
func ClaimsFrame(to fabric.MemberID, body []byte) fabric.Outgoing {
	return fabric.Outgoing{To: []fabric.MemberID{to}, Patch: [][]byte{{patchClaims}}, Body: body, Class: fabric.ClassUnordered, Lane: fabric.LaneControl}
}

// IsClaims reports whether ClaimsFrame made a frame. Agreed frames never count: members pass those on for others.
func IsClaims(f *fabric.Frame) bool {
	return len(f.Patch) == 1 && f.Patch[0] == patchClaims && f.Class == fabric.ClassUnordered
}
