package clustercmd

import (
	"io/fs"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/internal/security/firstusers"
)

const (
	threeHosts = "setup k1=a k2=b k3=c"
	someShared = "karst.store=s3://acme/karst\nkarst.notify.url=https://chat.invalid/hunter2\n"
)

// workDir is an operator's working directory, in which a test runs kctl.
type workDir struct{ *testing.T }

func newWorkDir(t *testing.T) workDir {
	t.Chdir(t.TempDir())
	d := workDir{t}
	d.write("cluster.properties", someShared)
	return d
}

func (d workDir) check(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d workDir) write(name, text string) { d.check(os.WriteFile(name, []byte(text), 0o600)) }

func (d workDir) files() map[string]string {
	all := map[string]string{}
	d.check(fs.WalkDir(os.DirFS("."), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		text, err := os.ReadFile(name)
		all[name] = string(text)
		return err
	}))
	return all
}

func (d workDir) try(line string) (stderr string, ok bool) {
	out, stderr, status := clitest.CommandTree(Command).Run(d.T, map[string]string{"KCTL_CONFIG": "profiles"}, "cluster "+line)
	if strings.Contains(out+stderr, "hunter2") {
		d.Errorf("%s shows a secret: %s%s", line, out, stderr)
	}
	return stderr, status == 0
}

func (d workDir) run(line string) string {
	d.Helper()
	stderr, ok := d.try(line)
	if !ok {
		d.Fatalf("%s: %s", line, stderr)
	}
	return stderr
}

// wantRejected checks that a command fails with the given reason, and that it changes no file.
func (d workDir) wantRejected(line, reason string) {
	d.Helper()
	before := d.files()
	if stderr, ok := d.try(line); ok || !strings.Contains(stderr, reason) || !maps.Equal(before, d.files()) {
		d.Errorf("%s: want a refusal with %q that writes nothing: %s", line, reason, stderr)
	}
}

// wantContent checks that a file contains each text. A text that begins with "!" must not occur.
func (d workDir) wantContent(name string, texts ...string) {
	d.Helper()
	content := d.files()[name]
	for _, text := range texts {
		if text, not := strings.CutPrefix(text, "!"); strings.Contains(content, text) == not {
			d.Errorf("%s is wrong about %q:\n%s", name, text, content)
		}
	}
}

func TestRerunningSetupRenewsOnlyCertificates(t *testing.T) {
	d := newWorkDir(t)
	d.run(threeHosts)
	d.wantContent("profiles", "k3:9092", "!current")
	d.wantContent("certs/k2/server.properties", "node.id=2\n", "broker.rack=b\n", "!min.insync",
		"karst.backup=true\n", "!fsync", "!max.connections")
	d.write("cluster.properties", "\ufeff"+strings.ReplaceAll(someShared, "\n", "\r\n"))
	for _, line := range []string{threeHosts, "setup", "setup k3=c K1"} {
		before := d.files()
		d.run(line)
		for name, text := range d.files() {
			renewed := strings.HasSuffix(name, "/listener.pem") || strings.HasSuffix(name, "/cluster.pem")
			if (text != before[name]) != renewed {
				t.Errorf("%s: %s has changed: %v", line, name, !renewed)
			}
			for _, secret := range []string{"certs/admin.pw", "certs/ca.key", "certs/cluster-ca.key"} {
				if name != secret && strings.Contains(text, strings.TrimSpace(before[secret])) {
					t.Errorf("%s holds %s", name, secret)
				}
			}
		}
	}
	users, err := firstusers.Read("certs/k3")
	d.check(err)
	if u := users[0]; !u.Admin || u.RequestedMillis != 0 || !u.Credentials[0].Matches(strings.TrimSpace(d.files()["certs/admin.pw"])) {
		t.Errorf("the first user is %+v", u)
	}
}

