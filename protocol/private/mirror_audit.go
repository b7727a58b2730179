package private

import (
	"encoding/json"
	"strings"
)

// Audited returns the body of a request as the audit log may show it. Of a mirror's settings it
// keeps the names, and only those values that cannot be secrets, whatever the user has misspelt.
func Audited(key int16, body []byte) []byte {
	if key != CreateMirrorKey && key != ChangeMirrorKey {
		return body
	}
	var q ChangeMirrorRequest    // it has all fields of CreateMirrorRequest
	_ = json.Unmarshal(body, &q) // what does not decode is left out
	for name := range q.Settings {
		filter := strings.HasSuffix(name, ".include") || strings.HasSuffix(name, ".exclude")
		if !filter && name != "bootstrap.servers" && name != "security.protocol" {
			q.Settings[name] = Hidden
		}
	}
	if key == CreateMirrorKey {
		q.Action = "create"
	}
	shown, _ := json.Marshal(q) // it has only plain fields
	return shown
}
