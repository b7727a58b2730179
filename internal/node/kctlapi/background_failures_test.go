package kctlapi

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/taskhealth"
)

func TestBackgroundFailureDetailsRequirePermission(t *testing.T) {
	failures := taskhealth.NewTracker()
	for cause, w := range map[string]taskhealth.Task{
		"anybody's":      {Kind: taskhealth.KindGroupCoordinator, Topic: metadata.OffsetsTopic},
		"visible":        {Kind: taskhealth.KindRetention, Topic: "public"},
		"secret topic":   {Kind: taskhealth.KindCompaction, Topic: "salaries"},
		"secret group":   {Kind: taskhealth.KindDeadLetters, Topic: "public", Group: "salaries"},
		"secret setting": {Kind: taskhealth.KindKeyReload, Name: "salaries"},
	} {
		failures.Report(w, errors.New(cause))
	}
	who := denyListCaller{"salaries": acl.All, acl.ClusterResourceName: acl.DescribeConfigs}
	for _, c := range []struct {
		sees  func(taskhealth.Task) bool
		shown int
	}{
		{isVisibleToAll, 1},
		{func(w taskhealth.Task) bool { return maySeeFailure(who, w) }, 2},
		{func(w taskhealth.Task) bool { return maySeeFailure(denyListCaller{}, w) }, 5},
	} {
		parts, shown := failingParts(failures, c.sees, nil), 0
		for _, p := range parts {
			if p.Reason != "" {
				shown++
			}
		}
		text := fmt.Sprint(parts)
		leaks := strings.Contains(text, "secret") || strings.Contains(text, "salaries")
		if len(parts) != 5 || shown != c.shown || leaks && shown < 5 {
			t.Errorf("want the causes of %d: %s", c.shown, text)
		}
	}
}
