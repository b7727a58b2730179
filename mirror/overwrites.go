package mirror

import "strings"

// Overwrites reports whether the mirror copies the named topic setting, and so restores the
// source's value after somebody has changed the setting on this cluster.
func (s Settings) Overwrites(name string) bool {
	return s.Properties.Match(name) && !isOperationalSetting(name) && !isTieringSetting(name) &&
		!strings.HasPrefix(name, "karst.")
}
