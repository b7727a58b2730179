//go:build !linux

package servecmd

// keepProgramResident needs Linux; see resident_linux.go.
func keepProgramResident() error { return nil }
