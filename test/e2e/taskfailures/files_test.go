package taskfailures

import (
	"encoding/base64"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	"github.com/go-jose/go-jose/v4"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func auditLogCannotBeWritten(s *testCluster) {
	path := filepath.Join(s.TempDir(), "audit.log")
	s.start(1, "karst.audit.log="+path)
	s.must(os.Remove(path))
	s.must(os.Mkdir(path, 0o700))
	s.createTopic("t")
	s.awaitFailure(path, working)
	s.must(os.Remove(path))
	s.awaitRecovery()
	text, err := os.ReadFile(path)
	if err != nil || !strings.Contains(string(text), `"event":"change","allowed":true,"dropped":`) {
		s.Errorf("the log does not tell of its gap: %s, %v", text, err)
	}
}

// failsWhileBroken overwrites a file that the brokers reload with invalid content, and then
// restores it.
func (s *testCluster) failsWhileBroken(path, content, cause string) {
	s.Helper()
	certstest.ReplaceViaSymlink(s.T, path, "-nonsense-")
	s.awaitFailure(cause, working)
	certstest.ReplaceViaSymlink(s.T, path, content)
	s.awaitRecovery()
}

func renewalIsRejected(s *testCluster) {
	pair := certstest.NewCA("ca").Issue("broker")
	path := certstest.WriteTempFile(s.T, pair.KeyPEM+pair.CertPEM)
	s.start(1, "listeners=PLAINTEXT://{addr},SSL://{spare}", "ssl.keystore.location="+path)
	s.failsWhileBroken(path, pair.KeyPEM+pair.CertPEM, "SSL")
}

func keySetIsBroken(s *testCluster) {
	key := jose.JSONWebKey{Key: certstest.NewCA("issuer").Key.Public(), KeyID: "1"}
	keys := string(certstest.Must(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key}})))
	path := certstest.WriteTempFile(s.T, keys)
	s.start(1, "listeners=PLAINTEXT://{addr},SASL_PLAINTEXT://{spare}", "sasl.enabled.mechanisms=OAUTHBEARER",
		"sasl.oauthbearer.jwks.endpoint.url=file://"+path, "sasl.oauthbearer.expected.issuer=issuer",
		"sasl.oauthbearer.expected.audience=karst")
	s.failsWhileBroken(path, keys, "key set of SASL_PLAINTEXT")
}

func gossipKeyIsBroken(s *testCluster) {
	key := base64.StdEncoding.EncodeToString(make([]byte, 32))
	path := certstest.WriteTempFile(s.T, key)
	s.start(2, "karst.gossip.key.file="+path)
	s.failsWhileBroken(path, key, "karst.gossip.key.file")
}

func initialTopicHasTooFewBrokers(s *testCluster) {
	s.start(1, "karst.create.topics=t:1:3")
	s.awaitFailure(`topic "t" in karst.create.topics`, working)
	s.createTopic("t")
	s.awaitRecovery()
}
