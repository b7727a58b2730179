package main

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

// A clock that is off by a minute is reported, and a correct one is not.
func TestDoctorComparesClocks(t *testing.T) {
	b := karsttest.Start(t)
	for _, off := range []time.Duration{0, time.Minute, -time.Minute} {
		s, out, _ := clitest.NewSession("", nil)
		s.Now = func() time.Time { return time.Now().Add(off) }
		status := s.ReportError(run(t.Context(), s, []string{"doctor", "--only", "clock-skew", "-b", b.Bootstrap()[0], "-o", "jsonl"}))
		if wrong := off != 0; (status == exit.Unhealthy) != wrong || strings.Contains(out.String(), `"id":"clock-skew"`) != wrong {
			t.Errorf("%s: status %d, %s", off, status, out)
		}
	}
}

// The production checklist reports what it cannot check, and does not pass for a user without the
// required permissions.
func TestDoctorListsProductionChecksThatItCannotRun(t *testing.T) {
	s := startSecured(t, t.TempDir(), "allow.everyone.if.no.acl.found=false")
	s.expect("doctor --production", exit.Unhealthy, "small-cluster", "no-backups", "check-yourself +alerts",
		"check-yourself +hosts")
	s.expect("doctor --production --only check-yourself --data "+t.TempDir(), exit.OK, "!hosts", "!nothing to do")

	s.expect("topic create hidden", exit.OK)
	s.expect("user create ann --password-file "+s.file("ann-secret"), exit.OK)
	s.expect("acl create --allow ann --op describe --cluster", exit.OK)
	ann := s.as("ann", "ann-secret")
	ann.expect("doctor --only two-replicas", exit.OK, "not-checked +1 partition")
	ann.expect("doctor --production --only two-replicas", exit.Unhealthy, "not-checked +1 partition")
	ann.expect("doctor --production --only security-unknown", exit.Unhealthy, "security-unknown")
}

func TestDoctorChecksHostWithoutValidCredentials(t *testing.T) {
	s := startSecured(t, t.TempDir())
	unauthenticated, unwritable := s.as("nobody", "wrong"), s.file("no directory")
	unauthenticated.expect("doctor --production --data "+unwritable, exit.Unhealthy, "slow-sync", "not-checked +the cluster")
	unauthenticated.expect("doctor --only host --data "+unwritable, exit.Unhealthy, "slow-sync", "!not-checked +the cluster")
	unauthenticated.expect("doctor --only swap --data "+unwritable, exit.OK)
	unauthenticated.expect("doctor --only swap,leaderless --data "+unwritable, exit.Unhealthy, "not-checked +the cluster")
	unauthenticated.expect("doctor", exit.Denied)
}
