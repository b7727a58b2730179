package agree

import (
	"strconv"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
)

// supportedLevel is a key of SettingsReport.Static, but no setting. Reports are stored, so a broker's level
// is still known while it is down. A broker of 0.8.0 relays the key, and would drop a new field.
const supportedLevel = "supported level"

// ownReport returns the report of a broker with the given static settings.
func ownReport(self metadata.Member, static map[string]string) SettingsReport {
	r := SettingsReport{self.Incarnation, config.ComparedSettings(static)}
	r.Static[fsyncBuiltIn] = "true"
	r.Static[supportedLevel] = strconv.Itoa(int(metadata.SupportedLevel()))
	return r
}

// LevelOf returns the highest cluster level that a run of another broker has reported, or
// metadata.UnknownLevel.
func (d Defaults) LevelOf(m metadata.Member) metadata.Level {
	level, err := strconv.ParseInt(d.Static[m.Broker][supportedLevel], 10, 32)
	if err != nil || d.Incarnations[m.Broker] != m.Incarnation {
		return metadata.UnknownLevel
	}
	return metadata.Level(level)
}
