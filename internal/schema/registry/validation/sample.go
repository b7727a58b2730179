package validation

import (
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/protocol/batch"
)

// Before clients migrate to this cluster, a sample of their records shows whether this registry has
// their schemas. There is no way to know which topics use schemas, and numbers, timestamps and
// lengths also begin with a zero byte. But a serializer frames all of its records, with a few small
// ids. So a prefix is treated as a schema id only if the surrounding records fit that pattern. An
// id in a header is always treated as one.

const (
	maxLikelyID = 1 << 24
	// A registry assigns ids from 1 or from a multiple of roundID. Its first ids are less than
	// maxIDOffset above that base.
	roundID, maxIDOffset = 100_000, 1000
	monthMillis          = 30 * 24 * 3600 * 1000
	// minDistinctIDLimit is the number of different ids that is plausible even if none of them is
	// repeated.
	minDistinctIDLimit = 3
)

// SchemaUse is a schema id in a topic's records, with what the registry knows of it.
type SchemaUse struct {
	ID      string // a number or a GUID
	Known   bool
	Decodes bool // the registry's schema matches one of the records
	// Owners are the topics whose subjects have the id. There are none if one of the subjects is
	// this topic's, or is not named after a topic.
	Owners []string
}

// SampleSchemaUses returns the schemas that a sample of consecutive records of a topic refers to.
func SampleSchemaUses(s *state.State, topic string, records []batch.Record) (uses []SchemaUse) {
	for _, part := range []struct {
		suffix, header string
		data           func(batch.Record) []byte
	}{
		{"-key", schema.KeySchemaIDHeader, func(r batch.Record) []byte { return r.Key }},
		{"-value", schema.ValueSchemaIDHeader, func(r batch.Record) []byte { return r.Value }},
	} {
		for _, f := range framesOf(records, part.header, part.data) {
			u := useOf(s, topic, topic+part.suffix, f)
			if i := slices.IndexFunc(uses, func(seen SchemaUse) bool { return seen.ID == u.ID }); i >= 0 {
				uses[i].Decodes = uses[i].Decodes || u.Decodes
			} else {
				uses = append(uses, u)
			}
		}
	}
	return uses
}

func framesOf(records []batch.Record, header string, data func(batch.Record) []byte) (frames []schema.Frame) {
	var prefixed []schema.Frame
	ids, plain := map[int32]bool{}, 0
	for _, r := range records {
		named := lastHeader(r.Headers, header)
		switch f, err := schema.ParseFrame(named, data(r)); {
		case len(data(r)) == 0:
		case err == nil && len(named) > 0:
			frames = append(frames, f)
		case err == nil && isLikelyID(f.ID, data(r), r.Timestamp):
			prefixed, ids[f.ID] = append(prefixed, f), true
		default:
			plain++
		}
	}
	if len(prefixed) < plain || len(ids) > max(minDistinctIDLimit, len(prefixed)/2) {
		return frames
	}
	return append(frames, prefixed...)
}

// isLikelyID reports whether data begins with a schema id rather than with a big-endian length,
// time or number.
func isLikelyID(id int32, data []byte, timestamp int64) bool {
	switch {
	case id <= 0 || id >= maxLikelyID || int(binary.BigEndian.Uint32(data)) == len(data)-4:
		return false
	case len(data) < 8:
		return true
	}
	age := timestamp - int64(binary.BigEndian.Uint64(data))
	isTime := id >= maxIDOffset && max(age, -age) < monthMillis
	return !isTime && (len(data) > 8 || id%roundID < maxIDOffset)
}

func useOf(s *state.State, topic, subject string, f schema.Frame) SchemaUse {
	view := state.UserView{State: s}
	if f.ByGUID { // a GUID is a hash of the schema, so it cannot denote another one
		_, err := view.SchemaByGUID(f.GUID)
		return SchemaUse{ID: schema.FormatGUID(f.GUID), Known: err == nil, Decodes: err == nil}
	}
	u := SchemaUse{ID: strconv.Itoa(int(f.ID))}
	versions, _ := view.VersionsByID(f.ID, subject, true) // an error means that there are none
	if len(versions) == 0 {
		return u
	}
	u.Known, u.Decodes = true, decodes(s, versions[0], f)
	for _, v := range versions {
		owner := state.TopicOfSubject(v.Subject)
		if owner == topic || strings.HasSuffix(v.Subject, owner) {
			u.Owners = nil
			break
		}
		u.Owners = append(u.Owners, owner)
	}
	return u
}

func decodes(s *state.State, v state.Version, f schema.Frame) bool {
	parsed, _, err := s.Parse(v.Subject, v.Version)
	if err != nil {
		return false
	}
	p, err := f.Payload(parsed.Type())
	return err == nil && (parsed.Validate(p) == nil ||
		p.AfterID != nil && parsed.Validate(schema.Payload{MessagePath: []int{0}, Bytes: p.AfterID}) == nil)
}

// lastHeader returns the value of the last header with a key, or nil.
func lastHeader(headers []batch.Header, key string) (value []byte) {
	for _, h := range headers {
		if string(h.Key) == key {
			value = h.Value
		}
	}
	return value
}
