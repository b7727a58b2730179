package schemaops

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/karstlog/karst/internal/schema/registry/state"
)

// In a gradual migration, both registries accept new schemas after a copy, and must not assign the
// same ids. So each import passes the source's highest id to the brokers, which then skip the
// state.SchemaIDGap ids above it. That range is called the id gap.

// readHighestIDs returns the highest id of each context that has versions. A registry that supports
// fetchMaxId also counts the ids that it has deleted, hidden or skipped.
func (c *Client) readHighestIDs(ctx context.Context, versions map[versionKey]state.Version) (map[string]int32, error) {
	highest, asked := map[string]int32{}, map[string]state.Version{}
	for _, v := range importOrder(versions) {
		name := ContextOf(v.Subject)
		highest[name] = max(highest[name], v.ID)
		if other, ok := asked[name]; !ok || other.Deleted { // any id will do, but a live one is certain to be visible
			asked[name] = v
		}
	}
	for name, v := range asked {
		uri := fmt.Sprintf("/schemas/ids/%d?fetchMaxId=true&subject=%s", v.ID, url.QueryEscape(v.Subject))
		a, err := call[struct{ MaxID int32 }](ctx, c, http.MethodGet, uri, nil)
		if err != nil && ErrorCode(err) == 0 {
			return nil, err
		}
		highest[name] = max(highest[name], a.MaxID)
	}
	return highest, nil
}

// addGaps runs after the imports have been planned. In a context that needs no import and has no id
// gap yet, it reserves the gap by importing a version that the destination already has.
func (p *copyPlan) addGaps(ctx context.Context) {
	for _, v := range importOrder(p.dest.versions) {
		name := ContextOf(v.Subject)
		theirs, copied := p.source.highest[name]
		if !copied {
			continue
		}
		// The source assigns its next ids within the gap, so ids that are above an earlier gap may
		// be within this one.
		if v.ID > theirs && v.ID-theirs < state.SchemaIDGap/2 {
			p.note("do not register new schemas in the source registry, because it may assign ids that these "+
				"versions already use in this cluster",
				versionKeyOf(v).String())
		}
		if p.dest.highest[name] >= state.LastSkippedSchemaID(theirs) || v.Deleted || p.dest.settings[v.Subject].Alias != nil ||
			slices.ContainsFunc(p.writes, func(w write) bool { return ContextOf(w.subject) == name }) {
			continue
		}
		w := p.importOf(v)
		w.what, w.onlyGap = "the reservation of an id range for the source registry", true
		if w.send(ctx, p.trial) == nil {
			p.writes = append(p.writes, w)
		}
	}
}

// withoutGaps returns the writes that change a subject or a setting.
func withoutGaps(writes []write) []write {
	return slices.DeleteFunc(slices.Clone(writes), func(w write) bool { return w.onlyGap })
}
