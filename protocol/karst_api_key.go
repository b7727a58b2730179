package protocol

// KarstAPIKey is the key of one of Karst's own APIs, which have a single version and a flexible
// header. A type that embeds it needs only a body to implement kmsg.Request or kmsg.Response.
type KarstAPIKey int16

// Key is part of kmsg.Request and kmsg.Response.
func (k KarstAPIKey) Key() int16 { return int16(k) }

// MaxVersion is part of kmsg.Request and kmsg.Response.
func (KarstAPIKey) MaxVersion() int16 { return 0 }

// SetVersion is part of kmsg.Request and kmsg.Response.
func (KarstAPIKey) SetVersion(int16) {}

// GetVersion is part of kmsg.Request and kmsg.Response.
func (KarstAPIKey) GetVersion() int16 { return 0 }

// IsFlexible is part of kmsg.Request and kmsg.Response.
func (KarstAPIKey) IsFlexible() bool { return true }
