package schemaops

import (
	"context"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/routes"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// memRegistry is an in-memory registry for one writer. A copy tries each write there first, and so
// finds out by the brokers' own rules what they would reject.
type memRegistry struct{ view state.UserView }

func newMemRegistry(versions map[versionKey]state.Version) memRegistry {
	s := state.New(schema.MaxCacheBytes)
	for _, v := range versions {
		s.Apply(v.Record())
	}
	return memRegistry{state.UserView{State: s}}
}

func (s memRegistry) send(ctx context.Context, q kctlmsg.SchemaRegistryRequest) (kctlmsg.SchemaRegistryResponse, error) {
	a := routes.Serve(ctx, s, routes.Call{Method: q.Method, URI: q.URI, Body: q.Body})
	return kctlmsg.SchemaRegistryResponse{Status: a.Status, Body: a.Body}, nil
}

func (s memRegistry) Read(_ context.Context, _ bool, query func(state.UserView) error) error {
	return query(s.view)
}

func (s memRegistry) Write(_ context.Context, c state.Change) (state.ChangeResult, error) {
	d, err := s.view.State.PlanChange(c)
	s.view.State.Apply(d.Records...)
	return d.Result, err
}

func (memRegistry) Admit(context.Context, func(state.UserView) error) error { return nil }
func (memRegistry) Reserve(context.Context, int) error                      { return nil }
func (memRegistry) ClusterID() string                                       { return "" }
func (memRegistry) EnforcesAllRegexPatterns() bool                          { return true }
func (memRegistry) Warn(state.Version)                                      {}
