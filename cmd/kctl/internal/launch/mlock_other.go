//go:build !linux

package launch

// mlockExecutable needs Linux; see mlock_linux.go.
func mlockExecutable() error { return nil }