func TestSetupKeepsBrokerIDsAndExpectsAllHostsAtBootstrap(t *testing.T) {
	d := newWorkDir(t)
	d.run("setup k1=a")
	d.wantContent("certs/k1/server.properties", "expect=1\n", "\nlisteners=SASL_SSL://:9092")
	d.run("setup 2001:db8::2=b")
	d.wantContent("certs/k1/server.properties", "expect=2\n", "[2001:db8::2]:7946", "!min.insync")
	d.run("setup k3=c")
	d.run("setup --remove k3 k0=c")
	d.wantContent("certs/k0/server.properties", "node.id=4\n", "expect=3\n", "!k3")
	d.wantContent("certs/k3/server.properties", "!node.id")
	d.wantContent("profiles", "k0:9092", "!k3:")
	d.run("setup k3")
	d.wantContent("certs/k3/server.properties", "node.id=3\n", "broker.rack=c\n", "expect=4\n")
}

func TestSetupRequiresConfirmationToDisableBackupsOrAlerts(t *testing.T) {
	d := newWorkDir(t)
	d.run(threeHosts)
	for _, slip := range []string{"num.partitions=3", someShared + "karst.store=s3://acme/karts", "karst.store=s3://acme/karst"} {
		d.write("cluster.properties", slip)
		d.wantRejected("setup", "--yes")
	}
	d.run("setup --yes")
	d.wantContent("certs/k1/server.properties", "!karst.notify.url")
}

func TestSetupValidatesAllInputBeforeWriting(t *testing.T) {
	d := newWorkDir(t)
	for args, reason := range map[string]string{
		"": "no hosts", "k1=a k1=b": "twice", "k1=": "HOST=ZONE", "k1=a,k2=b": "HOST=ZONE", "k1:9092=a": "without a port",
		"../k1=a": "expected a host name", "hosts=a": "first of a host's names",
		"k1,k2=a k2=b":         "already an alias",
		"k1=a --settings none": "file none not found", "k1=a --valid 9000d": "expires", "k1=a --remove k9": "host k9 not found",
	} {
		d.wantRejected("setup "+args, reason)
	}
	for line, reason := range map[string]string{
		"karst.stor=x": "did you mean", "num.partitions=many": "cluster.properties:3", "node.id=1": "remove node.id",
		"karst.bootstrap=true": "remove", "karst.admin.password=hunter2": "remove", "authorizer.class.name=": "is empty",
		"listeners=SASL_SSL://k1:9092": "{host}", "listeners=PLAINTEXT://{host}:9092": "SASL_SSL",
		"karst.store.ca=/etc/karst/certs/s3.pem": "next to", "karst.memory.limit=2": "add a unit",
	} {
		d.write("cluster.properties", someShared+line)
		d.wantRejected(threeHosts, reason)
	}
}

func TestSetupChecksThatCertificatesCoverTheAdvertisedNames(t *testing.T) {
	const advertised = someShared + "advertised.listeners=SASL_SSL://{host}.example."
	d := newWorkDir(t)
	d.write("cluster.properties", advertised+"com:9092")
	d.wantRejected(threeHosts, "'k1,k1.example.com=a' 'k2,k2.example.com=b' 'k3,k3.example.com=c'")
	d.wantRejected("setup k1,K1.example.com=a k2,*.example.com=b k3,old=c", "specify 'k3,old,k3.example.com=c'")
	d.run("setup k1,k1.example.com=a k2,k2.example.com=b k3,k3.example.com=c")

	d.write("cluster.properties", advertised+"org:9092")
	if stderr := d.run("setup"); !strings.Contains(stderr, "k2,k2.example.com,k2.example.org=b") {
		t.Errorf("an existing cluster gets no warning: %s", stderr)
	}
	d.write("cluster.properties", advertised+"org:9092\nssl.keystore.location=/etc/ssl/own.pem")
	d.run(threeHosts + " --dir own --name own")
}

