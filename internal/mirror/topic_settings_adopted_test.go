package mirror

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// twoSites returns a primary cluster with the topic a, and a standby with other defaults.
func twoSites(t *testing.T, settings string) (main, standby *fakeCluster) {
	main, standby = newFakeCluster(t), newFakeCluster(t)
	standby.apply(metadata.SetConfigs{
		Resource: metadata.Resource{Type: metadata.ResourceBroker},
		Set:      map[string]string{"log.roll.ms": "1000", "log.cleaner.delete.retention.ms": "5"},
	})
	main.createLocalTopic("a", nil)
	main.alter(settings)
	return main, standby
}

// alter sets each NAME=VALUE on the topic a as a user would, and unsets each bare NAME.
func (c *fakeCluster) alter(words string) {
	change := metadata.SetConfigs{Resource: topicResource("a"), Set: map[string]string{}}
	for word := range strings.FieldsSeq(words) {
		if name, value, sets := strings.Cut(word, "="); sets {
			change.Set[name] = value
		} else {
			change.Delete = append(change.Delete, name)
		}
	}
	c.apply(change)
}

func (c *fakeCluster) defaults() *config.Layers {
	return &config.Layers{ClusterDefault: c.im.Configs(metadata.Resource{Type: metadata.ResourceBroker})}
}

// read makes the other site the source, as it is now.
func (c *fakeCluster) read(other *fakeCluster) {
	c.source, c.origins = []SourceTopic{sourceTopic("a", 1)}, OriginsOf(other.im, "")
	l := other.defaults()
	l.Topic = storedSettings(other.im, "a")
	for _, o := range config.Options(config.ScopeTopic) {
		v, _ := l.TopicValue(o.Name)
		s := SourceSetting{Value: v.Text, Explicit: v.Source == config.SourceTopic}
		if as := config.ParseStoredValue(l.Topic[o.Name]).Origin; !as.ChosenByUser() {
			s.SynonymValue = string(as)
		}
		c.source[0].Settings[o.Name] = s
	}
}

// mirrorFrom replaces the site's mirror by a new one of the other site.
func (c *fakeCluster) mirrorFrom(other *fakeCluster, exclude string) {
	c.t.Helper()
	c.do(c.target().Delete())
	head := &metadata.MirrorHeader{Settings: map[string]string{PropertiesExclude: exclude}}
	c.apply(metadata.AlterMirror{Name: "old", Header: head, KeepOrigins: true})
	c.read(other)
	d := c.differences(true)
	wantNotes(c.t, d.Rejected)
	c.apply(d.Change)
	c.poll()
}

// end cuts over or fails over, and opens the topic a as its leader would.
func (c *fakeCluster) end(cutover bool) (a Action) {
	c.now = c.now.Add(CutoverQuietPeriod)
	t := c.target()
	t.Defaults = c.defaults()
	if cutover {
		a.Change = t.CompleteCutover(c.now, idleInput(c.now).Ends)
	} else {
		a = t.Failover(c.now, nil)
	}
	c.apply(a.Change)
	settings := storedSettings(c.im, "a")
	c.apply(metadata.DeleteTopic{ID: c.record("a").ID})
	c.createLocalTopic("a", settings)
	return a
}

// wantStored checks all settings of the topic a. A * marks those that no user has chosen.
func (c *fakeCluster) wantStored(want string) {
	c.t.Helper()
	var got []string
	stored := storedSettings(c.im, "a")
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		s := config.ParseStoredValue(stored[name])
		if !s.Origin.ChosenByUser() {
			name = "*" + name
		}
		got = append(got, name+"="+s.Value)
	}
	if strings.Join(got, " ") != want {
		c.t.Errorf("the topic has %q, want %q", got, want)
	}
}

