package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/schema"
	"github.com/karstlog/karst/schema/formats"
)

// Check returns why a schema is not compatible with a version of a subject, under the subject's
// level. Version 0 checks against the versions that a registration would. A subject without live
// versions takes every valid schema.
func (v View) Check(subject string, version int32, s Schema, normalize bool) ([]string, error) {
	v, subject = v.followAlias(subject)
	if err := v.require(permissionFor(Describe, subject)); err != nil {
		return nil, err
	}
	s, err := v.checkSubmitted(subject, s)
	if err != nil {
		return nil, err
	}
	live := v.State.versions(subject, false)
	c := v.State.candidate(subject, s.inherit(find(live, Latest)), normalize)
	if version != 0 && len(live) > 0 {
		e := find(live, version)
		if e == nil {
			return nil, noVersion(subject, version)
		}
		live = []*entry{e}
	}
	if err := c.checkNew(); err != nil {
		return nil, err
	}
	return c.incompatibilities(live)
}

// incompatibilities compares the parsed candidate with versions, as the subject's settings ask. It
// returns the reasons for the newest version that has any.
func (c *candidate) incompatibilities(versions []*entry) ([]string, error) {
	config := c.state.config(c.subject)
	direction, transitive := strings.CutSuffix(strings.ToUpper(string(config.Level)), "_TRANSITIVE")
	if direction == "NONE" {
		return nil, nil
	}
	if group := config.Group; group != nil && *group != "" {
		versions = filter(versions, func(e *entry) bool { return e.property(*group) == c.property(*group) })
	}
	for _, e := range slices.Backward(versions) {
		old, err := c.state.parse(e)
		if err != nil {
			return nil, err
		}
		var reasons []string
		for _, pair := range []struct {
			skippedBy      string
			reader, writer schema.Schema
			roles          string
		}{
			{"FORWARD", c.parsed, old, "the new schema is the reader, version %d the writer"},
			{"BACKWARD", old, c.parsed, "version %d is the reader, the new schema the writer"},
		} {
			if direction == pair.skippedBy {
				continue
			}
			refusals, err := formats.Reads(pair.reader, pair.writer, config.Policy)
			if err != nil {
				return nil, Errorf(CodeInvalidSchema, "The schema cannot be compared with version %d: %v", e.version, err)
			}
			for _, r := range refusals {
				reasons = append(reasons, fmt.Sprintf("%s (%s: %s)", r, config.Level, fmt.Sprintf(pair.roles, e.version)))
			}
		}
		if len(reasons) > 0 || !transitive {
			return reasons, nil
		}
	}
	return nil, nil
}
