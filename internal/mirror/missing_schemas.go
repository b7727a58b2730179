package mirror

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A record refers to its schema only by id. A registry that does not have the id assigns it to the
// next new schema, and the record is then decoded with the wrong schema, often without any error.

// SchemaUse is a schema id in a topic's records, with what this cluster's registry knows of it. It
// has the fields of the registry's validation.SchemaUse.
type SchemaUse struct {
	ID      string // a number or a GUID
	Known   bool
	Decodes bool // the schema here matches one of the records
	// Owners are the topics whose subjects have the id. There are none if one of the subjects is
	// this topic's, or is not named after a topic.
	Owners []string
}

// MirrorsSchemas reports whether the registry here serves one of the source's topics.
func MirrorsSchemas(v controller.View, selected []SourceTopic) bool {
	_, ok := FindTopic(selected, schemasTopic(v))
	return ok
}

func (o ObservedResources) missingSchemas() (all []kctlmsg.UnmirroredItem) {
	var unread []string
	used := false
	for _, topic := range o.Topics {
		uses, sampled := o.Schemas[topic]
		if !sampled {
			unread = append(unread, topic)
		}
		used, all = used || len(uses) > 0, append(all, o.missingSchemasOf(topic, uses)...)
	}
	if o.SchemasErr != nil && len(unread) > 0 {
		m := uncheckedEntry(kctlmsg.UnmirroredSchemas, "which schemas are used in "+listNames("topic", unread), o.SchemasErr)
		m.Topics = unread
		all = append(all, m)
	}
	if m, kind := o.excludedSchemasTopic(); kind != "" && (len(all) > 0 || !used) { // otherwise they were copied in another way
		all = slices.Insert(all, 0, m)
	}
	return all
}

func (o ObservedResources) missingSchemasOf(topic string, uses []SchemaUse) (all []kctlmsg.UnmirroredItem) {
	var absent, other, foreign []string
	for _, u := range uses {
		switch {
		case !u.Known:
			absent = append(absent, u.ID)
		case !u.Decodes:
			other = append(other, u.ID)
		case len(u.Owners) > 0 && !slices.ContainsFunc(u.Owners, o.mayShareSchemas):
			foreign = append(foreign, u.ID)
		}
	}
	add := func(ids []string, unknown bool, fault, first string) {
		if ids = slices.Compact(slices.Sorted(slices.Values(ids))); len(ids) == 0 {
			return
		}
		all = append(all, kctlmsg.UnmirroredItem{
			Kind: kctlmsg.UnmirroredSchemas, Topics: []string{topic}, Unknown: unknown,
			Text: fmt.Sprintf("records in topic %s use %s, which this cluster's schema registry %s",
				topic, listNames("schema ID", ids), fault),
			Advice:  "unless the clients will keep using the source's schema registry, " + first + "copy that registry",
			Command: "kctl schema copy --from URL",
		})
	}
	const makeRoom = "permanently delete the conflicting schemas from this cluster, and "
	add(absent, false, "does not have", "")
	add(other, false, "has assigned to a different schema, so it cannot decode the records", makeRoom)
	add(foreign, true, "has assigned to the schema of an unrelated topic", makeRoom)
	return all
}

// mayShareSchemas reports whether records that use a topic's schemas can have been written to other
// topics at the source, as dead-letter records are.
func (o ObservedResources) mayShareSchemas(topic string) bool {
	if uses, sampled := o.Schemas[topic]; sampled {
		return slices.ContainsFunc(uses, func(u SchemaUse) bool { return u.Decodes && len(u.Owners) == 0 })
	}
	_, mirrored := o.Mirror.Topic(topic)
	_, other := FindTopic(o.Others, topic)
	return mirrored || other
}

// excludedSchemasTopic returns the entry about a registry's topic that the mirror does not select, and
// the kind of its note. The kind is empty if there is no such entry.
func (o ObservedResources) excludedSchemasTopic() (m kctlmsg.UnmirroredItem, kind string) {
	own := schemasTopic(o.View)
	i := slices.IndexFunc(o.Others, func(s SourceTopic) bool { return s.Name == own || s.Name == defaultSchemasTopic })
	if i < 0 {
		return m, ""
	}
	theirs := o.Others[i]
	m = kctlmsg.UnmirroredItem{
		Kind: kctlmsg.UnmirroredSchemas, Topics: []string{theirs.Name},
		Text:   "the mirror does not copy the source's schemas topic " + theirs.Name,
		Advice: "unless the clients will keep using the source's schema registry, ",
	}
	switch local, exists := o.View.Image.Topic(own); {
	case !exists:
		kind = kctlmsg.MirrorNoteWarning
		m.Text += ", so only the source's registry can decode mirrored records that use a schema"
	case local.ID == theirs.ID || metadata.IngestOf(local) != nil && theirs.ID.IsZero():
		return m, "" // another mirror copies the schemas, or has done so
	default:
		kind, m.Topics = kctlmsg.MirrorNoteSchemasDiffer, []string{own}
		m.Text += ", so consumers that use this cluster's schema registry may decode mirrored records " +
			"with the wrong schema"
		m.Advice += "discard this cluster's schemas, and "
	}
	m.Advice += "include the schemas topic in the mirror's filters"
	return m, kind
}

// SchemaNotes returns the status notes about schemas. It needs only View and Others.
func (o ObservedResources) SchemaNotes() []kctlmsg.MirrorNote {
	if m, kind := o.excludedSchemasTopic(); kind != "" {
		return []kctlmsg.MirrorNote{m.ToMirrorNote(kind)}
	}
	return nil
}
