//go:build !linux

package launch

// keepProgramResident needs Linux; see resident_linux.go.
func keepProgramResident() error { return nil }
