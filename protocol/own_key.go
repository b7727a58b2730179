package protocol

// OwnKey is the key of one of Karst's own APIs, which have a single version and a flexible header.
// A type that embeds it needs only a body to implement kmsg.Request or kmsg.Response.
type OwnKey int16

// Key is part of kmsg.Request and kmsg.Response.
func (k OwnKey) Key() int16 { return int16(k) }

// MaxVersion is part of kmsg.Request and kmsg.Response.
func (OwnKey) MaxVersion() int16 { return 0 }

// SetVersion is part of kmsg.Request and kmsg.Response.
func (OwnKey) SetVersion(int16) {}

// GetVersion is part of kmsg.Request and kmsg.Response.
func (OwnKey) GetVersion() int16 { return 0 }

// IsFlexible is part of kmsg.Request and kmsg.Response.
func (OwnKey) IsFlexible() bool { return true }
