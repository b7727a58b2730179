package validation

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/protocol/batch"
)

// laggingRegistry is a local copy that gets the leader's state only through a catch-up.
type laggingRegistry struct {
	copy, leader *state.State
	due          bool
	down         error
	catchUps     int
}

func (l *laggingRegistry) CachedState() (*state.State, bool) { return l.copy, l.due }

func (*laggingRegistry) EnforcesAllRegexPatterns() bool { return true }

func (l *laggingRegistry) CatchUp(context.Context, bool) error {
	l.catchUps++
	if l.down == nil {
		l.copy = l.leader
	}
	return l.down
}

const protoText = `syntax = "proto3"; package p; message A { int32 n = 1; } message B { int32 n = 1; }
	message E { map<bool, bool> m = 1; message X {} message Y { int32 n = 1; } }`

// registry has the ids 1 to 3. The GUID is that of id 1.
func registry(t *testing.T) (s *state.State, guid []byte) {
	s = state.New(1 << 20)
	for _, c := range []state.Change{
		{Subject: "t-value", Schema: state.Schema{Type: schema.Avro, Text: `"int"`}},
		{Subject: "p.B", Schema: state.Schema{Type: schema.Protobuf, Text: protoText}},
		{Subject: "p.E.Y", Schema: state.Schema{Type: schema.Protobuf, Text: protoText}},
		{Subject: "t-p.E.Y", Schema: state.Schema{Type: schema.Protobuf, Text: protoText}},
		{Subject: "t-J", Schema: state.Schema{Type: schema.JSON, Text: `{"title":"J","type":"integer"}`}},
	} {
		c.Kind = state.ChangeRegister
		c, _, err := state.UserView{State: s}.Authorize(c)
		d, rejection := s.PlanChange(c)
		if err != nil || rejection != nil {
			t.Fatal(err, rejection)
		}
		s.Apply(d.Records...)
		if guid == nil {
			guid, _ = hex.DecodeString("01" + strings.ReplaceAll(d.Result.Version.GUID, "-", ""))
		}
	}
	return s, guid
}

// validateBatch validates a batch as the broker does, and returns the error for its last value.
func validateBatch(r Registry, rules config.TopicSchemas, headers []batch.Header, values ...string) (err error) {
	rules.Value.Validate = true
	c := New(r, "t", &rules, time.Now)
	for {
		for _, v := range values {
			if err = c.Check([]byte("key"), []byte(v), headers); errors.Is(err, batch.ErrValidationUnavailable) {
				break
			}
		}
		if !errors.Is(err, batch.ErrValidationUnavailable) || !c.RefreshRegistry(context.Background()) {
			return err
		}
	}
}

func TestRecordsAreAcceptedOrRejected(t *testing.T) {
	s, guid := registry(t)
	const one, two, three = "\x00\x00\x00\x00\x01", "\x00\x00\x00\x00\x02", "\x00\x00\x00\x00\x03"
	const messageA, messageB = "\x00", "\x02\x02"
	const messageX, messageY, pythonsY = "\x04\x04\x00", "\x04\x04\x02", "\x04\x04\x04"
	byName, byBoth := config.RecordNameStrategy, config.TopicRecordNameStrategy
	for _, c := range []struct {
		name     string
		strategy config.SubjectStrategy
		payload  bool
		header   string
		values   []string
		wantErr  string
	}{
		{name: "the subject's id", values: []string{one, one + "anything"}},
		{name: "another id after it", values: []string{one, two}, wantErr: "schema 2 is not registered under subject t-value"},
		{name: "empty", values: []string{one, ""}, wantErr: "does not start with a schema id"},
		{name: "a GUID", header: string(guid), values: []string{"\x02", "\x04"}, payload: true},
		{name: "the header wins", header: two, values: []string{one}, wantErr: "schema 2"},
		{name: "an unknown GUID", header: "\x01" + strings.Repeat("g", 16), values: []string{one}, wantErr: "not registered"},
		{name: "bytes left over", payload: true, values: []string{one + "\x02", one + "\x02\x02"}, wantErr: "not match"},
		{name: "a message by name", strategy: byName, values: []string{two + messageB, two + messageB}},
		{name: "its sibling", strategy: byName, values: []string{two + messageB, two + messageA}, wantErr: "record name"},
		{name: "its sibling twice", strategy: byName, values: []string{two + messageA, two + messageA}, wantErr: "record"},
		{name: "after a map", strategy: byName, payload: true, values: []string{two + messageY + "\x08\x01"}},
		{name: "after a map, with the topic", strategy: byBoth, values: []string{two + messageY}},
		{name: "after a map, by protoc's count", strategy: byName, values: []string{two + pythonsY}},
		{name: "its nested sibling", strategy: byName, values: []string{two + messageX}, wantErr: "record name"},
		{name: "no name", strategy: byName, values: []string{one}, wantErr: "has no record name"},
		{name: "topic and title", strategy: byBoth, payload: true, values: []string{three + "1"}},
		{name: "other JSON", strategy: byBoth, payload: true, values: []string{three + "[]"}, wantErr: "not match"},
		{name: "a name without the topic", strategy: byBoth, values: []string{two + messageB}, wantErr: "record name"},
	} {
		var headers []batch.Header
		if c.header != "" {
			headers = []batch.Header{{Key: []byte(schema.ValueSchemaIDHeader), Value: []byte(c.header)}}
		}
		rules := config.TopicSchemas{Payload: c.payload, Value: config.SchemaValidation{Strategy: c.strategy}}
		err := validateBatch(&laggingRegistry{leader: s}, rules, headers, c.values...)
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v, want %q", c.name, err, c.wantErr)
		}
	}
}

