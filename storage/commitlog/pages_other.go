//go:build !linux

package commitlog

func yieldThread() {}
