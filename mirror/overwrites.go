package mirror

import "strings"

// Overwrites reports whether a mirror puts the source's value of a topic setting back after
// somebody has changed it here.
func (s Settings) Overwrites(name string) bool {
	return s.Properties.Match(name) && !aboutReplicas(name) && !aboutTiering(name) && !strings.HasPrefix(name, "karst.")
}
