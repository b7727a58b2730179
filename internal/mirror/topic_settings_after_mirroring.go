package mirror

import (
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// When mirroring ends, the inherited values that equal this cluster's defaults are removed, so that
// the topic follows those defaults like any other topic. Guards remain, because only a user may
// decide to discard the records that they protect. The cluster records the remaining settings. Only
// that record lets a failback determine which settings users have changed here since, and which
// never arrived.

// withEndOfSettings adds that cleanup and that record to the change c, which ends the mirroring of
// the topics in c.Put. A cutover also applies the pending settings, unless the user chose to keep
// the records.
func (t TopicSelection) withEndOfSettings(c metadata.AlterMirror, cutover bool) metadata.AlterMirror {
	var noted []metadata.MirrorTopic
	for _, ended := range c.Put {
		mt, _ := t.Mirror.Topic(ended.Name)
		if t.isDeletedLocally(mt) {
			continue
		}
		settings := storedSettings(t.Image, mt.Name)
		if cutover && mt.Deletions != metadata.CutoverDeleteNothing {
			for _, p := range mt.Pending {
				settings[p.Name] = p.Value
			}
		}
		if t.Defaults != nil {
			settings = t.Defaults.WithoutRedundantDefaults(settings)
		}
		c.With = append(c.With, settingsChange(t.Image, mt.Name, settings)...)
		note := pastTopic(&ended, []metadata.DelayedMirrorSetting{{}})
		for _, name := range slices.Sorted(maps.Keys(settings)) {
			if config.ParseStoredValue(settings[name]).Origin != config.OriginInherited {
				note.Pending = append(note.Pending, metadata.DelayedMirrorSetting{Name: name, Value: settings[name]})
			}
		}
		noted = append(noted, note)
	}
	if len(noted) > 0 {
		past := metadata.MirrorsOf(t.Image).History(t.Mirror.SourceID)
		noted = append(noted, past.Topics...)
		slices.SortStableFunc(noted, func(a, b metadata.MirrorTopic) int { return strings.Compare(a.Name, b.Name) })
		past.Topics = slices.CompactFunc(noted, func(a, b metadata.MirrorTopic) bool { return a.Name == b.Name })
		c.History = &past
	}
	return c
}

// recordedSettings returns the settings that were recorded when a topic's mirroring ended, preceded
// by an empty entry. The empty entry distinguishes a topic without settings from one whose
// mirroring ended under 0.4.0, which recorded nothing.
func recordedSettings(past metadata.MirrorHistory, t *metadata.MirrorTopic) []metadata.DelayedMirrorSetting {
	i, found := slices.BinarySearchFunc(past.Topics, t.Name, func(p metadata.MirrorTopic, name string) int {
		return strings.Compare(p.Name, name)
	})
	if !found || past.Topics[i].EndedMillis != t.EndedMillis {
		return nil
	}
	return past.Topics[i].Pending
}

// endedSettings returns recordedSettings as the origins report them: without the settings that a
// user has set since, even to the same value.
func endedSettings(im *metadata.Image, past metadata.MirrorHistory, t *metadata.MirrorTopic) *kctlmsg.EndedSettings {
	settings := recordedSettings(past, t)
	if len(settings) == 0 {
		return nil
	}
	ended := &kctlmsg.EndedSettings{Stored: map[string]string{}, FailedOver: len(t.Ends) == 0}
	for _, s := range settings[1:] {
		if now, set := im.Configs(topicResource(t.Name))[s.Name]; !set || now == s.Value {
			ended.Stored[s.Name] = s.Value
		}
	}
	return ended
}

// noteKeptSettings reports the settings that topics keep in place of their cancelled pending ones.
func (t TopicSelection) noteKeptSettings(a *Action, topics []*metadata.MirrorTopic) {
	for _, mt := range topics {
		var kept, flags []string
		for _, p := range mt.Pending {
			value := config.ParseStoredValue(p.Value)
			if own, set := storedSettings(t.Image, mt.Name)[p.Name]; set {
				kept = append(kept, p.Name+"="+config.ParseStoredValue(own).Value)
			} else {
				kept = append(kept, "the default "+p.Name)
			}
			if value.Origin == config.OriginInherited && t.Defaults != nil && t.Defaults.TopicValueEquals(p.Name, p.Value) {
				flags = append(flags, "--unset "+p.Name)
			} else {
				flags = append(flags, "-c "+p.Name+"="+humanize.ShellQuote(value.Value))
			}
		}
		if len(kept) > 0 && !t.isDeletedLocally(mt) {
			a.note(mt.Name, "topic %s keeps %s, because the source's newer settings would delete records; "+
				"to apply the newer settings, run `kctl topic alter %[1]s %[3]s`",
				humanize.ShellQuote(mt.Name), strings.Join(kept, " and "), strings.Join(flags, " "))
		}
	}
}

// noteGuards reports the values that remain after a cutover although they were set only to retain
// records.
func (t TopicSelection) noteGuards(a *Action, topics []*metadata.MirrorTopic) {
	for _, mt := range topics {
		settings := storedSettings(t.Image, mt.Name)
		for _, name := range slices.Sorted(maps.Keys(retainAll)) {
			own := config.ParseStoredValue(settings[name])
			_, pending := findSetting(mt.Pending, name)
			theirs, declined := findSetting(mt.Adopted.Declined, name)
			lifted := declined && isRetentionLimit(name, theirs.Value) &&
				settings[name] == storedAs(config.OriginInherited, retainAll[name])
			if (own.Origin == config.OriginMirrorGuard || lifted) && !pending && t.settings.copiesSetting(name) {
				a.note(mt.Name, "topic %s keeps %s=%s, which a mirror set automatically to retain records; to change "+
					"it, run `kctl topic alter %[1]s -c %[2]s=VALUE` after the cutover",
					humanize.ShellQuote(mt.Name), humanize.ShellQuote(name), own.Value)
			}
		}
	}
}
