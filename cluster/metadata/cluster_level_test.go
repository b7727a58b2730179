package metadata_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/testkit"
)

func setDefault(name, value string) metadata.SetConfigs {
	return metadata.SetConfigs{
		Resource: metadata.Resource{Type: metadata.ResourceBroker}, Set: map[string]string{name: value},
	}
}

func TestLevelRisesOnFirstUseOnceAllBrokersSupportIt(t *testing.T) {
	const now, next = metadata.MinLevel, metadata.MinLevel + 1
	metadata.AddFeature(t, next, "a future format", func(c metadata.Command) bool {
		set, _ := c.(metadata.SetConfigs)
		return set.Set["future"] != ""
	})
	q, err := quorum.Open(quorum.Options{LocalID: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = q.Close() })
	defer testkit.Run(t, q.Run)()
	support := metadata.SupportedLevels{1: metadata.SupportedLevel(), 2: now, 3: metadata.UnknownLevel}
	q.SetSupportedLevels(func() metadata.SupportedLevels { return support })
	future, plain := setDefault("future", "1"), setDefault("plain", "1")
	want := func(level metadata.ClusterLevel, stored string) {
		t.Helper()
		im := q.Image()
		if got := im.Configs(future.Resource)["future"]; im.Level() != level || got != stored {
			t.Fatalf("level %d and value %q, want %d and %q", im.Level(), got, level, stored)
		}
		if err := im.CheckPeerLevel(2, now); (err == nil) != (level == now) {
			t.Fatalf("a broker of the previous release at level %d: %v", level, err)
		}
	}

	errs := q.ProposeEach(t.Context(), []metadata.Command{metadata.SetInitialLevels(), future, plain})
	rejected, ok := errors.AsType[*metadata.LevelError](errs[1])
	if errs[0] != nil || errs[2] != nil || !ok || !slices.Equal(rejected.Unsupported, []metadata.BrokerID{2, 3}) {
		t.Fatal(errs)
	}
	want(now, "")

	support[2], support[3] = next, next
	if err := q.Propose(t.Context(), append(q.Image().RaiseToMinLevel(), plain)...); err != nil {
		t.Fatal(err)
	}
	want(now, "") // the upgrade alone does not prevent a rollback
	if err := q.Propose(t.Context(), future); err != nil {
		t.Fatal(err)
	}
	want(next, "1")

	support[3] = metadata.UnknownLevel // it restarts
	if err := q.Propose(t.Context(), append(q.Image().RaiseToMinLevel(), setDefault("future", "2"))...); err != nil {
		t.Fatal(err)
	}
	want(next, "2")
}

func TestMinLevelIsStored(t *testing.T) {
	apply := func(im *metadata.Image, cs ...metadata.Command) *metadata.Image {
		for _, c := range cs {
			var err error
			if im, _, err = im.Apply(im.Index()+1, c); err != nil {
				t.Fatal(err)
			}
		}
		return im
	}
	none := metadata.EmptyImage()
	low := apply(none, setDefault(metadata.LevelSetting, "3"))
	for name, im := range map[string]*metadata.Image{
		"a new cluster":   apply(none, metadata.SetInitialLevels()),
		"no stored level": apply(none, none.RaiseToMinLevel()...),
		"a lower level":   apply(low, low.RaiseToMinLevel()...),
	} {
		stored := im.Configs(metadata.Resource{Type: metadata.ResourceBroker})[metadata.LevelSetting]
		if stored != "6" || im.RaiseToMinLevel() != nil {
			t.Errorf("%s: the stored level is %q", name, stored)
		}
	}
}
