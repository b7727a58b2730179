package doctorfixes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

const gossipKey = "AAAAAAAAAAAAAAAAAAAAAA=="

// A broker is secured one finding at a time. Its ports must be open to other machines for the
// findings to appear, but only this machine connects. kctl keeps its own listener on loopback.
func TestOpenBrokerIsSecured(t *testing.T) {
	testkit.SlowParallel(t)
	const open = "0.0.0.0:0"
	s := newCluster(t, 1, "super.users=User:ANONYMOUS", "karst.cluster.tls=off")
	b := s.Broker(1)
	host, _, _ := strings.Cut(b.Addr, ":")
	listen := func(protocol string) {
		b.Listeners = "PLAINTEXT://" + b.Addr + "," + protocol + "://" + open
		b.AddSettings("advertised.listeners=PLAINTEXT://" + b.Addr + "," + protocol + "://" + host + ":0")
	}
	flags := []string{"--bootstrap", "--cluster-advertise", b.Cluster, "--gossip-advertise", b.Gossip}
	b.SetFlags(flags...)
	b.Cluster, b.Gossip = strings.Replace(b.Cluster, host, "0.0.0.0", 1), strings.Replace(b.Gossip, host, "0.0.0.0", 1)
	b.HTTP = open
	b.Start()
	s.kctl("topic create t")
	s.write("t", "a")
	by := func(word string, settings ...string) func(proc.Finding) {
		return func(f proc.Finding) {
			s.requireText(f.Fix, word)
			s.restart(1, settings...)
		}
	}
	b.HTTP = host + ":0"
	s.ApplyDoctorFixWith("http-open", by("bind karst.http.addr"))

	dir := t.TempDir()
	key := filepath.Join(dir, "gossip.key")
	s.must(os.WriteFile(key, []byte(gossipKey), 0o600))
	s.ApplyDoctorFixWith("no-gossip-key", by("karst.gossip.key.file", "karst.gossip.key.file="+key))

	b.HTTP = open
	s.ApplyDoctorFixWith("cluster-port-plain", func(f proc.Finding) {
		s.MustShell("cd " + dir + " && " + f.Commands()[0])
		b.SetFlags(append(flags, "--config", filepath.Join(dir, "certs", host, "server.properties"))...)
		s.restart(1, "karst.cluster.tls=require")
	})
	b.HTTP = "https://" + open
	s.ApplyDoctorFixWith("http-plain", by("https://"))

	listen("SSL")
	s.restart(1)
	s.ApplyDoctorFixWith("listener-open", by("ssl.client.auth=required", "ssl.client.auth=required"))
	s.restart(1, "ssl.truststore.location=", "karst.allow.empty=ssl.truststore.location")
	s.ApplyDoctorFixWith("no-trust-store",
		by("ssl.truststore.location", "ssl.truststore.location="+filepath.Join(dir, "certs", "ca.pem")))

	listen("SASL_PLAINTEXT")
	s.restart(1, "authorizer.class.name=", "karst.audit.log=off")
	s.ApplyDoctorFixWith("password-in-clear", by("only SCRAM", "sasl.enabled.mechanisms=SCRAM-SHA-512"))
	listen("SASL_SSL")
	s.ApplyDoctorFixWith("listener-unencrypted", by("SASL_SSL"))
	s.ApplyDoctorFixWith("no-audit-log", by("karst.audit.log", "karst.audit.log=stderr"))
	s.ApplyDoctorFixWith("no-authorizer", by("set authorizer.class.name=karst. Then create", "authorizer.class.name=karst"))
	s.kctl("acl create --allow app --op read --topic t")
	s.awaitRecords("t", "a")
	s.awaitNoFindings("allow-everyone") // that is kctl's own anonymous super user
}

func TestFixMakesFilesUnreadableByOtherUsers(t *testing.T) {
	t.Parallel()
	// Nobody else can read below a private TMPDIR, whatever the files' own modes are.
	const public = "/tmp"
	root, err := os.MkdirTemp(public, "karst")
	if err != nil {
		testkit.SkipOrFail(t, "this test needs a directory that other users can reach: %v", err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(root) })
	dir := oddDirectoryIn(t, root)
	key := filepath.Join(dir, "gossip.key")
	s := newCluster(t, 1, "log.dirs="+filepath.Join(dir, "log"), "karst.gossip.key.file="+key)
	s.must(os.WriteFile(key, []byte(gossipKey), 0o600))
	s.Start()
	s.kctl("topic create t")
	s.write("t", "a")
	for _, path := range []string{key, s.segments(dir, "t")[0]} {
		for ; path != public; path = filepath.Dir(path) {
			s.must(os.Chmod(path, 0o755))
		}
	}
	s.ApplyDoctorFix("data-readable")
	s.ApplyDoctorFix("secret-readable")
	s.restart(1)
	s.awaitRecords("t", "a")
	s.awaitNoFindings()
}
