package embed

// dvInitialCheck replaces the check of the hashes at a start, whose error makes the server exit.
func (e *Etcd) dvInitialCheck() error {
	return e.Server.DVMember().InitialCheck(e.Server.CorruptionChecker().InitialCheck)
}
