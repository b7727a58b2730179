package rest

import (
	"context"
	"fmt"
	"testing"

	"github.com/karstlog/karst/internal/schema"
	api "github.com/karstlog/karst/internal/schema/registry/routes"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// readOnlyRegistry serves queries from a state that the test fills.
type readOnlyRegistry struct {
	api.Backend
	state *state.State
}

func (b readOnlyRegistry) Read(_ context.Context, _ bool, query func(state.UserView) error) error {
	return query(state.UserView{State: b.state})
}

func (r *fixture) addRegistry() readOnlyRegistry {
	b := readOnlyRegistry{state: state.New(schema.MaxCacheBytes)}
	r.service.o.Schemas = func(ctx context.Context, _ User, q kctlmsg.SchemaRegistryRequest) kctlmsg.SchemaRegistryResponse {
		a := api.Serve(ctx, b, api.Call{Method: q.Method, URI: q.URI})
		return kctlmsg.SchemaRegistryResponse{Status: a.Status, Body: a.Body}
	}
	return b
}

// addEnum stores an enum under the id 1 of the subject's context.
func (b readOnlyRegistry) addEnum(subject, symbols string) {
	text := `{"type":"enum","name":"E","symbols":` + symbols + `}`
	b.state.Apply(state.Record{
		Key:   fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":%q,"version":1,"magic":1}`, subject),
		Value: state.EncodeJSON(state.Version{Subject: subject, Version: 1, ID: 1, Text: text}),
	})
}

const firstSymbol, secondSymbol = "\x00\x00\x00\x00\x01\x00", "\x00\x00\x00\x00\x01\x02"

func TestV3RejectsASchemaIDThatConsumersWouldResolveDifferently(t *testing.T) {
	withFixture(t, func(r *fixture) {
		b, wantLog := r.addRegistry(), r.captureProduced()
		b.addEnum("other", `["A","B"]`)
		b.addEnum(":.same:pay", `["A","B"]`)
		b.addEnum(":.staging:pay", `["B","A"]`)
		r.expect(postV3, `{"value":{"subject":":.staging:pay","data":"A"}}`, 200, "a different schema")
		r.expect(postV3, `{"key":{"subject":":.staging:pay","schema_id":1,"data":"A"}}`, 200, "a different schema")
		r.expect(postV3, `{"value":{"subject":":.same:pay","data":"A"}}`, 200, `"offset"`)
		b.addEnum(":.staging:t-value", `["B","A"]`)
		r.expect(postV3, `{"value":{"subject":"other","data":"A"}}`, 200, "a different schema")
		r.expect(postV3, `{"key":{"subject":"other","data":"A"},"value":{"subject":":.staging:pay","data":"A"}}`, 200, "")
		wantLog("="+firstSymbol, firstSymbol+"="+secondSymbol)
	})
}

func TestEncodersDoNotGuessTheSchemaContext(t *testing.T) {
	withFixture(t, func(r *fixture) {
		b, wantLog := r.addRegistry(), r.captureProduced()
		b.addEnum(":.dev:t-value", `["B","A"]`)
		r.expect("POST "+recordsPath+"?value_schema=latest", `"A"`, 404, "t-value", "Content-Type: application/json")
		r.expect(postV3, `{"value":{"schema_version":1,"data":"A"}}`, 200, "not found")
		b.state.Apply(state.Record{
			Key: []byte(`{"keytype":"CONFIG","subject":"t-value","magic":0}`), Value: []byte(`{"alias":":.dev:t-value"}`),
		})
		r.expect(postV3, `{"value":{"data":"A"}}`, 200, `"offset"`)
		wantLog("=" + secondSymbol)
	})
}
