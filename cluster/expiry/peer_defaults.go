package expiry

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
)

// PeerDefaults holds the static settings that the other brokers have reported. It is immutable. The
// zero value is that of a standalone broker.
type PeerDefaults struct {
	Static       map[metadata.BrokerID]map[string]string
	Incarnations map[metadata.BrokerID]uuid.UUID // the incarnations that reported Static
	// Incomplete indicates that some reports may be missing, so retention and compaction must wait.
	Incomplete bool
}

// PeerDefaultsFunc returns the current PeerDefaults. It is nil on a standalone broker.
type PeerDefaultsFunc func() PeerDefaults

// Get calls s, or returns the zero PeerDefaults if s is nil.
func (s PeerDefaultsFunc) Get() PeerDefaults {
	if s == nil {
		return PeerDefaults{}
	}
	return s()
}

// PeerDefaults returns what the other brokers have reported.
func (s *State) PeerDefaults() PeerDefaults {
	d := PeerDefaults{
		Static: map[metadata.BrokerID]map[string]string{}, Incarnations: map[metadata.BrokerID]uuid.UUID{}, Incomplete: !s.ready,
	}
	for id, r := range s.reports.byID {
		if id != s.self {
			d.Static[id], d.Incarnations[id] = r.Static, r.Incarnation
		}
	}
	return d
}

// Equal reports whether both give the same settings.
func (d PeerDefaults) Equal(o PeerDefaults) bool {
	return d.Incomplete == o.Incomplete && maps.EqualFunc(d.Static, o.Static, maps.Equal)
}

// ConfigLayers returns the settings that a resource inherits on the broker self, whose own static
// settings are in static. DefaultMinISR is that of a topic with the default replication factor.
func (d PeerDefaults) ConfigLayers(im *metadata.Image, self metadata.BrokerID, static map[string]string) config.Layers {
	l := config.Layers{
		Broker: dynamicOf(im, self), ClusterDefault: im.Configs(metadata.Resource{Type: metadata.ResourceBroker}),
		Static: static, Brokers: len(im.Brokers()), DefaultMinISR: metadata.DefaultMinISR(len(im.Brokers())),
	}
	if len(d.Static) == 0 {
		return l
	}
	l.Peers = func() []config.PeerSettings {
		peers := make([]config.PeerSettings, 0, len(d.Static))
		for _, b := range im.Brokers() {
			if static, reported := d.Static[b.ID]; reported {
				peers = append(peers, config.PeerSettings{Broker: dynamicOf(im, b.ID), Static: static})
			}
		}
		return peers
	}
	return l
}

func dynamicOf(im *metadata.Image, id metadata.BrokerID) map[string]string {
	return im.Configs(metadata.Resource{Type: metadata.ResourceBroker, Name: strconv.Itoa(int(id))})
}

// DefaultMismatch is a default that is not the same on all brokers.
type DefaultMismatch struct {
	config.UniformDefault
	Values    map[metadata.BrokerID]string
	Dynamic   []metadata.BrokerID // the brokers on which the default is set dynamically
	Explicit  []metadata.BrokerID // the brokers that do not use the built-in value
	Effective string              // the value in effect; only for settings that control deletion
	// UnchangedFor is how long no broker's value has changed. It stays short during a rolling
	// restart.
	UnchangedFor time.Duration
}

// seenDifference holds the values of a DefaultMismatch, and when they were first seen.
type seenDifference struct {
	values map[metadata.BrokerID]string
	since  time.Time
}

// DefaultMismatches compares the brokers' defaults. Call it regularly, because it also tracks how
// long each difference has existed.
func (s *State) DefaultMismatches(im *metadata.Image, now ClockReading) (found []DefaultMismatch) {
	if len(s.reports.byID) == 1 || !s.ready {
		return nil
	}
	at, before, ids := s.majoritySteadyTime(now), s.differences, slices.Sorted(maps.Keys(s.reports.byID))
	s.differences = map[string]seenDifference{}
	for _, c := range config.UniformDefaults() {
		d, differs := DefaultMismatch{UniformDefault: c, Values: map[metadata.BrokerID]string{}}, false
		for _, id := range ids {
			static := s.reports.byID[id].Static
			_, source := c.Value(PeerDefaults{}.ConfigLayers(im, id, static))
			value, _ := c.Value(PeerDefaults{}.ConfigLayers(im, id, withBuiltIn(static)))
			d.Values[id] = value
			differs = differs || value != d.Values[ids[0]]
			if source != config.SourceDefault {
				d.Explicit = append(d.Explicit, id)
			}
			if source == config.SourceBroker {
				d.Dynamic = append(d.Dynamic, id)
			}
		}
		if !differs || len(d.Explicit) == 0 { // built-in values differ only during an upgrade
			continue
		}
		seen := before[c.Name]
		if !maps.Equal(seen.values, d.Values) || at.Before(seen.since.Add(-ClockTolerance)) {
			seen = seenDifference{d.Values, at}
		}
		s.differences[c.Name], d.UnchangedFor = seen, max(0, at.Sub(seen.since))
		if c.ControlsDeletion {
			d.Effective, _ = c.Value(s.PeerDefaults().ConfigLayers(im, s.self, s.reports.byID[s.self].Static))
		}
		found = append(found, d)
	}
	return found
}

// WrongClocks returns the skew of each broker whose clock is so far off that some topic would
// reject a record with a correct timestamp.
func (s *State) WrongClocks(im *metadata.Image) map[metadata.BrokerID]time.Duration {
	off, sure := s.ClockSkews()
	maps.DeleteFunc(off, func(id metadata.BrokerID, skew time.Duration) bool {
		return !sure || skew.Abs() <= MaxClockSkew ||
			!rejectsCorrectTimestamp(im, PeerDefaults{}.ConfigLayers(im, id, s.reports.byID[id].Static), skew)
	})
	return off
}

func rejectsCorrectTimestamp(im *metadata.Image, l config.Layers, skew time.Duration) bool {
	bound := config.UniformDefault{Scope: config.ScopeTopic, Name: "message.timestamp.after.max.ms"}
	if skew > 0 {
		bound.Name = "message.timestamp.before.max.ms"
	}
	for t := range im.Topics() {
		l.Topic = im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name})
		value, _ := bound.Value(l)
		if ms, err := strconv.ParseInt(value, 10, 64); err == nil && skew.Abs().Milliseconds() > ms {
			return true
		}
	}
	return false
}
