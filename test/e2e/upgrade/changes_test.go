package upgrade

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/test/internal/proc"
)

// changeScript has a command in each line, with its input after a "<". A line with a leading "!"
// runs once. The others run as a dry run, without a flag, and twice with --yes.
const changeScript = `topic create t u -p 2
topic create t v --if-not-exists --no-wait
topic create w a/b
topic add-partitions u --to 3
!produce t -p 0 <one
topic alter t u -c retention.bytes=1GiB
topic alter t -c retention.ms=x
config set topic t cleanup.policy=compact,delete
config unset topic t cleanup.policy --no-wait
config set broker default log.retention.ms=1d
apply -f - --detailed-exitcode <topics: [{name: a}, {name: u, partitions: 4, configs: {retention.ms: 1h}}]
apply -f - <topics: [{name: b}, {name: u, configs: {nope: 1}}]
group import g <t,0,0
group import h <t,0,0
group reset g --to end
group delete-offsets h --topic t
group delete g nope
group delete nope --if-exists
topic trim t --before-offset end
topic delete u nope --if-exists
topic delete --regex ^[vw]
user create app --password-file - <secret
user set-password app --password-file - <other
acl create --allow app --op read --topic t
acl delete --principal app
quota set --user app produce=1MiB/s
quota delete --user app
user revoke app
user delete app
schema register s --type avro -f - <"string"
schema config s --compatibility FULL
schema config s --reset
schema mode s --set READONLY
schema mode s --reset
schema release
schema adopt
schema delete s
partition elect t
partition elect t --unclean
partition reassign t -r 2
partition rebalance
cluster decommission 1
cluster decommission 1 --cancel
cluster remove 1
broker prune 1
mirror create m --from SOURCE
!mirror status m --wait
mirror alter m --exclude-groups x
mirror pause m
mirror resume m
!mirror status m --wait
mirror recover m
mirror cutover m --topics clicks
mirror failover m --topics views
mirror delete m
broker drain 1 --no-wait
broker drain 1 --undo`

// addedKeys matches the keys that this release adds to the JSON of `topic delete` and `topic trim`.
var addedKeys = regexp.MustCompile(`(?s),\s+"writers":.*?"group_details": (\[\]|null)`)

func TestMutatingCommandsKeepTheExitStatusAndJSONOfThePreviousRelease(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	source := karsttest.Start(t, karsttest.Topic("clicks", 1), karsttest.Topic("views", 1)).Bootstrap()[0]
	old, current := scriptedKctl(t, released), scriptedKctl(t, proc.Binary(t))
	for line := range strings.SplitSeq(strings.ReplaceAll(changeScript, "SOURCE", source), "\n") {
		line, input, _ := strings.Cut(line, " <")
		if line, once := strings.CutPrefix(line, "!"); once {
			if a, b := old(line, input), current(line, input); a[0] != '0' || b[0] != '0' {
				t.Fatalf("kctl %s: %s\n%s", line, a, b)
			}
			continue
		}
		for _, flag := range []string{" --dry-run", "", " --yes", " --yes"} {
			want, got := old(line+flag, input), addedKeys.ReplaceAllString(current(line+flag, input), "")
			if got != want {
				t.Errorf("kctl %s gives %s\nbut the release gives %s", line+flag, got, want)
			}
		}
	}
}

// scriptedKctl starts a broker with a binary. The returned function runs a command, and returns its
// exit status and JSON without the ids and values that vary between runs.
func scriptedKctl(t *testing.T, binary string) func(line, input string) string {
	b := karsttest.Start(t, karsttest.Setting("authorizer.class.name", "karst"),
		karsttest.Setting("super.users", "User:ANONYMOUS"), karsttest.Setting("offsets.topic.num.partitions", "1"),
		karsttest.Setting("mirror.metadata.refresh.interval.ms", "100"))
	home, chance := t.TempDir(), regexp.MustCompile(`"id": "[\w-]{22}"|"lag_records": \w+`)
	return func(line, input string) string {
		cmd := exec.CommandContext(t.Context(), binary, strings.Fields(line+" -o json -b "+b.Bootstrap()[0])...)
		cmd.Dir, cmd.Env, cmd.Stdin = home, []string{"HOME=" + home}, strings.NewReader(input+"\n")
		out, err := cmd.Output()
		if cmd.ProcessState == nil {
			t.Fatal(err)
		}
		return fmt.Sprint(cmd.ProcessState.ExitCode(), " ", chance.ReplaceAllString(string(out), ""))
	}
}
