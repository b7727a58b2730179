package alertstate

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
)

func critical(id, subject string) health.Finding {
	f := warning(id, subject)
	f.Severity = health.Critical
	return f
}

func ofGroup(id string) health.Finding {
	f := warning(id, "group g")
	f.Group = "g"
	return f
}

func TestChangeOfIDSeverityOrBrokersDoesNotResolveAlert(t *testing.T) {
	for _, c := range []struct {
		first, then health.Finding
		want        []string
	}{
		{ofGroup("group-trouble"), ofGroup("group-stopped"), []string{"began group g", "ended group g"}},
		{warning("link-impaired", "1, 2"), warning("link-impaired", "1, 3"), []string{"began 1, 2", "ended 1, 2"}},
		{critical("disk-filling", "a"), critical("dir-full", "b"), []string{"began a", "began b", "ended a,b"}},
		{
			warning("certificate-expiring", "a"), critical("certificate-expired", "a"),
			[]string{"began a", "began a", "ended a,a"},
		},
	} {
		s := newSimCluster(t, 3)
		for range 3 {
			s.run(3*time.Minute, c.first)
			s.run(3*time.Minute, c.then)
		}
		s.run(time.Minute)
		s.wantShown(c.want...)
		for i, change := range s.history {
			if change.Ended != (i == len(c.want)-1) || change.Episode != s.history[0].Episode {
				t.Errorf("the history has %+v", s.history)
			}
		}
	}
}

func TestNearlyFullDiskFiresEachTimeItFillsUp(t *testing.T) {
	s := newSimCluster(t, 1)
	for range 2 {
		s.run(time.Hour, disk)
		s.run(time.Hour, disk, critical("dir-full", "a"), critical("dir-full", "b"))
	}
	s.wantShown("began disk", "began a,b", "began a,b")
}

func TestSilencingDoesNotResolveOrHideOtherAlerts(t *testing.T) {
	s, accepted := newSimCluster(t, 1), disk
	accepted.Accepted = true
	s.run(2*time.Minute, disk)
	s.run(time.Hour, accepted)
	s.wantShown("began disk")
	for _, other := range []health.Finding{warning("disk-filling", "other"), critical("dir-full", "disk")} {
		s.run(2*time.Minute, accepted, other)
		s.run(2*time.Hour, accepted)
		s.wantShown("began "+other.Subject, "ended "+other.Subject)
	}
	s.run(2*time.Minute, disk)
	s.wantShown("began disk")
}

func TestAlertTableOfOlderReleaseIsUpgraded(t *testing.T) {
	s, found := newSimCluster(t, 1), []health.Finding{critical("dir-full", "a"), critical("dir-full", "b"), rejected}
	b := &s.brokers[0].state.Table
	for _, f := range found {
		b.Entries = append(b.Entries, &entry{Key: f.Subject, Finding: f, Episode: f.Subject, FiredSeverity: f.Severity})
	}
	found[2].Kind = "MESSAGE_TOO_LARGE"
	s.run(time.Hour, found...)
	s.wantShown()
	s.run(time.Minute)
	s.wantShown("ended a,b,app")
}

func TestMessageTextSuitsPhoneNotification(t *testing.T) {
	s, stopped := newSimCluster(t, 1), ofGroup("group-stopped")
	stopped.Fix = "`kctl group delete g --yes`"
	s.run(10*time.Minute, stopped, disk)
	s.run(time.Minute, disk)
	for i, want := range []string{
		"🟠 Warning: group-stopped `group g` and 1 more, in Karst cluster `main` at 2027-01-13 06:02 UTC\n```\n" +
			"warning group-stopped: group g\n  evidence\n  details: `kctl doctor --only group-stopped`\n" +
			"  fix: `kctl group delete g --yes`\n  to silence: `kctl notify accept group-stopped 'group g'`\n",
		"✅ Resolved: group-stopped `group g`, in Karst cluster `main` at 2027-01-13 06:11 UTC\n```\n" +
			"resolved after 10m: group-stopped: group g\n```\nStill firing: disk-filling `disk`.",
	} {
		if !strings.HasPrefix(s.shown[i].Text, want) {
			t.Errorf("got\n%s\nwant\n%s", s.shown[i].Text, want)
		}
	}
}

func TestLongMessageKeepsCommandsOfFirstFinding(t *testing.T) {
	s, long := newSimCluster(t, 1), strings.Repeat("x", 900)
	var found []health.Finding
	for i := range 30 {
		found = append(found, health.Finding{
			ID: fmt.Sprint("id", i), Severity: health.Warning, Subject: long, Evidence: long, Fix: long,
		})
	}
	s.run(2*time.Minute, found...)
	if text := s.shown[0].Text; len(text) >= 2000 || !strings.Contains(text, "`kctl notify accept id0 SUBJECT`") {
		t.Errorf("%d bytes: %s", len(text), text)
	}
}
