package configload

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
)

// createData makes a broker's data directory that was used under an interpretation.
func createData(t *testing.T, fsys vfs.FS, data, interpretation string) {
	t.Helper()
	err := fsys.MkdirAll(data+"/raft", 0o755)
	if err == nil && interpretation != "" {
		err = vfs.WriteAtomic(fsys, data+"/settings.reading", []byte(interpretation+"\n"))
	}
	if err != nil {
		t.Fatal(err)
	}
}

var advice = regexp.MustCompile(`add the environment variable (\w+) to this broker, with the same value as (.+)`)

// followAdvice adds the variables that an error asks for.
func followAdvice(o Options, err error) Options {
	o.Environ = slices.Clone(o.Environ)
	for _, m := range advice.FindAllStringSubmatch(err.Error(), -1) {
		for _, given := range slices.Concat(o.Environ, o.Sets) {
			if value, ok := strings.CutPrefix(given, strings.TrimPrefix(m[2], "--override ")+"="); ok {
				o.Environ = append(o.Environ, m[1]+"="+value)
			}
		}
	}
	return o
}

const retention, bitnamiID = "topic retention.ms", "KAFKA_CFG_NODE_ID=1 "

// interpretations has the values that 0.8.0 gives under "kafka", under "joiner" and without a file.
var interpretations = []struct{ file, env, override, name, want string }{
	{"log.retention.ms=-1", "KAFKA_LOG_RETENTION_HOURS=1", "", retention, "-1 -1 3600000"},
	{"log.retention.ms=5", "KAFKA_LOG_RETENTION_HOURS=1", "", retention, "5 3600000 3600000"},
	{"log.retention.ms=3600000", "KAFKA_LOG_RETENTION_HOURS=1", "", retention, "3600000 3600000 3600000"},
	{"log.retention.ms=-1", "", "log.retention.hours=1", retention, "-1 -1 3600000"},
	{"log.retention.ms=-1", "KARST_LOG_RETENTION_MINUTES=1", "", retention, "60000 60000 60000"},
	{"", bitnamiID + "KAFKA_CFG_LOG_RETENTION_HOURS=1 KAFKA_LOG_RETENTION_MS=5", "", retention, "3600000 3600000 5"},
	{"", "KAFKA_CFG_LOG_RETENTION_HOURS=1 KAFKA_LOG_RETENTION_MS=5", "", retention, "3600000 3600000 5"},
	{"", "KAFKA_NODE_ID=1 KAFKA_CFG_LOG_RETENTION_MS=9 KAFKA_LOG_RETENTION_MS=5", "", retention, "5 5 5"},
	{"", bitnamiID + "KAFKA_LOG_RETENTION_MS=5", "", retention, "5 5 5"},
	{"log.retention.ms=5", bitnamiID + "KAFKA_LOG_RETENTION_MS_FILE=/run/id", "", retention, "5 5 5"},
	{
		"log.cleanup.policy=delete", bitnamiID + "KAFKA_LOG_CLEANUP_POLICY=compact", "",
		"log.cleanup.policy", "delete compact compact",
	},
	{"log.roll.ms=5", "KAFKA_LOG_ROLL_HOURS=1", "", "topic segment.ms", "5 5 3600000"},
	{"log.dirs=/a", "KAFKA_LOG_DIR=/b", "", "log.dirs", "/a /a /b"},
	{"broker.id=1", "KAFKA_NODE_ID=2", "", "node.id", "2 2 2"},
	{"", `KAFKA_SSL_KEY_PASSWORD=hu\\sh`, "", "ssl.key.password", `hu\sh hu\\sh hu\\sh`},
	{"", `KARST_SSL_KEY_PASSWORD=hu\\sh`, "", "ssl.key.password", `hu\\sh hu\\sh hu\\sh`},
	{
		"ssl.key.password=hush", bitnamiID + "KAFKA_SSL_KEY_PASSWORD_FILE=/run/id", "",
		"ssl.key.password", "hush 4L6g3nShT-eMCtK--X86sw 4L6g3nShT-eMCtK--X86sw",
	},
	{
		"", `KAFKA_LISTENERS=MY_SHOP://:9092 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=MY_SHOP:PLAINTEXT ` +
			`KAFKA_LISTENER_NAME_MY_SHOP_SSL_KEY_PASSWORD=hu\\sh`, "",
		"listener.name.my_shop.ssl.key.password", `hu\sh hu\\sh hu\\sh`,
	},
	{"", `KAFKA_SUPER_USERS=User:a\,b`, "", "super.users", `User:a\,b User:a\,b User:a\,b`},
	{"log.flush.interval.ms=9", "KAFKA_LOG_FLUSH_SCHEDULER_INTERVAL_MS=5", "", "topic flush.ms", "5 5 5"},
	{
		"ssl.client.auth=none", bitnamiID + "KAFKA_SSL_CLIENT_AUTH=required", "",
		"ssl.client.auth", "required required required",
	},
	{"min.insync.replicas=2", bitnamiID + "KAFKA_MIN_INSYNC_REPLICAS=1", "", "min.insync.replicas", "2 2 1"},
	{
		"karst.scrub.interval.ms=900000", "KAFKA_SCRUB_INTERVAL_MS=6M KAFKA_LOG_LEVEL=WARN", "",
		"karst.scrub.interval.ms", "900000 360000 360000",
	},
	{"", "KAFKA_CLUSTER_NAME=${NAME}", "", "karst.cluster.name", "karst karst ${NAME}"},
	{"", "KAFKA_LOG_LEVEL=WARN", "", "karst.log.level", "info info info"},
	{"", "KAFKA_DURABILITY=fsync", "", "karst.durability", "fsync fsync fsync"},
	// The variable that changes has no effect.
	{"broker.session.timeout.ms=1", bitnamiID + "KAFKA_BROKER_SESSION_TIMEOUT_MS=2", "", "node.id", "1 1 1"},
}

