//go:build !linux

package dirstate

func writeBackFailed(string) bool { return false }
