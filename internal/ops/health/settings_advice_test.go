package health

import (
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestMismatchAdviceNeverSpreadsMinorityBuiltInDefault(t *testing.T) {
	const builtIn = "7"
	printed := func(fix string) string {
		return strings.Trim(regexp.MustCompile(`=\w+.`).FindString(fix), "=`")
	}
	for name, c := range map[string]struct{ values, agree, makeRoom string }{
		"a forgotten line keeps more": {"1 1 1 7", "1", "1"},
		"a forgotten line keeps less": {"9 9 7", "9", ""},
		"a roll has begun":            {"1 7 7", "7", "1"},
		"one broker keeps more":       {"9 7 7", "7", "7"},
		"a second broker keeps more":  {"1 7", "1", "1"},
		"a second broker keeps less":  {"7 9", "9", ""},
		"a tie":                       {"1 9", "VALUE", "1"},
	} {
		d := kctlmsg.DefaultSettingMismatch{Names: []string{"log.retention.ms"}, AffectsDeletion: true, Values: map[int32]string{}}
		for id, value := range strings.Fields(c.values) {
			d.Values[int32(id)], d.Effective = value, max(d.Effective, value)
			if value != builtIn {
				d.Explicit = append(d.Explicit, int32(id))
			}
		}
		s := &Snapshot{Logs: []kctlmsg.DescribeLogsResponse{{Expiry: &kctlmsg.ExpiryStatus{Mismatches: []kctlmsg.DefaultSettingMismatch{d}}}}}
		full := withSpaceAdvice(s, Finding{}, 1, "/d")
		for _, x := range [][2]string{{adviceForMismatch(d), c.agree}, {full.Fix, c.makeRoom}} {
			fix, want := strings.TrimSuffix(x[0], freeSpaceFix), x[1]
			deletes := want != "" && want < d.Effective
			if printed(fix) != want || strings.Contains(fix, "deletes the records older than "+want+" ms") != deletes {
				t.Errorf("%s: want the value %q in: %s", name, want, fix)
			}
		}
	}
}
