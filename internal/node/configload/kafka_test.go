package configload

import (
	"errors"
	"net/netip"
	"path"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
)

func addrs(list string) []netip.Addr {
	var out []netip.Addr
	for a := range strings.FieldsSeq(list) {
		out = append(out, netip.MustParseAddr(a))
	}
	return out
}

// testHost is the machine k1. It has two networks and shares the second with k2.
func testHost() *Host {
	return &Host{
		name: "k1", files: vfs.NewMem(1), realPath: func(dir string) string { return path.Join("/", dir) },
		addrs: func() []netip.Addr { return addrs("127.0.0.1 fe80::1 2001:db8::1 198.51.100.1 192.0.2.1") },
		lookup: func(name string) []netip.Addr {
			return addrs(map[string]string{"k1": "192.0.2.1", "k2": "192.0.2.2", "debian": "127.0.1.1"}[name])
		},
		inUse:  func(string) bool { return false },
		source: func(netip.Addr) netip.Addr { return netip.MustParseAddr("192.0.2.1") },
		shell: func(command string) (string, error) {
			if out, ok := strings.CutPrefix(command, "echo:"); ok {
				return out, nil
			}
			return "", errors.New("not found")
		},
	}
}

// loadCase is a startup on testHost. The fields env, dirs, mounts and want are lists separated by
// white space.
type loadCase struct {
	name, file, env string
	dirs, mounts    string
	asKafka         bool
	embedded        bool
	want            string   // lines of --dry-run; "!name" means that the option is not set
	wantErr, warned []string // parts of the error and of the warnings
}

func (c loadCase) options(t *testing.T) Options {
	var table strings.Builder
	for m := range strings.FieldsSeq("/ /data " + c.mounts) {
		table.WriteString("36 35 98:0 /volume " + m + " rw - ext4 /dev/vda rw\n")
	}
	o := Options{
		File: "f", Environ: strings.Fields(c.env), KafkaCompat: c.asKafka, Embedded: c.embedded, host: testHost(),
		ReadFile: files(map[string]string{
			"f": c.file, "/proc/self/mountinfo": table.String(), "/run/id": "4L6g3nShT-eMCtK--X86sw\n", "/run/empty": "\n",
		}),
	}
	for dir := range strings.FieldsSeq(c.dirs) {
		if err := o.host.files.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return o
}

func (c loadCase) check(t *testing.T, o Options) {
	l, err := Load(o)
	if l == nil || (err != nil) != (c.wantErr != nil) {
		t.Fatalf("error %v, want %q", err, c.wantErr)
	}
	var warnings strings.Builder
	for _, w := range l.Warnings {
		warnings.WriteString(w.String() + "\n")
	}
	contains(t, warnings.String(), c.warned...)
	if err != nil {
		contains(t, err.Error(), c.wantErr...)
		return
	}
	out, _, _ := strings.Cut(printed(t, l), "# Defaults")
	for line := range strings.FieldsSeq(c.want) {
		if name, absent := strings.CutPrefix(line, "!"); !absent {
			contains(t, out, "\n"+line+"\n")
		} else if strings.Contains(out, "\n"+name+"=") {
			t.Errorf("%s is set:\n%s", name, out)
		}
	}
}

func runCases(t *testing.T, cases []loadCase) {
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) { c.check(t, c.options(t)) })
	}
}

func printed(t *testing.T, l *LoadedConfig) string {
	var b strings.Builder
	if err := l.Print(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("no %q in:\n%s", part, text)
		}
	}
}

func TestWildcardListenerAdvertisesTheHost(t *testing.T) {
	for name, want := range map[string]string{"k1": "k1", "debian": "198.51.100.1", "unknown": "198.51.100.1"} {
		for _, file := range []string{"listeners=0.0.0.0:9092", "listeners=PLAINTEXT://:9092", "listeners=[::]:9092", "advertised.listeners=PLAINTEXT://:9092"} {
			c := loadCase{file: file, want: "advertised.listeners=PLAINTEXT://" + want + ":9092"}
			o := c.options(t)
			o.host.name = name
			c.check(t, o)
		}
	}
}

