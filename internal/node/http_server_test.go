package node

import (
	"fmt"
	"net"
	"net/http"
	"testing"
)

func TestMetricsRequireAuthenticationOnNonLoopbackAddress(t *testing.T) {
	secured := []string{
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN", "super.users=User:ops",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required " +
			`user_ops="one" user_app="two";`,
	}
	for _, c := range []struct {
		sets []string
		want map[string]int
	}{
		{[]string{"karst.http.addr=:0"}, map[string]int{"": 200}},
		{append([]string{"karst.http.addr=127.0.0.1:0"}, secured...), map[string]int{"": 200}},
		{append([]string{"karst.http.addr=:0", "karst.metrics.public=true"}, secured...), map[string]int{"": 200}},
		{append([]string{"karst.http.addr=:0"}, secured...), map[string]int{"": 401, "ops:two@": 401, "app:two@": 403, "ops:one@": 200}},
	} {
		port := startNode(t, nil, c.sets...).HTTPAddr().(*net.TCPAddr).Port
		for login, metrics := range c.want {
			for path, want := range map[string]int{"metrics": metrics, "healthz": 200, "readyz": 200} {
				resp, err := http.Get(fmt.Sprintf("http://%s127.0.0.1:%d/%s", login, port, path))
				if err != nil {
					t.Fatal(err)
				}
				_ = resp.Body.Close()
				if resp.StatusCode != want {
					t.Errorf("%s: %s/%s: status %d, want %d", c.sets, login, path, resp.StatusCode, want)
				}
			}
		}
	}
}