func TestUnknownSchemaIsRejectedOnlyAfterCatchUp(t *testing.T) {
	full, _ := registry(t)
	empty, down := state.New(0), errors.New("no leader")
	for _, c := range []struct {
		name string
		laggingRegistry
		want     string
		catchUps int
	}{
		{"known", laggingRegistry{copy: full, down: down}, "passes", 0},
		{"new", laggingRegistry{copy: empty, leader: full}, "passes", 1},
		{"unknown", laggingRegistry{copy: empty, leader: empty}, "refused", 1},
		{"unknown without a leader", laggingRegistry{copy: empty, down: down}, "retried", 1},
		{"deleted", laggingRegistry{copy: full, leader: empty, due: true}, "refused", 2},
		{"known, and the refresh fails", laggingRegistry{copy: full, down: down, due: true}, "passes", 1},
	} {
		got := "passes"
		err := validateBatch(&c.laggingRegistry, config.TopicSchemas{}, nil, "\x00\x00\x00\x00\x01")
		if errors.Is(err, batch.ErrValidationUnavailable) {
			got = "retried"
		} else if err != nil {
			got = "refused"
		}
		if got != c.want || c.laggingRegistry.catchUps != c.catchUps {
			t.Errorf("%s: %s after %d catch-ups, want %s after %d", c.name, got, c.laggingRegistry.catchUps, c.want, c.catchUps)
		}
	}
}

func TestErrorDoesNotLeakAnotherTopicsSchema(t *testing.T) {
	s, _ := registry(t)
	rules := config.TopicSchemas{Payload: true, Value: config.SchemaValidation{Strategy: config.RecordNameStrategy}}
	err := validateBatch(&laggingRegistry{copy: s}, rules, nil, "\x00\x00\x00\x00\x02\x02\x02\x0a\x00")
	if err == nil || !strings.HasSuffix(err.Error(), "it does not match schema 2") {
		t.Error(err)
	}
}

func TestABatchParsesEachSchemaOnce(t *testing.T) {
	// alternate checks records that alternate between schemas, with a cache that holds only one
	// schema.
	alternate := func(schemas, docBytes, records int) (allocations float64, err error) {
		s := state.New(0)
		for id := 1; id <= schemas; id++ {
			s.Apply(state.Record{
				Key: fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":"t-value","version":%d}`, id),
				Value: fmt.Appendf(nil, `{"id":%d,"schema":%q,"deleted":false}`,
					id, `{"type":"null","doc":"`+strings.Repeat("d", docBytes)+`"}`),
			})
		}
		var values []string
		for i := range records {
			values = append(values, string(schema.EncodeFrame(int32(1+i%schemas), schema.Payload{})))
		}
		allocations = testing.AllocsPerRun(1, func() {
			err = validateBatch(&laggingRegistry{copy: s}, config.TopicSchemas{Payload: true}, nil, values...)
		})
		return allocations, err
	}
	if allocations, err := alternate(2, 1, 1000); err != nil || allocations > 5000 {
		t.Errorf("1000 records took %v allocations: %v", allocations, err)
	}
	if _, err := alternate(10, schema.MaxBytes-100, 10); err == nil || !strings.Contains(err.Error(), "smaller batches") {
		t.Error(err)
	}
}

func TestMemoryReservationCoversJSONTree(t *testing.T) {
	s := state.New(0)
	s.Apply(state.Record{
		Key:   []byte(`{"keytype":"SCHEMA","subject":"t-value","version":1}`),
		Value: []byte(`{"id":1,"schemaType":"JSON","schema":"{}","deleted":false}`),
	})
	const values, nodeBytes = 50_000, 64
	record := schema.EncodeFrame(1, schema.Payload{Bytes: []byte("[" + strings.Repeat("1,", values) + "1]")})
	r := &laggingRegistry{copy: s}
	c := New(r, "t", &config.TopicSchemas{Payload: true, Value: config.SchemaValidation{Validate: true}}, time.Now)
	if err := c.Check(nil, record, nil); !errors.Is(err, batch.ErrValidationUnavailable) || !c.RefreshRegistry(t.Context()) {
		t.Fatalf("with a claim of %d bytes: %v", c.Bytes(), err)
	}
	if err := c.Check(nil, record, nil); err != nil || c.Bytes() < 3*values*nodeBytes || r.catchUps > 0 {
		t.Errorf("with a claim of %d bytes and %d catch-ups: %v", c.Bytes(), r.catchUps, err)
	}
}
