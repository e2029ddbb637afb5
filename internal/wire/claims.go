package wire

import "github.com/raftdv/dv/fabric"

// patchAudit is the whole patch of a frame whose body is a claims.Message.
const patchAudit = 0x83

// AuditFrame is the frame for a claims.Message.
func AuditFrame(to fabric.MemberID, body []byte) fabric.Outgoing {
	return fabric.Outgoing{To: []fabric.MemberID{to}, Patch: [][]byte{{patchAudit}}, Body: body, Class: fabric.ClassUnordered, Lane: fabric.LaneControl}
}

// IsAuditFrame reports whether ClaimsFrame made a frame. Agreed frames never count: members pass those on for others.
func IsAuditFrame(f *fabric.Frame) bool {
	return len(f.Patch) == 1 && f.Patch[0] == patchAudit && f.Class == fabric.ClassUnordered
}
