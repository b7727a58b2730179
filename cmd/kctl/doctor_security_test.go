package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

func TestDoctorReportsUnsecuredBrokerWithoutChangingExitStatus(t *testing.T) {
	startSingleBroker(t, karsttest.OnDisk(t.TempDir())).expect("doctor --security", exit.OK, "nothing to do", "!info")

	const all = "0.0.0.0:0" // the listener must be open to other machines, but only this one connects
	s := startSecured(t, t.TempDir(), "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://"+all,
		"advertised.listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
	ids := []string{"listener-unencrypted", "password-in-clear", "token-unverified", "allow-everyone", "no-audit-log"}
	s.expect("doctor --only "+strings.Join(ids, ","), exit.OK, append(ids, "!nothing to do", "--security")...)
	s.expect("doctor --security", exit.Unhealthy, append(ids, "5 findings", "!listener-open")...)
	s.expect("cluster health", exit.OK)
}

// Every place that can hold a secret or a record holds a canary.
func TestSupportBundleContainsNoSecretsOrRecords(t *testing.T) {
	data, certs := t.TempDir(), t.TempDir()
	s := startSecured(t, certs, "karst.data="+data, "num.partitions=2", "delegation.token.secret.key=canary-token-key",
		"karst.admin.user=canary-admin", "karst.admin.password=canary-admin-password", "no.such.option=canary-unknown",
		"super.users=User:ANONYMOUS;User:canary-super", "ssl.truststore.password=canary-store",
		"karst.sasl.oauthbearer.allowed.urls=https://canary-user:canary-url@127.0.0.1/keys?canary-query",
		`listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_a="canary-jaas";`)
	s.expect("topic create orders --config retention.ms=4711000 --config cleanup.policy=compact", exit.OK)
	s.expect("config set broker 1 listener.name.ssl.ssl.truststore.password=canary-dynamic", exit.OK)
	admin := s.as("canary-admin", "canary-admin-password")
	admin.expect("token create", exit.OK)
	s.check(s.cl.ProduceSync(t.Context(), &kgo.Record{
		Topic: "orders", Key: []byte("canary-key"), Value: []byte("canary-value"),
		Headers: []kgo.RecordHeader{{Key: "canary-header", Value: []byte("canary-header")}},
	}).FirstErr())
	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: "orders", At: 1, LeaderEpoch: -1, Metadata: "canary-commit"})
	s.check(s.adm.CommitAllOffsets(t.Context(), "billing", offsets))

	name := filepath.Join(t.TempDir(), "b.tgz")
	admin.expect("doctor --timeout 2m --bundle "+name+" --data "+data, exit.OK, "Contents:", "groups.json", "no records")
	files := s.unpack(name)
	for file, want := range map[string]string{
		"README.txt": "settings.json", "kctl.json": "Platform", "cluster.json": `"orders"`,
		"findings.json": "listener-loopback",
		"settings.json": `"retention.ms": "4711000"`, "replicas.json": `"orders"`, "groups.json": `"orders-0": 1`,
		"files.json": "00000000000000000000.log",
	} {
		if !strings.Contains(files[file], want) {
			t.Errorf("%s lacks %s:\n%s\n%s", file, want, files[file], files["README.txt"])
		}
	}
	for file, text := range files {
		for _, secret := range []string{"canary", base64.StdEncoding.EncodeToString([]byte("canary")), "PRIVATE KEY"} {
			if at := strings.Index(text, secret); at >= 0 {
				t.Errorf("%s has %.60q", file, text[at:])
			}
		}
	}
	admin.expect("doctor --bundle "+name, exit.Failed, "exists")

	name += "2"
	s.as("canary-admin", "canary-wrong").expect("doctor --bundle "+name,
		exit.Denied, "Missing or incomplete", "no information from the cluster")
	if text := s.unpack(name)["README.txt"]; !strings.Contains(text, "no broker could be queried") ||
		strings.Contains(text, "canary") {
		t.Errorf("without a login: %s", text)
	}
}

// unpack returns the files of a bundle by name.
func (w harness) unpack(name string) map[string]string {
	packed, err := os.ReadFile(name)
	w.check(err)
	r, err := gzip.NewReader(bytes.NewReader(packed))
	w.check(err)
	files := map[string]string{}
	for archive := tar.NewReader(r); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		w.check(err)
		text, err := io.ReadAll(archive)
		w.check(err)
		files[filepath.Base(header.Name)] = string(text)
	}
}
