package wire

import "github.com/raftdv/dv/fabric"

// patchAudit is the one-byte per-destination header (fabric.Frame.Patch) that marks a frame whose
// body is an audit.Message.
const patchAudit = 0x83

// AuditFrame returns a frame that carries an encoded audit.Message to a peer.
func AuditFrame(to fabric.MemberID, body []byte) fabric.Outgoing {
	return fabric.Outgoing{To: []fabric.MemberID{to}, Patch: [][]byte{{patchAudit}}, Body: body, Class: fabric.ClassUnordered, Lane: fabric.LaneControl}
}

// IsAuditFrame reports whether f was created by AuditFrame. It returns false for ordered frames,
// because those may have been forwarded on behalf of another member.
func IsAuditFrame(f *fabric.Frame) bool {
	return len(f.Patch) == 1 && f.Patch[0] == patchAudit && f.Class == fabric.ClassUnordered
}
