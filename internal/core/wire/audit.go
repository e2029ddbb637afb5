package wire

import "github.com/raftdv/dv/fabric"

// AuditFrame returns a frame that carries an encoded audit.Message to a peer.
func AuditFrame(to fabric.MemberID, body []byte) fabric.Outgoing {
	return fabric.Outgoing{
		To:     []fabric.MemberID{to},
		Prefix: [][]byte{{MarkerAudit}},
		Body:   body,
		Class:  fabric.ClassUnordered,
		Lane:   fabric.LaneControl,
	}
}

// IsAuditFrame reports whether f was created by AuditFrame. It returns false for ordered frames,
// because those may have been forwarded on behalf of another member.
func IsAuditFrame(f *fabric.Frame) bool {
	return len(f.Prefix) == 1 && f.Prefix[0] == MarkerAudit && f.Class == fabric.ClassUnordered
}
