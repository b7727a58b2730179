package schemaops

import (
	"context"

	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/schema"
	"github.com/karstlog/karst/schema/registry/routes"
	"github.com/karstlog/karst/schema/registry/state"
)

// scratch is a registry in memory, for one writer. A copy tries each write there first, and so
// finds what the brokers would refuse by their own rules.
type scratch struct{ view state.View }

func newScratch(versions map[place]state.Version) scratch {
	s := state.New(schema.MaxCacheBytes)
	for _, v := range versions {
		s.Apply(v.Record())
	}
	return scratch{state.View{State: s}}
}

func (s scratch) send(ctx context.Context, q private.SchemaCall) (private.SchemaAnswer, error) {
	a := routes.Serve(ctx, s, routes.Call{Method: q.Method, URI: q.URI, Body: q.Body})
	return private.SchemaAnswer{Status: a.Status, Body: a.Body}, nil
}

func (s scratch) Read(_ context.Context, _ bool, query func(state.View) error) error {
	return query(s.view)
}

func (s scratch) Write(_ context.Context, c state.Change) (state.Result, error) {
	d, err := s.view.State.Decide(c)
	s.view.State.Apply(d.Records...)
	return d.Result, err
}

func (scratch) Admit(context.Context, func(state.View) error) error { return nil }
func (scratch) Reserve(context.Context, int) error                  { return nil }
func (scratch) ClusterID() string                                   { return "" }
func (scratch) AllPatterns() bool                                   { return true }
func (scratch) Warn(state.Version)                                  {}
