package routes

import (
	"github.com/karstlog/karst/schema"
	"github.com/karstlog/karst/schema/registry/state"
)

// warnings names the rules of a registered JSON Schema that a validation skips, and the Protobuf
// messages that a client miscounts. The registration stands even if they cannot be found.
func (r *request) warnings(v state.Version) []string {
	if v.Type != schema.JSON && v.Type != schema.Protobuf {
		return nil
	}
	parsed, err := read(r, false, func(view state.View) (schema.Schema, error) {
		parsed, _, err := view.State.Parse(v.Subject, v.Version)
		return parsed, err
	})
	if s, ok := parsed.(schema.JSONSchema); ok && err == nil {
		return s.UnenforcedRules(r.backend.AllPatterns())
	}
	if s, ok := parsed.(schema.MessageIndexChecker); ok && err == nil {
		return s.IndexMismatches()
	}
	return []string{"the schema could not be read back, so it was not checked for warnings"}
}
