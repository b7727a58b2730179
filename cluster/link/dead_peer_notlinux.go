//go:build !linux

package link

func readSendState(uintptr) sendState { return sendState{} }
