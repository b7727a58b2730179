package quorum

import (
	"errors"
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestCommandAboveTheLevelIsNotProposed(t *testing.T) {
	r := start(t, Options{})
	support := metadata.Support{1: 2, 2: 1, 3: metadata.UnknownLevel}
	r.SetSupport(func() metadata.Support { return support })
	gated := metadata.SetConfigs{Resource: metadata.Resource{Type: metadata.ResourceBroker}, Set: map[string]string{"karst.metadata.stall.ms": "90000"}}
	errs := r.ProposeEach(t.Context(), []metadata.Command{topic(1), gated, topic(1)})
	var refused *metadata.LevelError
	if errs[0] != nil || !errors.As(errs[1], &refused) || !errors.As(errs[2], new(*metadata.TopicExistsError)) {
		t.Fatal(errs)
	}
	if !slices.Equal(refused.HeldBy, []metadata.BrokerID{2, 3}) || len(r.Image().Configs(gated.Resource)) > 0 {
		t.Errorf("%v; stored: %v", refused, r.Image().Configs(gated.Resource))
	}
	if err := r.Propose(t.Context(), metadata.SetLevel(2)); err != nil {
		t.Fatal(err)
	}
	if err := r.Propose(t.Context(), gated); !errors.As(err, &refused) {
		t.Errorf("with a member below the stored level: %v", err)
	}
	support[2] = 2
	if err := r.Propose(t.Context(), gated); err != nil {
		t.Error(err)
	}
}
