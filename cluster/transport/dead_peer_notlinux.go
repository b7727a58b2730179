//go:build !linux

package transport

func readSendState(uintptr) sendState { return sendState{} }
