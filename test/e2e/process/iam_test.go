package process

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/testkit/managedkafka"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// mskSite is a source with MSK's IAM authentication and a topic t, and a machine whose role it
// accepts.
type mskSite struct {
	t       *testing.T
	iam     *managedkafka.IAM
	service managedkafka.Service
	proxy   *managedkafka.Proxy
	file    string // MSK's usual client file, but for TLS
	direct  string // the flag that reaches the broker behind the proxy
	dir     string
}

func startMSK(t *testing.T) *mskSite {
	testkit.SlowParallel(t)
	source := proc.New(t, proc.Options{})
	source.Start()
	s := &mskSite{t: t, iam: managedkafka.StartIAM(t), service: managedkafka.MSKServerless, dir: t.TempDir()}
	s.service.IAM, s.direct = s.iam, " -b "+source.Addr
	s.proxy = managedkafka.StartProxy(t, source.Addr, s.service)
	s.file = certstest.WriteTempFile(t, "bootstrap.servers="+s.proxy.Addr+`
security.protocol=SASL_PLAINTEXT
sasl.mechanism=AWS_MSK_IAM
sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;
sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMClientCallbackHandler
`)
	s.run(true, "topic create t"+s.direct)
	s.run(true, "produce t"+s.direct)
	return s
}

func (s *mskSite) command(line string, env ...string) *exec.Cmd {
	cmd := exec.CommandContext(e2ekit.Within(s.t), proc.Binary(s.t), strings.Fields(line)...)
	cmd.Env, cmd.Dir, cmd.Stdin = append(s.iam.Env(), env...), s.dir, strings.NewReader("record\n")
	return cmd
}

func (s *mskSite) run(succeeds bool, line string, env ...string) string {
	s.t.Helper()
	out, err := s.command(line, env...).CombinedOutput()
	if (err == nil) != succeeds {
		s.t.Fatalf("kctl %s: %v\n%s", line, err, out)
	}
	return string(out)
}

func (s *mskSite) newTarget(settings ...string) *proc.Broker {
	b := proc.New(s.t, proc.Options{
		Env: s.iam.Env(), Settings: append(settings, "mirror.metadata.refresh.interval.ms=200"),
	})
	b.Start()
	return b
}

// preview returns the output of a dry run, whether it succeeds or not.
func (s *mskSite) preview(create string) string {
	out, _ := s.command(create + " --dry-run").CombinedOutput() // the caller checks the text
	return string(out)
}

func TestKctlAuthenticatesWithIAM(t *testing.T) {
	s := startMSK(t)
	login := " --bootstrap-server " + s.proxy.Addr + " --command-config " + s.file
	id, secret := "AWS_ACCESS_KEY_ID="+managedkafka.AccessKey, "AWS_SECRET_ACCESS_KEY="+managedkafka.SecretKey
	if out := s.run(true, "kafka-topics --list"+login, id, secret); out != "t\n" || s.iam.IssuedKeys() > 0 {
		t.Errorf("with a key, after %d keys of the role: %s", s.iam.IssuedKeys(), out)
	}
	e2ekit.RequireText(t, s.run(false, "topic list"+login, id, secret+"x"), "Access denied")
	e2ekit.RequireText(t, s.run(false, "topic list"+login, "AWS_REGION=us-east-1"), "Access denied")

	fetches := s.iam.UsedNewKey(kmsg.Fetch)
	var out strings.Builder
	reader := s.command("consume t -s start -n 2 -X fetch.max.wait.ms=200" + login)
	reader.Stdout, reader.Stderr = &out, &out
	if err := reader.Start(); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the first fetch", fetches)
	testkit.Eventually(t, "a fetch under a new key", s.iam.UsedNewKey(kmsg.Fetch))
	s.run(true, "produce t"+login)
	if err := reader.Wait(); err != nil || !strings.Contains(out.String(), "record\nrecord\n") {
		t.Errorf("%v: %s", err, &out)
	}
}

func TestMirrorAuthenticatesWithTheBrokersIAMRole(t *testing.T) {
	s := startMSK(t)
	target := s.newTarget("karst.mirror.aws.allowed.hosts=" + s.proxy.Addr)
	here := " -b " + target.Addr
	create := "mirror create msk --mirror-config " + s.file + here

	other, misleading := managedkafka.StartProxy(t, target.Addr, s.service), s.service
	misleading.Edit = func(resp kmsg.Response) {
		if r, ok := resp.(*kmsg.MetadataResponse); ok {
			r.Brokers[0].Port = int32(netip.MustParseAddrPort(other.Addr).Port())
		}
	}
	s.proxy.SetService(misleading)
	e2ekit.RequireText(t, s.preview(create), `credentials for "`+other.Addr)
	s.proxy.SetService(s.service)

	s.run(true, create)
	s.run(true, "consume t -s start -n 1"+here)
	fetches, polls := s.iam.UsedNewKey(kmsg.Fetch), s.iam.UsedNewKey(kmsg.DescribeConfigs)
	testkit.Eventually(t, "requests under new keys", func() bool { return fetches() && polls() })
	s.run(true, "produce t"+s.direct)
	e2ekit.RequireText(t, s.run(true, "consume t -s start -n 2"+here), "record\nrecord\n")
	s.run(true, "mirror verify msk"+here)
	s.run(true, "mirror cutover msk --freeze --yes"+here)

	profile := "current: p\nprofiles:\n  p:\n    bootstrap: ['" + target.Addr + "']\n"
	if err := os.WriteFile(filepath.Join(s.dir, ".kctl.yaml"), []byte(profile), 0o600); err != nil {
		t.Fatal(err)
	}
	e2ekit.RequireText(t, s.run(false, "mirror verify msk --profile p"), "KCTL_TRUST=")
	withKey := "mirror verify msk --profile p -c sasl.username=id -c sasl.password=env:SECRET"
	e2ekit.RequireText(t, s.run(false, withKey, "SECRET=mine"), "KCTL_TRUST=")
}

func TestMirrorAuthenticatesWithAnAccessKey(t *testing.T) {
	s := startMSK(t)
	target := s.newTarget("karst.mirror.key=" + strings.Repeat("k", 32))
	here := " -b " + target.Addr
	create := "mirror create msk --mirror-config " + s.file + here
	e2ekit.RequireText(t, s.preview(create), "karst.mirror.aws.allowed.hosts")

	create += " -c sasl.username=" + managedkafka.AccessKey + " -c sasl.password=@" + certstest.WriteTempFile(t, managedkafka.SecretKey)
	s.run(true, create)
	s.run(true, "consume t -s start -n 1"+here)
	shown := s.run(true, "mirror status msk -o json"+here) + target.Log()
	if strings.Contains(shown, managedkafka.SecretKey) || s.iam.IssuedKeys() > 0 {
		t.Errorf("after %d keys of the role: %s", s.iam.IssuedKeys(), shown)
	}
}