func TestGossipAdvertisesTheNetworkOfTheClusterPort(t *testing.T) {
	for _, c := range []struct{ bind, given, cluster, want string }{
		{":7946", "", "198.51.100.1:9093", "198.51.100.1:0"},
		{"0.0.0.0:7946", "", "k1:9093", "192.0.2.1:0"},
		{":7946", "", "localhost:9093", "127.0.0.1:0"},
		{":7946", "", "debian:9093", "198.51.100.1:0"},
		{":7946", "", "203.0.113.9:9093", "198.51.100.1:0"},
		{":7946", "nat:1", "k1:9093", "nat:1"},
		{"198.51.100.1:7946", "", "k1:9093", ""},
	} {
		if got := testHost().AdvertisedGossipAddr(config.Cluster{GossipAddr: c.bind, GossipAdvertise: c.given}, c.cluster); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestImageDefaultsHaveLowestPrecedence(t *testing.T) {
	const plain, compat = "KARST_IMAGE=plain ", "KARST_IMAGE=compat "
	runCases(t, []loadCase{
		{name: "nothing set", env: plain, want: `karst.data=/data log.dirs=/data/log karst.http.addr=0.0.0.0:9644
			listeners=PLAINTEXT://0.0.0.0:9092,INTERNAL://0.0.0.0:19092 advertised.listeners=PLAINTEXT://localhost:9092,INTERNAL://k1:19092`},
		{name: "not an image", env: "KARST_IMAGE=karst/karst:1 KAFKA_PORT=9092", want: "listeners=PLAINTEXT://127.0.0.1:9092"},
		{name: "loopback only", env: plain, file: "listeners=127.0.0.1:9092", want: "karst.http.addr=127.0.0.1:9644"},
		{name: "a file wins", env: plain, file: "listeners=A://:1\nkarst.http.addr=", want: "advertised.listeners=A://k1:1 karst.http.addr="},
		{name: "only advertised", env: plain + "KAFKA_ADVERTISED_LISTENERS=IN://k1:29092,OUT://localhost:9092", want: "listeners=IN://:29092,OUT://:9092"},
		{name: "Bitnami's port stays", env: compat + "KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://localhost:29092", want: "listeners=PLAINTEXT://:9092"},
		{name: "the default repeated", env: plain + "KAFKA_LISTENERS=PLAINTEXT://:9092", want: "advertised.listeners=PLAINTEXT://localhost:9092"},
		{name: "a map of other listeners", env: plain + "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT", want: "karst.data=/data"},
		{name: "a Kubernetes service", env: plain + "KAFKA_PORT=tcp://192.0.2.7:9092", want: "listeners=PLAINTEXT://0.0.0.0:9092,INTERNAL://0.0.0.0:19092"},
		{
			name: "host and port", env: compat + "KAFKA_ADVERTISED_HOST_NAME=pc KAFKA_ADVERTISED_PORT=39092",
			want: "listeners=PLAINTEXT://:9092 advertised.listeners=PLAINTEXT://pc:39092",
		},
		{
			name: "commands",
			env:  compat + "HOSTNAME_COMMAND=echo:pc BROKER_ID_COMMAND=echo:7 KAFKA_ADVERTISED_LISTENERS=OUT://_{HOSTNAME_COMMAND}:9094",
			want: "broker.id=7 advertised.listeners=OUT://pc:9094",
		},
		{name: "a command alone", env: compat + "HOSTNAME_COMMAND=echo:pc", want: "advertised.listeners=PLAINTEXT://pc:9092"},
		{
			name: "a command fails", env: compat + "HOSTNAME_COMMAND=docker KAFKA_ADVERTISED_LISTENERS=OUT://_{HOSTNAME_COMMAND}:9094",
			wantErr: []string{"HOSTNAME_COMMAND failed (not found)", "KAFKA_ADVERTISED_LISTENERS"},
		},
		{name: "no shell", env: plain + "HOSTNAME_COMMAND=echo:pc", wantErr: []string{"-compat image"}},
		{name: "an id in a file", env: compat + "KAFKA_KRAFT_CLUSTER_ID_FILE=/run/id", want: "karst.cluster.id=4L6g3nShT-eMCtK--X86sw"},
		{name: "a misspelled variable", env: plain + "KAFKA_ADVERTISED_LISTENER=pc:1", warned: []string{"did you mean KAFKA_ADVERTISED_LISTENERS?"}},
	})
	o := loadCase{env: compat, dirs: imageConfigFiles[1]}.options(t)
	o.File, o.ReadFile = "", files(map[string]string{imageConfigFiles[1]: "num.partitions=5"})
	loadCase{want: "num.partitions=5"}.check(t, o)
}

func TestImageKeepsMetadataOnTheVolumeOfTheLogs(t *testing.T) {
	const image = "KARST_IMAGE=compat "
	in := func(dir string) string { return "log.dirs=" + dir + " karst.data=" + dir + "/.karst" }
	runCases(t, []loadCase{
		{name: "Bitnami", env: image, mounts: "/bitnami", want: in("/bitnami/kafka/data")},
		{name: "Confluent", env: image, mounts: "/var/lib/kafka/data", want: in("/var/lib/kafka/data")},
		{name: "wurstmeister", env: image, mounts: "/kafka", dirs: "/kafka/kafka-logs-old", want: in("/kafka/kafka-logs-old")},
		{name: "log.dirs", env: image + "KAFKA_LOG_DIRS=/logs", mounts: "/kafka", want: in("/logs")},
		{name: "other mounts", env: image, mounts: "/tmp /bitnami/kafka/config", want: "karst.data=/data"},
		{name: "a further volume", env: image, mounts: "/bitnami /kafka", dirs: "/kafka/kafka-logs/.karst/raft", want: in("/kafka/kafka-logs")},
		{name: "existing data", env: image, mounts: "/bitnami", dirs: "/data/raft", want: "karst.data=/data log.dirs=/data/log"},
		{name: "existing data and log.dirs", env: image + "KAFKA_LOG_DIRS=/logs", dirs: "/data/raft", want: "karst.data=/data log.dirs=/logs"},
		{name: "existing data and KARST_DATA", env: image + "KARST_DATA=/x", dirs: "/data/raft", want: "karst.data=/data", warned: []string{"move the data"}},
		{name: "existing data and KARST_KARST_DATA", env: image + "KARST_KARST_DATA=/x", dirs: "/data/raft", want: "karst.data=/data"},
		{name: "existing data in the working directory", env: image, dirs: "karst-data/raft", want: "karst.data=./karst-data"},
	})
	// The first image did not read mounted files.
	for _, file := range []string{"log.dirs=/x", "log.dir=/x", "karst.data=/x"} {
		c := loadCase{env: image, dirs: "/data/raft /data/log " + imageConfigFiles[0], want: "karst.data=/data log.dirs=/data/log", warned: []string{"move the data"}}
		o := c.options(t)
		o.File, o.ReadFile = "", files(map[string]string{imageConfigFiles[0]: file})
		c.check(t, o)
	}
}

func TestKafkaQuorumVotersBecomeJoinList(t *testing.T) {
	const (
		base   = "karst.data=/d\nnode.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:9092,C://:9093\n"
		three  = base + "controller.quorum.voters=1@k1:9093,2@k2:9093,3@k3:9093\n"
		formed = "karst.join=k1:9093,k2:9093,k3:9093 karst.bootstrap.expect=3 karst.gossip.addr=:9093 "
		alone  = "!karst.join !karst.gossip.addr"
	)
	runCases(t, []loadCase{
		{name: "three voters", file: three, want: formed + "karst.cluster.addr=:0 karst.cluster.advertise=k1:0"},
		{name: "bootstrap servers", file: base + "controller.quorum.bootstrap.servers=k1:9093,k2:9093,k3:9093", want: formed},
		{name: "9093 is free", file: strings.ReplaceAll(three, "9093", "29093"), want: "karst.cluster.addr=:9093"},
		{name: "one machine", file: base + "listeners=PLAINTEXT://:9092,C://:1\ncontroller.quorum.voters=1@localhost:1,2@localhost:2", want: "karst.cluster.addr=:0"},
		{name: "own cluster port", file: three + "karst.cluster.addr=k1:7000", want: formed + "karst.cluster.addr=k1:7000"},
		{name: "own join list", file: three + "karst.join=k2:7946", want: "karst.join=k2:7946 karst.gossip.addr=:7946 !karst.bootstrap.expect"},
		{name: "one voter on localhost", file: base + "controller.quorum.bootstrap.servers=localhost:9093", want: alone},
		{name: "one voter that does not resolve", file: base + "controller.quorum.voters=1@demo:9093", want: alone},
		{name: "one voter for other brokers", file: base + "controller.quorum.voters=1@k1:9093", want: "karst.bootstrap.expect=1 karst.gossip.addr=:9093"},
		{name: "one voter with existing data", file: base + "controller.quorum.voters=1@k1:9093", dirs: "/d/raft", want: alone},
		{name: "another's bootstrap server", file: base + "controller.quorum.bootstrap.servers=k2:9093", want: "karst.join=k2:9093 !karst.bootstrap.expect"},
		{
			name: "no voter", file: three + "node.id=4\nprocess.roles=broker\nlisteners=:9092",
			want: "karst.gossip.addr=:7946 !karst.bootstrap.expect", warned: []string{"no dedicated controllers"},
		},
		{name: "existing data", file: three, dirs: "/d/raft", want: alone, warned: []string{"cannot be merged", "karst.bootstrap=true"}},
		{
			name: "embedded", file: three + "listener.security.protocol.map=C:SSL,PLAINTEXT:PLAINTEXT", embedded: true,
			want: alone, warned: []string{"runs standalone"},
		},
		{name: "Kafka's data", file: three, dirs: "/d/log/__cluster_metadata-0", wantErr: []string{"karst.import=true"}},
		{name: "controller only", file: three + "process.roles=controller", wantErr: []string{"set process.roles=broker,controller"}},
		{name: "TLS", file: three + "listener.security.protocol.map=C:SSL,PLAINTEXT:PLAINTEXT", wantErr: []string{"karst.cluster.tls.cert"}},
		{name: "a voter on a client port", file: three + "listeners=k2:9093,C://k1:9093", wantErr: []string{"change one of the two ports"}},
		{name: "no port", file: base + "controller.quorum.voters=1@k1,2@k2", wantErr: []string{`"1@k1" is not of the form`}},
		{name: "repeated id", file: base + "controller.quorum.voters=1@k1:1,1@k2:1", wantErr: []string{"same id or address"}},
	})
	restart := loadCase{file: three, dirs: "/d/raft", want: formed}
	o := restart.options(t)
	if err := bootstrap.SaveMembership(o.host.files, "/d", bootstrap.Membership{Directory: uuid.UUID{1}, FromVoters: true}); err != nil {
		t.Fatal(err)
	}
	restart.check(t, o)
}

// Each file stops a new broker. A broker that has data starts with the same text as a warning.
func TestSettingsThatMisdirectClientsOrDataAreRejected(t *testing.T) {
	for file, want := range map[string]string{
		"port=6667\nhost.name=h\nadvertised.host.name=a":         "set listeners=PLAINTEXT://h:6667 and advertised.listeners=PLAINTEXT://a:6667",
		"listeners=:7000\nadvertised.host.name=a":                "set advertised.listeners=PLAINTEXT://a:7000",
		`log.dirs=C:\kafka\new-logs`:                             "write log.dirs=C:/kafka/new-logs",
		`log.dirs=D:\kafka\logs`:                                 "write log.dirs=D:/kafka/logs",
		"log.dirs=/a # fast disk":                                "write log.dirs=/a and",
		`log.dirs="/a"`:                                          "write log.dirs=/a",
		"log.dirs=/a;/b":                                         "separate directories with commas",
		"log.dirs=/a\u200b":                                      "invisible character",
		"log.dirs=${KAFKA_HOME}/logs":                            "${KAFKA_HOME} is not expanded",
		"log.dirs=/b\xfcro":                                      "save it as UTF-8",
		"KAFKA_LOG_DIRS=/a":                                      "use log.dirs instead",
		"log.dirs=~/logs":                                        "~ is not expanded",
		"broker.rack=a # zone":                                   "write broker.rack=a and",
		"advertised.listeners=PLAINTEXT://_{HOSTNAME_COMMAND}:1": "_{HOSTNAME_COMMAND} is not expanded",
		"advertised.listeners=PLAINTEXT://<your-ip>:1":           "<your-ip> is not expanded",
		"remote.log.storage.system.enable=true":                  "no object store is configured",
		"log.retention.hours.per.topic=audit:9000":               "set retention.ms",
		"zookeeper.connect=z\ndefault.replication.factor=3":      "karst.bootstrap.expect=3",
		"zookeeper.connect=z\nbroker.id=2":                       "karst.join=",
		"clusters=a,b\na.bootstrap.servers=a:1":                  "MirrorMaker 2",
		"karst.create.topics=orders:six":                         "such as orders:6:1",
	} {
		runCases(t, []loadCase{
			{name: "new", file: file, env: "KARST_DATA=/d", wantErr: []string{want, "(f:"}},
			{name: "existing", file: file, env: "KARST_DATA=/d", dirs: "/d/raft", warned: []string{want}},
		})
	}
}

func TestOldKafkaConfigFilesAreAccepted(t *testing.T) {
	const clean = "log.dirs=/a\r\nbroker.rack=Zürich\r\n"
	var wide []byte
	for _, u := range utf16.Encode([]rune("\ufeff" + clean)) {
		wide = append(wide, byte(u), byte(u>>8))
	}
	runCases(t, []loadCase{
		{name: "BOM and CRLF", file: "\ufeff" + clean, want: clean},
		{name: "UTF-16", file: string(wide), want: clean},
		{name: "ISO 8859-1", file: "# B\xfcro\nlog.dirs=/a", want: "log.dirs=/a"},
		{name: "empty", warned: []string{"the file contains no settings"}},
		{name: "escapes", file: `log.dirs=/srv/k\\7/\u00fc`, want: `log.dirs=/srv/k\\7/ü`},
		{name: "comma at the end", file: "log.dirs=/a, /b,", want: "log.dirs=/a,/b"},
		{name: "a topic's name", file: "max.message.bytes=5", warned: []string{"did you mean message.max.bytes?"}},
		{name: "port beside listeners", file: "port=1\nlisteners=k1:2", want: "listeners=PLAINTEXT://k1:2"},
		{name: "port as Kafka", file: "port=6667", asKafka: true, want: "listeners=PLAINTEXT://:6667 advertised.listeners=PLAINTEXT://k1:6667"},
		{name: "Kafka's default listener", asKafka: true, want: "listeners=PLAINTEXT://:9092"},
		{name: "import from ZooKeeper", file: "zookeeper.connect=z\nbroker.id=2\nkarst.import=true", want: "broker.id=2"},
		{name: "metadata.log.dir", file: "log.dirs=/a\nmetadata.log.dir=/m", want: "karst.data=/m/.karst log.dirs=/a"},
		{
			name: "metadata stays", file: "log.dirs=/a\nmetadata.log.dir=/m", dirs: "/a/.karst/raft", want: "karst.data=/a/.karst", warned: []string{"metadata.log.dir"},
		},
	})
	if b := load(t, Options{Sets: []string{"offsets.retention.minutes=2147483647"}}).Broker; b.Groups.Retention != 1<<63-1 {
		t.Errorf("the longest retention of offsets is %v", b.Groups.Retention)
	}
}

func TestAllErrorsAreReportedTogether(t *testing.T) {
	runCases(t, []loadCase{{
		file: "num.partitions=3 # per topic\nlisteners=A://:1,B://:2\nlistener.security.protocol.map=A:SSL,B:SASL_SSL\n" +
			"config.providers=x\nlistener.name.a-1.ssl.keystore.key=${x:y}\nnode.id=1\nbroker.id=2\nlog.dirs=~\ndelete.topic.enble=true",
		wantErr: []string{
			"write num.partitions=3 and", "KARST_LISTENER_NAME_A___1_SSL_KEYSTORE_KEY_FILE",
			"node.id and broker.id", "~ is not expanded",
		},
		warned: []string{"did you mean delete.topic.enable?"},
	}})
}

func TestSeparatorOfInitialTopics(t *testing.T) {
	b := load(t, Options{Environ: []string{"KAFKA_CREATE_TOPICS=a:1:1;b:2:1", "KAFKA_CREATE_TOPICS_SEPARATOR=;"}}).Broker
	if len(b.InitialTopics) != 2 {
		t.Errorf("with a separator: %v", b.InitialTopics)
	}
}
