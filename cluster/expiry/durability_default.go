package expiry

import (
	"maps"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

const (
	durability = "karst.durability"
	// fsyncBuiltIn is a key of SettingsReport.Static that is not a setting. It indicates that the
	// broker's built-in karst.durability is fsync. Brokers before 0.9.0, whose built-in value is
	// cache, relay the key but do not report it themselves.
	fsyncBuiltIn = "built-in fsync"
)

// withBuiltIn returns reported settings in which an older broker's built-in durability is explicit.
func withBuiltIn(reported map[string]string) map[string]string {
	if reported[fsyncBuiltIn] != "" {
		return reported
	}
	static := map[string]string{durability: "cache"}
	maps.Copy(static, reported)
	return static
}

// UsesFsync reports whether the default karst.durability of the broker id is known to be fsync. A
// report from an earlier incarnation of that broker does not count. static holds the settings of
// self.
func (d PeerDefaults) UsesFsync(im *metadata.Image, id, self metadata.BrokerID, static map[string]string) bool {
	if id != self {
		static = nil
		if b, registered := im.Broker(id); registered && b.Incarnation == d.Incarnations[id] {
			static = d.Static[id]
		}
		static = withBuiltIn(static)
	}
	value, _ := config.UniformDefault{Scope: config.ScopeTopic, Name: durability}.Value(PeerDefaults{}.ConfigLayers(im, id, static))
	return value == "fsync"
}
