package etcdserver

// A dvAnswer answers the request whose entry the server has just applied.
type dvAnswer struct {
	server *EtcdServer
	index  uint64 // of the entry
}

// trigger is like the Trigger method of the server's waiting requests, but may leave the request waiting until the
// leader has committed the entry. The request's deadline still holds.
func (a dvAnswer) trigger(id uint64, result any) {
	if waiting := a.server.w; waiting.IsRegistered(id) {
		a.server.r.dv.Answer(a.index, func() { waiting.Trigger(id, result) })
	}
}
