package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/formats"
)

// CompatibilityResult is the result of a compatibility check.
type CompatibilityResult struct {
	Reasons  []string // why the schema is not compatible
	Warnings []string // only for a compatible schema; see schema.CompatibilityWarner
}

// CheckCompatibility checks whether a schema is compatible with a version of a subject, under the
// subject's compatibility level. Version 0 checks against the same versions as a registration. A
// subject without live versions accepts every valid schema.
func (v UserView) CheckCompatibility(subject string, version int32, s Schema, normalize bool) (CompatibilityResult, error) {
	v, subject = v.followAlias(subject)
	if err := v.require(permissionFor(OperationDescribe, subject)); err != nil {
		return CompatibilityResult{}, err
	}
	s, err := v.checkSubmitted(subject, s)
	if err != nil {
		return CompatibilityResult{}, err
	}
	live := v.State.versions(subject, false)
	c := v.State.candidate(subject, s.inherit(find(live, LatestVersion)), normalize)
	if version != 0 && len(live) > 0 {
		e := find(live, version)
		if e == nil {
			return CompatibilityResult{}, noVersion(subject, version)
		}
		live = []*entry{e}
	}
	if err := c.checkNew(); err != nil {
		return CompatibilityResult{}, err
	}
	return c.compare(live, true)
}

// compare checks the parsed candidate against versions, according to the subject's settings. It
// returns the reasons for the newest incompatible version. It looks for warnings only if warn is
// set.
func (c *candidate) compare(versions []*entry, warn bool) (CompatibilityResult, error) {
	config := c.state.config(c.subject)
	direction, transitive := strings.CutSuffix(strings.ToUpper(string(config.Level)), "_TRANSITIVE")
	if direction == "NONE" {
		return CompatibilityResult{}, nil
	}
	if group := config.Group; group != nil && *group != "" {
		versions = filter(versions, func(e *entry) bool { return e.property(*group) == c.property(*group) })
	}
	var warnings []string
	for _, e := range slices.Backward(versions) {
		old, err := c.state.parse(e)
		if err != nil {
			return CompatibilityResult{}, err
		}
		var reasons []string
		for _, pair := range []struct {
			skippedBy      string
			reader, writer schema.Schema
			roles          string
		}{
			{"FORWARD", c.parsed, old, "the new schema is the reader, version %d is the writer"},
			{"BACKWARD", old, c.parsed, "version %d is the reader, the new schema is the writer"},
		} {
			if direction == pair.skippedBy {
				continue
			}
			incompatibilities, err := formats.CheckCanRead(pair.reader, pair.writer, config.Policy)
			if err != nil {
				return CompatibilityResult{}, Errorf(CodeInvalidSchema, "The schema cannot be compared with version %d: %v", e.version, err)
			}
			about := fmt.Sprintf(" (%s: %s)", config.Level, fmt.Sprintf(pair.roles, e.version))
			for _, r := range incompatibilities {
				reasons = append(reasons, r.String()+about)
			}
			if w, ok := pair.reader.(schema.CompatibilityWarner); ok && warn && len(reasons) == 0 && len(warnings) < schema.MaxIncompatibilities {
				for _, text := range w.Warnings(pair.writer) {
					warnings = append(warnings, text+about)
				}
			}
		}
		if len(reasons) > 0 {
			return CompatibilityResult{Reasons: reasons}, nil
		}
		if !transitive {
			break
		}
	}
	return CompatibilityResult{Warnings: warnings}, nil
}