func TestFailbackCopiesOnlySettingsChangedByUsers(t *testing.T) {
	const compact, cache = "cleanup.policy=compact", "karst.durability=cache"
	const three, unset = cache + " flush.ms=1 segment.ms=2", "karst.durability flush.ms segment.ms"
	// copied and lost are changes on the primary; early and late are changes on the standby, before
	// and after the failover.
	for name, c := range map[string]struct{ first, exclude, copied, lost, early, late, want string }{
		"defaults":            {},
		"own, as the default": {first: "retention.ms=604800000", want: "retention.ms=604800000"},
		"pending policy":      {copied: compact, want: compact},
		"pending retention":   {first: "retention.ms=9", copied: "retention.ms=5", want: "retention.ms=5"},
		"pending unset":       {first: "retention.ms=-1", copied: "retention.ms"},
		"excluded":            {first: "retention.ms=9", exclude: "retention.*,segment.*", want: "retention.ms=9"},
		"longer standby":      {exclude: "retention.*", early: "retention.ms=999999999999"},
		"shorter standby":     {exclude: "retention.*", early: "retention.ms=1"},
		"standby's choice":    {early: cache},
		"unset":               {first: three, copied: unset},
		"unset late":          {first: three, late: unset},
		"unset policy late":   {first: "cleanup.policy=compact,delete", late: "cleanup.policy"},
		"unset short late":    {first: "retention.ms=5", late: "retention.ms"},
		"unset long late":     {first: "retention.ms=-1", late: "retention.ms", want: "retention.ms=-1"},
		"lost set":            {first: "flush.ms=1", lost: "flush.ms=2 segment.ms=3", want: "flush.ms=2 segment.ms=3"},
		"lost unset":          {first: "flush.ms=1 segment.ms=3", lost: "flush.ms segment.ms"},
		"set late":            {lost: "flush.ms=2", late: compact + " flush.ms=3", want: compact + " flush.ms=3"},
		"inherited, then set": {late: "segment.ms=604800000", want: "segment.ms=604800000"},
		"guard, then set": {
			first: "retention.ms=9", copied: "retention.ms=5", late: "retention.ms=9", want: "retention.ms=9",
		},
		"both sites keep all": {
			copied: compact, late: "cleanup.policy=delete", want: "cleanup.policy=delete *retention.ms=-1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			main, standby := twoSites(t, c.first)
			for range 2 {
				standby.mirrorFrom(main, c.exclude)
				main.alter(c.copied)
				standby.alter(c.early)
				standby.read(main)
				standby.poll()
				main.alter(c.lost)
				standby.end(false)
				standby.alter(c.late)
				main.mirrorFrom(standby, "")
				main.end(true)
				main.wantStored(c.want)
			}
		})
	}
}

func TestFailoverGuardSettingsAreReportedAndClearedAfterFailback(t *testing.T) {
	const inherited = "*delete.retention.ms=86400000 *segment.ms=604800000"
	main, standby := twoSites(t, "")
	standby.mirrorFrom(main, "")
	main.alter("cleanup.policy=compact")
	standby.read(main)
	standby.poll()
	notes := standby.end(false).Response.Notes
	wantNotes(t, notes, "keeps cleanup.policy=delete and retention.ms=-1")
	wantNotes(t, notes, "`kctl topic alter a -c cleanup.policy=compact --unset retention.ms`")
	main.mirrorFrom(standby, "")
	wantNotes(t, main.poll().Skipped, "keeps cleanup.policy=compact", "retention.ms=-1 is not copied")
	main.end(true)
	standby.mirrorFrom(main, "")
	standby.wantSettings("a", "cleanup.policy=delete", "retention.ms=-1")
	standby.now = standby.now.Add(testDelay)
	standby.poll()
	standby.end(false)
	standby.wantStored("cleanup.policy=compact " + inherited)
}

func TestSettingsWithoutSetterRemainTopicOverrides(t *testing.T) {
	main, standby := twoSites(t, "")
	standby.mirrorFrom(main, "")
	standby.alter("retention.ms=604800000 karst.durability=fsync") // as cluster level 4 has stored them
	standby.poll()
	standby.end(true)
	standby.wantStored(
		"*delete.retention.ms=86400000 karst.durability=fsync retention.ms=604800000 *segment.ms=604800000")
}

func TestWeakerDurabilityOfMirrorTopicsIsReported(t *testing.T) {
	const fsync = "*karst.durability=fsync"
	c := newFakeCluster(t, sourceTopic("a", 1, fsync), sourceTopic("b", 1, fsync))
	c.apply(metadata.SetConfigs{
		Resource: metadata.Resource{Type: metadata.ResourceBroker}, Set: map[string]string{"karst.durability": "cache"},
	})
	wantNotes(t, c.poll().Skipped, "topic a and 1 more have karst.durability=cache in this cluster (fsync on the source)")
	c.wantComparison("intended: karst.durability is fsync on the source and cache in this cluster, so records")
	c.alter("karst.durability=fsync")
	wantNotes(t, c.poll().Skipped, "topic b has karst.durability=cache")
}

func TestRestoredPrimaryGetsStandbysNewerSettings(t *testing.T) {
	main, standby := twoSites(t, "retention.ms=9")
	standby.mirrorFrom(main, "segment.*")
	standby.end(false)
	main.alter("retention.ms=5 flush.ms=1") // as in the backup
	main.read(standby)
	main.origins.Restored = true
	main.apply(main.differences(true).Change)
	main.end(true)
	main.wantStored("retention.ms=9")
}
