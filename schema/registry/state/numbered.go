package state

import (
	"cmp"
	"maps"
	"strconv"
)

// versionProperty holds a version's own number in its metadata, as in Confluent's registry. It
// gives a schema that is registered again an id of its own.
const versionProperty = "confluent:version"

func versionText(version int32) string { return strconv.Itoa(int(version)) }

// withVersionProperty returns a copy of m, which may be nil, with a value for versionProperty. "" removes it.
func (m *Metadata) withVersionProperty(version string) *Metadata {
	c, properties := *cmp.Or(m, &Metadata{}), map[string]string{}
	maps.Copy(properties, c.Properties)
	properties[versionProperty] = version
	if version == "" {
		delete(properties, versionProperty)
	}
	c.Properties = properties
	return &c
}

// matchesMetadata reports whether e has the candidate's metadata. Either may lack versionProperty.
func (c *candidate) matchesMetadata(e *entry) bool {
	number := ""
	if c.property(versionProperty) != "" {
		number = cmp.Or(e.property(versionProperty), versionText(e.version))
	}
	return c.metadata == e.Metadata.canonical() || c.metadata == e.Metadata.withVersionProperty(number).canonical()
}
