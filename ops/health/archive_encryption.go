package health

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/humanize"
)

// EncryptionText says whether new objects are encrypted. Each broker has its own karst.store.key,
// so the text names the brokers that it speaks of: those with a store that have answered.
func (a Archive) EncryptionText() string {
	const yes, no, unknown = "yes", "no, for lack of karst.store.key", "unknown, an earlier release does not tell"
	brokers := map[string][]int32{}
	for _, r := range a {
		switch {
		case r.Store == "":
		case r.Encrypts == nil:
			brokers[unknown] = append(brokers[unknown], r.Broker)
		case *r.Encrypts:
			brokers[yes] = append(brokers[yes], r.Broker)
		default:
			brokers[no] = append(brokers[no], r.Broker)
		}
	}
	var parts []string
	for _, answer := range []string{no, unknown, yes} {
		if ids := slices.Sorted(slices.Values(brokers[answer])); len(ids) == 1 {
			parts = append(parts, answer+" (broker "+humanize.IDs(ids)+")")
		} else if len(ids) > 1 {
			parts = append(parts, answer+" (brokers "+humanize.IDs(ids)+")")
		}
	}
	return "new objects encrypted: " + strings.Join(parts, "; ")
}
