package configload

import (
	"fmt"
	"strings"
	"testing"
)

// An unencrypted cluster port must not bypass authentication unless a setting allows that.
func TestClientAuthenticationRequiresTLSOnClusterPort(t *testing.T) {
	const (
		sasl  = "listeners=SASL_PLAINTEXT://:9092 "
		kafka = "listeners=SASL_PLAINTEXT://:9092,C://:9093 controller.listener.names=C node.id=1 controller.quorum.voters=1@k1:9093"
		files = " karst.cluster.tls.cert=c karst.cluster.tls.key=k karst.cluster.tls.ca=a"
	)
	for _, c := range []struct{ sets, want string }{
		{sasl, "open=false tls=."},
		{"listeners=:9092 karst.bootstrap=true", "open=true tls=."},
		{sasl + "karst.bootstrap=true", "run kctl cluster certs"},
		{sasl + "karst.cluster.addr=127.0.0.1:9093", "open=true tls=."},
		{sasl + "karst.bootstrap=true karst.cluster.tls=off", "open=true tls=off."},
		{sasl + "karst.bootstrap=true" + files, "open=true tls=require."},
		{sasl + "karst.bootstrap=true karst.cluster.tls=allow", "requires karst.cluster.tls.cert"},
		{kafka, "open=false tls=."},
		{kafka + ",2@k2:9093", "run kctl cluster certs"},
		{kafka + ",2@k2:9093 listener.security.protocol.map=C:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT", "open=true tls=off."},
	} {
		l, err := Load(Options{Sets: strings.Fields(c.sets), host: testHost()})
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("open=%t tls=%s.", l.Broker.Cluster.Enabled, l.Broker.Cluster.TLS)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.sets, got, c.want)
		}
	}
}
