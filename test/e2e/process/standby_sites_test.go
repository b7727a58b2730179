package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
)

// This file has the ways in which the two sites of a seeded test differ.

// siteTraits are chosen at random for each seed. The first seed has all traits that can be
// combined.
type siteTraits struct {
	tiered, backedUp bool // the main site's topics
	restored         bool // the main site loses its disks too, when it is lost for the last time
	otherDefaults    bool
	smallStandby     bool // it excludes the retention, and keeps one topic for only a day
}

var tiering = map[string]string{"remote.storage.enable": "true", "local.retention.ms": "1"}

// drawTraits chooses the traits, and restarts the sites with them.
func (s *service) drawTraits() {
	draw := func() bool { return s.seed == 1 || s.random.IntN(2) == 0 }
	s.siteTraits = siteTraits{tiered: draw(), backedUp: draw(), otherDefaults: draw(), smallStandby: s.seed%4 == 2}
	s.restored = s.backedUp && draw()
	s.t.Logf("the sites: %+v", s.siteTraits)
	s.defaults = map[string]map[string]string{}
	for i, site := range s.sites {
		settings := []string{"log.retention.check.interval.ms=500"}
		if site.name == s.home.name && (s.tiered || s.backedUp) {
			settings = append(settings, "karst.store=file://"+s.store, fmt.Sprint("karst.backup=", s.backedUp),
				"karst.store.upload.interval.ms=200")
		}
		if s.otherDefaults {
			limit := fmt.Sprint(int64(i+1) * dayMillis)
			settings = append(settings, "log.message.timestamp.after.max.ms="+limit,
				fmt.Sprint("log.retention.hours=", 48>>i))
			s.defaults[site.name] = map[string]string{"message.timestamp.after.max.ms": limit}
		}
		for _, b := range site.Brokers {
			b.Kill()
			b.AddSettings(settings...)
		}
		site.AwaitAllUp()
	}
}

// age returns how far in the past a new record's timestamp is. Records from before the first mirror
// are history.
func (s *service) age() time.Duration {
	if s.smallStandby && len(s.copiedBirths) == 0 {
		return 10 * 24 * time.Hour
	}
	return 0
}

// dropHistory gives a mirror topic on the standby a retention that its first records exceed.
func (s *service) dropHistory() {
	s.stepAt(s.otherSite, "keep orders for a day")
	s.otherSite.MustKctl("topic", "alter", "orders", "-c", fmt.Sprint("retention.ms=", dayMillis))
	t := s.other.topics["orders"]
	t.setRetention(dayMillis)
	for p := range t.logs {
		t.logs[p].missingBelow = t.logs[p].end
	}
	s.catchUp()
}

// upload waits until the object store has the live site's last records, if it has one.
func (s *service) upload() {
	switch {
	case !s.atHome():
	case s.backedUp:
		s.step("kctl backup create")
		s.liveSite.MustKctl("backup", "create")
	case s.tiered:
		s.administer(func(ctx context.Context, admin *kadm.Client) error {
			uploaded, err := admin.ListLatestRemoteOffsets(ctx, "orders")
			got := uploaded["orders"][0].Offset
			if records := s.live.topics["orders"].logs[0].readable(); len(records) > 0 {
				done := got >= newestRecord(records).offset
				err = errors.Join(err, testkit.ErrorUnless(done, "orders-0 is uploaded up to %d", got))
			}
			return err
		})
	}
}

// restoreHome replaces the lost main site by an empty cluster, which takes over its object store.
func (s *service) restoreHome() {
	for _, b := range s.home.Brokers {
		if err := os.RemoveAll(b.Data); err != nil {
			s.t.Fatal(err)
		}
	}
	s.startSite(s.home)
	s.stepAt(s.home, "kctl backup restore --take-over, on new disks")
	s.home.MustKctl("backup", "restore", "--take-over", "--owner-is-gone", "--yes")
	if found, _, _ := s.home.Findings("retention-raised"); len(found) > 0 {
		s.home.ApplyDoctorFix("retention-raised")
	}
	s.other.endTransaction(recordAborted)
	// Nothing indicates how old the backup is, so the standby's state takes precedence.
	clear(s.revokedUnseen)
	for f := range s.other.facts {
		s.copiedFacts[f] = s.copiedFacts[f] || f.kind != factOffset
	}
	for _, t := range s.live.topics {
		t.changed = nil
	}
	for _, t := range s.other.topics {
		t.setRetention(t.retention)
	}
}

// checkOwnSettings runs after a switch. The test continues after a failure, since no step depends
// on it.
func (s *service) checkOwnSettings() {
	var found siteContent
	testkit.AwaitCostly(s.t, func() (err error) {
		found, err = readSiteContent(s.liveSite.ClusterDriver, s.prefix)
		return err
	})
	for _, name := range s.live.topicNames() {
		wrong := s.live.topics[name].unexpectedOverrides(found.topics[name], s.liveSite.name, s.defaults)
		if s.ownRetention { // a mirror topic that excludes the retention has none
			wrong = slices.DeleteFunc(wrong, func(setting string) bool { return setting == "retention.bytes=-1" })
		}
		if len(wrong) > 0 {
			s.t.Errorf("after step %d, nobody gave %s on %s the settings %v", s.steps, name, s.liveSite.name, wrong)
			return
		}
	}
}
