package configload

import (
	"strings"
	"testing"
)

// withJAAS gives a case a PLAIN listener and a JAAS file with these options.
func withJAAS(t *testing.T, c loadCase, options string) Options {
	c.env += " KARST_CLUSTER_TLS=off KAFKA_LISTENERS=SASL_PLAINTEXT://:9092" +
		" KAFKA_OPTS=-Djava.security.auth.login.config=file:/jaas"
	o := c.options(t)
	o.ReadFile = files(map[string]string{
		"f":     c.file,
		"/jaas": "KafkaServer {\n org.apache.kafka.common.security.plain.PlainLoginModule required\n" + options + ";\n};",
	})
	return o
}

func TestMisreadValuesAreRejectedOnlyForNewCluster(t *testing.T) {
	for _, v := range []struct{ file, jaas, message, kept string }{
		{file: "log.retention.ms=6M", message: "use 180d for months or 6m", kept: "log.retention.ms=360000"},
		{file: "log.retention.hours=120M", message: "is ambiguous", kept: "log.retention.hours=2"},
		{file: "message.max.bytes=0", message: "Kafka would reject every batch", kept: "message.max.bytes=0"},
		{file: "max.connections.per.ip=0", message: "only from the addresses in"},
		{file: "log.retention.bytes=0\nlog.retention.hours=0", message: "Kafka would delete all records"},
		{file: "karst.admin.user=a\nkarst.admin.password=gr\xfcn", message: "not valid UTF-8"},
		{jaas: "user_a=a\n" + `user_b="${b.password}"`, message: "/jaas, line 4: the ${...} in user_b"},
		{jaas: `user_b="x${/}y"`, message: "line 3"},
		{jaas: `user_b="\44{b}"`, message: "line 3"},
	} {
		for name, c := range map[string]loadCase{
			"founds":     {wantErr: []string{v.message}},
			"bootstraps": {env: "KARST_BOOTSTRAP=true KARST_JOIN=k2:7946", wantErr: []string{v.message}},
			"has data":   {env: "KARST_DATA=/d", dirs: "/d/raft"},
			"joins":      {env: "KARST_JOIN=k2:7946"},
			"may join":   {env: "KARST_JOIN=k2:7946 KARST_BOOTSTRAP_EXPECT=3"},
			"embedded":   {embedded: true},
		} {
			t.Run(v.message+"/"+name, func(t *testing.T) {
				c.file = v.file
				if c.wantErr == nil {
					c.warned, c.want = []string{v.message}, v.kept
				}
				o := withJAAS(t, c, v.jaas)
				c.check(t, o)
				if l, err := Load(o); err == nil &&
					(len(l.Broker.Outdated) != 1 || (l.Broker.BootstrapError != nil) != strings.Contains(name, "join")) {
					t.Errorf("%v, %v", l.Broker.Outdated, l.Broker.BootstrapError)
				}
			})
		}
	}
}

func TestLiteralJAASValuesAreAccepted(t *testing.T) {
	for _, options := range []string{
		`user_a="$a{b}"`, `user_a="a${b"`, `user_a="${{b}}"`, `password="${unused}"`, `user_a=a// user_b="${b}"` + "\n",
	} {
		loadCase{}.check(t, withJAAS(t, loadCase{}, options))
	}
}

func TestWarningsAboutSecretsAndReplication(t *testing.T) {
	const managed = "default.replication.factor=3\nmin.insync.replicas=2"
	runCases(t, []loadCase{
		{name: "UTF-8", file: "karst.admin.user=a\nkarst.admin.password=grün", warned: []string{"ISO 8859-1"}},
		{name: "one broker", file: managed, warned: []string{"set default.replication.factor=1", "set min.insync.replicas=1"}},
		{
			name: "two brokers", file: managed, env: "KARST_BOOTSTRAP_EXPECT=2 KARST_JOIN=k2:7946",
			warned: []string{"set default.replication.factor=2"},
		},
	})
	for _, env := range []string{"KARST_BOOTSTRAP_EXPECT=3 KARST_JOIN=k2:7946", "KARST_JOIN=k2:7946"} {
		l, err := Load(loadCase{file: managed, env: env}.options(t))
		if err != nil || len(l.Warnings) > 0 {
			t.Errorf("%s: %v, %v", env, l.Warnings, err)
		}
	}
}