func TestSharedSettingsReachEveryHost(t *testing.T) {
	d := newWorkDir(t)
	d.run(threeHosts)
	d.write("s3.pem", "an authority")
	d.write("cluster.properties", someShared+"karst.memory.limit=4GiB\nlisteners=SASL_SSL://{host}:9094\n"+
		"karst.store.ca=/etc/karst/certs/s3.pem\nconfig.providers=env\nkarst.notify.url=${env:HOOK}\n"+
		"config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider")
	if stderr := d.run("setup"); !strings.Contains(stderr, "karst.memory.limit, karst.notify.url") {
		t.Errorf("the changes are not named: %s", stderr)
	}
	d.wantContent("certs/k2/server.properties", "=4GiB\n", "!1GiB", "k2:9094\n", "=${env:HOOK}\n")
	d.wantContent("certs/k2/s3.pem", "an authority")
	d.wantContent("profiles", "k2:9094")
}

func TestSetupNeverRegeneratesMissingSecrets(t *testing.T) {
	d := newWorkDir(t)
	d.run(threeHosts)
	for _, name := range []string{"ca.key", clusterCAKey, gossipKey, storeKey} {
		d.check(os.Rename("certs/"+name, "aside"))
		d.wantRejected("setup", name+" is missing")
		d.write("certs/"+name, "")
		d.wantRejected("setup", name)
		d.check(os.Rename("aside", "certs/"+name))
	}
	d.check(os.Remove("certs/admin.pw"))
	d.run("setup k4=a")
	d.wantContent("certs/admin.pw", "!\n")
	d.wantContent("certs/k4/first-users", d.files()["certs/k1/first-users"])
	d.check(os.Remove("certs/setup.json"))
	d.wantRejected(threeHosts, "k1.adopt")
	d.check(os.RemoveAll("certs"))
	d.wantRejected(threeHosts, "profile production already exists")
}

func TestSetupCanBeRerunAfterFailure(t *testing.T) {
	for _, obstacle := range []string{"certs/first-users", "certs/k2/listener.pem"} {
		d := newWorkDir(t)
		d.check(os.MkdirAll(obstacle, 0o700))
		if stderr, ok := d.try(threeHosts); ok {
			t.Fatalf("%s was written: %s", obstacle, stderr)
		}
		before := d.files()
		d.check(os.Remove(obstacle))
		d.run(threeHosts)
		d.wantContent("certs/k3/store.key", before["certs/store.key"], "=")
		d.wantContent("certs/admin.pw", before["certs/admin.pw"])
		d.wantContent("profiles", "k3:9092")
	}
}

func TestAdoptionRequiresAllExistingBrokerSettingsAndKeys(t *testing.T) {
	d := newWorkDir(t)
	d.run("certs k1,k1.example.com k2 --install-dir /etc/karst/certs")
	before := d.files()
	old := before["certs/k1/server.properties"] + someShared
	d.wantRejected("setup k1=a k2=b", "k1.adopt")
	d.write("certs/k1.adopt", old)
	d.wantRejected("setup", "does not contain a unique node.id")
	d.write("certs/k1.adopt", old+"node.id=7\nbroker.rack=a")
	d.wantRejected("setup", "store.key is missing")
	key := string(newSharedKey())
	d.write("certs/store.key", key)
	d.wantRejected("setup k1", "k2.adopt")
	d.write("certs/k2.adopt", old+"node.id=5\nKARST_MEMORY_LIMIT='8GiB'\nKARST_MIRROR_KEY_FILE=/key\nAWS_REGION=eu")
	d.wantRejected("setup", "karst.memory.limit=8GiB, karst.mirror.key=..., karst.store.region=eu")
	d.write("cluster.properties", someShared+"karst.memory.limit=8GiB\nkarst.store.region=eu\nkarst.mirror.key="+key)
	d.run("setup k3=c")
	d.wantContent("certs/k1/server.properties", "node.id=7\n", "broker.rack=a\n")
	d.wantContent("certs/k3/server.properties", "node.id=8\n", "=8GiB\n")
	d.wantContent("certs/setup.json", "k1.example.com")
	d.wantContent("certs/k3/store.key", key)
	d.wantContent("certs/k3/first-users", "!admin")
	for _, name := range []string{"ca.pem", "cluster-ca.pem", gossipKey} {
		d.wantContent("certs/k3/"+name, before["certs/k1/"+name])
	}
}
