package backend

// DVAwaitLog does nothing, because the hooks that NewHooks returns belong to no WAL.
func (hooks) DVAwaitLog() {}
