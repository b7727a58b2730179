//go:build !linux

package launch

// mlockExecutable needs Linux; see resident_linux.go.
func mlockExecutable() error { return nil }
