//go:build !linux

package doctor

// unsynchronised finds nothing: only Linux is asked for the state of its clock.
func unsynchronised() (finding, bool) { return finding{}, false }