func TestNewBrokersInterpretTheSameInputAlike(t *testing.T) {
	for _, c := range interpretations {
		for _, join := range []string{"", "KARST_JOIN=k2:7946"} {
			o := loadCase{file: c.file, env: join + " KARST_DATA=/d " + c.env, asKafka: true}.options(t)
			o.Sets = strings.Fields(c.override)
			for start := range 2 {
				l := orFail(Load(o))(t)
				got := inEffect(l, c.name)
				if got != strings.Fields(c.want)[0] || l.FirstStartup != (start == 0) || l.Broker.BootstrapError != nil {
					t.Errorf("%v %s, start %d: %s, %v", c, join, start, got, l.Broker.BootstrapError)
				}
				if err := l.MarkEnvMigrated(o.host.files); err != nil {
					t.Fatal(err)
				}
				createData(t, o.host.files, "/d", "")
			}
		}
	}
}

func TestMigrationChangesNoValue(t *testing.T) {
	for _, c := range interpretations {
		want := strings.Fields(c.want)
		for i, interpretation := range []string{"kafka", "joiner", ""} {
			o := loadCase{file: c.file, env: "KARST_DATA=/d " + c.env, asKafka: true}.options(t)
			o.Sets = strings.Fields(c.override)
			createData(t, o.host.files, "/d", interpretation)
			unchanged := o
			l, err := Load(o)
			if (err != nil) != (want[i] != want[0]) || (err != nil) != (l.Broker == nil) {
				t.Errorf("%v under %q: error %v", c, interpretation, err)
				continue
			}
			if err != nil {
				if messages := fmt.Sprint(err, l.Warnings, l.Entries); regexp.MustCompile(`hu\\*sh|4L6g`).MatchString(messages) {
					t.Errorf("%v: a secret is in %s", c, messages)
				}
				o = followAdvice(o, err)
			}
			for start := range 2 {
				l := orFail(Load(o))(t)
				if got := inEffect(l, c.name); got != want[i] {
					t.Errorf("%v under %q, start %d: %s", c, interpretation, start, got)
				}
				if err := l.MarkEnvMigrated(o.host.files); err != nil {
					t.Fatal(err)
				}
			}
			if _, again := Load(unchanged); (again != nil) != (err != nil) {
				t.Errorf("%v under %q, without the advised variables: error %v", c, interpretation, again)
			}
			if err != nil { // the migration ends when the ambiguous input is gone
				o.Environ, o.Sets = []string{"KARST_DATA=/d"}, nil
				if err := orFail(Load(o))(t).MarkEnvMigrated(o.host.files); err != nil {
					t.Fatal(err)
				}
			}
			if got := orFail(readInterpretation(o.host.files, "/d"))(t); got != "kafka" {
				t.Errorf("%v under %q: recorded %q", c, interpretation, got)
			}
		}
	}
}

func TestMigrationReportsAllChangesTogether(t *testing.T) {
	c := loadCase{
		file: "log.retention.ms=5\nnum.partitions=x", dirs: "/d/raft",
		env: `KARST_DATA=/d KAFKA_LOG_RETENTION_HOURS=1 KAFKA_SSL_KEY_PASSWORD=a\\b KAFKA_SCRUB_INTERVAL_MS=6M`,
		wantErr: []string{
			"log.retention.hours: the value would change, because log.retention.ms=5 (f:1) now takes precedence " +
				"over KAFKA_LOG_RETENTION_HOURS=1",
			"ssl.key.password: the value would change, because the backslashes in KAFKA_SSL_KEY_PASSWORD",
			"karst.scrub.interval.ms: the value would change, because KAFKA_SCRUB_INTERVAL_MS is now ignored",
			"num.partitions",
		},
	}
	c.check(t, c.options(t))
}

func TestMigrationFindsDataThatTheNewRulesWouldMiss(t *testing.T) {
	for _, image := range []string{"", "KARST_IMAGE=plain", "KARST_IMAGE=compat"} {
		c := loadCase{file: "log.dirs=/a", env: image + " KAFKA_LOG_DIR=/b", mounts: "/a /b"}
		o := c.options(t)
		createData(t, o.host.files, "/b/.karst", "")
		_, err := Load(o)
		if err == nil {
			t.Fatalf("%s: the broker would start without its data", image)
		}
		c.want = "karst.data=/b/.karst"
		c.check(t, followAdvice(o, err))

		o, c.want = c.options(t), "karst.data=/a/.karst"
		createData(t, o.host.files, "/a/.karst", "joiner")
		c.check(t, o)
	}
}

func TestCorruptInterpretationFileMattersOnlyForAmbiguousInput(t *testing.T) {
	c := loadCase{
		file: "log.retention.ms=5", env: "KARST_DATA=/d KAFKA_LOG_RETENTION_HOURS=1",
		wantErr: []string{"/d/settings.reading is corrupt", "set the intended value in KARST_LOG_RETENTION_HOURS"},
	}
	o := c.options(t)
	createData(t, o.host.files, "/d", "?")
	c.check(t, o)
	o.Environ = append(o.Environ, "KARST_LOG_RETENTION_HOURS=2")
	loadCase{want: "log.retention.hours=2"}.check(t, o)
}
