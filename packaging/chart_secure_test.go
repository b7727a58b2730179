package packaging

import (
	"encoding/base64"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const adminPassword = "the admin's password"

// renderSecured renders values-secure.yaml, and makes the Secrets that its pods need.
func renderSecured(t *testing.T, flags ...string) *release {
	r := render(t, "chart", append([]string{"--values", "chart/values-secure.yaml"}, flags...)...)
	r.issue(t)
	r.secrets["karst-keys"] = map[string]string{
		"password": adminPassword + "\n", "gossip.key": base64.StdEncoding.EncodeToString(make([]byte, 32)) + "\n",
	}
	return r
}

// adminAuthOptions returns the kcat options that authenticate as the administrator. They go after
// the brokers' addresses.
func (r *release) adminAuthOptions(t *testing.T) string {
	ca := filepath.Join(t.TempDir(), "ca.crt")
	write(t, ca, r.secrets[r.set.Name+"-0-tls"]["ca.crt"])
	return fmt.Sprintf(" -X security.protocol=SASL_SSL -X ssl.ca.location=%s"+
		" -X ssl.endpoint.identification.algorithm=https"+
		" -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=admin -X sasl.password=%q", ca, adminPassword)
}

func TestSecuredChartServesDrainsAndRecovers(t *testing.T) {
	t.Parallel()
	r := renderSecured(t, "--set", "config.default\\.replication\\.factor=3")
	p := newProject(t, r.pods(t)).up()
	first, last, spec := p.containers[r.host(0)], p.containers[r.host(2)], r.container()
	healthy := func(c *container) {
		c.until(func() error { // a broker listens only once the cluster has formed
			_, err := try(c.exec("/kctl", "cluster", "health", "--wait", "--brokers", "3", "--timeout", "10s")...)
			return err
		})
	}
	healthy(first)
	brokers := r.host(0) + ":9092" + r.adminAuthOptions(t)
	p.client.produce(brokers, "secured")
	p.client.requireRecords(brokers, "secured")

	if out, err := try(p.client.shell("kcat -L -m 1 -b " + r.host(0) + ":9092")...); err == nil {
		t.Errorf("a plain client is served:\n%s", out)
	}
	_, err := try(first.exec("/kctl", "topic", "list", "-X", "sasl.password=wrong")...)
	contains(t, fmt.Sprint(err), "exit status 5")
	for _, probe := range []*core.Probe{spec.LivenessProbe, spec.ReadinessProbe} {
		get := probe.HTTPGet // a kubelet does not verify the certificate
		first.until(func() error {
			_, err := try(p.host.shell(fmt.Sprintf("curl -fsk --noproxy '*' %s://%s:%s%s",
				get.Scheme, first.ip, &get.Port, get.Path))...)
			return err
		})
	}
	first.waitHealthy()
	run(t, first.exec("/kctl", "doctor", "--security")...)

	run(t, last.exec(spec.Lifecycle.PreStop.Exec.Command...)...)
	last.signalAll(syscall.SIGTERM)
	last.requireSuccess()
	p.client.produce(brokers, "drained")
	last.process = nil
	p.up()
	healthy(last)

	// Brokers 0 and 1 are lost with their volumes.
	for _, c := range p.containers {
		c.signalAll(syscall.SIGKILL)
		c.wait()
		c.process = nil
	}
	for i := range 2 {
		run(t, "rm", "-r", p.volume(fmt.Sprintf("data-%s-%d", r.set.Name, i)))
	}
	p.runJob(renderSecured(t, "--set", "maintenance.broker=2,maintenance.args={cluster,recover,--data,/data,--yes}"))
	p.up()
	healthy(first)
	p.client.requireRecords(brokers, "secured", "drained")
}

// runJob runs the release's maintenance Job on the project's volumes.
func (p *project) runJob(r *release) {
	t, pod := p.t, r.job.Spec.Template
	if *r.set.Spec.Replicas != 0 ||
		labels.Set(r.set.Spec.Selector.MatchLabels).AsSelector().Matches(labels.Set(pod.Labels)) {
		t.Error("brokers run during the maintenance, or its pod passes for one")
	}
	spec, security := pod.Spec.Containers[0], pod.Spec.SecurityContext
	c := &container{machine: p.attach("job"), service: service{
		Image: spec.Image, Hostname: "job", User: fmt.Sprintf("%d:%d", *security.RunAsUser, *security.RunAsGroup),
		Volumes: []string{pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName + ":" + spec.VolumeMounts[0].MountPath},
	}}
	p.create(c)
	run(t, c.exec(slices.Concat(c.config.Entrypoint, spec.Args)...)...)
}

func TestChartSetsTheProtocolOfEachListener(t *testing.T) {
	t.Parallel()
	r := renderSecured(t, "--set-json", `api={"rest":true},extraListeners=[
		{"name":"SSL","port":9094,"advertised":"k{index}.example.org:1","clientAuth":"required","service":{"type":"LoadBalancer"}},
		{"name":"IN_HOUSE","port":9095,"advertised":"192.0.2.1{index}:1","service":{"type":"ClusterIP"},"from":[]},
		{"name":"OLD","port":9096,"advertised":"old{index}:1","protocol":"PLAINTEXT"}]`)
	contains(t, r.config.Data["server.properties"], "listener.name.ssl.ssl.client.auth=required",
		"listener.security.protocol.map=SASL_SSL:SASL_SSL,SSL:SSL,IN_HOUSE:SASL_SSL,OLD:PLAINTEXT\n",
		"karst.registry.addr=https://0.0.0.0:8081\n", "karst.rest.addr=https://0.0.0.0:8082\n")
	if r.services["events-karst-0-in-house"] == nil {
		t.Errorf("services: %v", slices.Sorted(maps.Keys(r.services)))
	}
	for _, host := range []string{r.host(1), "events-karst", "events-karst-api", "k1.example.org", "192.0.2.11"} {
		check(t, r.certificates["events-karst-1-tls"].template().VerifyHostname(host))
	}
	admitted := map[string]int{} // by port: 1 is the brokers, 2 also the namespace, 3 also a Job, 0 anybody
	for _, rule := range r.network.Spec.Ingress {
		for _, port := range rule.Ports {
			admitted[port.Port.String()] += len(rule.From)
		}
	}
	want := map[string]int{
		"9093": 1, "9644": 1,
		"7946": 2, // TCP and UDP
		"9092": 3, "9094": 0, "9095": 1, "9096": 2, "8081": 2, "8082": 2,
	}
	if !maps.Equal(admitted, want) {
		t.Errorf("peers by port: %v, want %v", admitted, want)
	}
}

func TestChartMountsExistingSecrets(t *testing.T) {
	t.Parallel()
	r := render(t, "chart", "--set-json",
		`listener={"protocol":"SSL","clientAuth":"required"},kctl={"existingSecret":"cli"},`+
			`tls={"existingSecret":"stores","keys":{"cert":"k{index}.p12","key":"","ca":"trust.jks"},"https":false},`+
			`clusterTLS={"existingSecret":"peer-{index}"},mirrorKey={"existingSecret":"stores"},`+
			`secretConfig={"listener.name.ssl.ssl.keystore.password":{"name":"stores","key":"password"}}`)
	r.secrets["stores"] = map[string]string{
		"k0.p12": "0", "k1.p12": "1", "k2.p12": "2", "trust.jks": "ca", "password": "pw", "mirror.key": "seal",
	}
	r.secrets["cli"] = map[string]string{"client.properties": "login"}
	for i := range 3 {
		r.secrets[fmt.Sprint("peer-", i)] = map[string]string{"tls.crt": "c", "tls.key": fmt.Sprint("key ", i), "ca.crt": "a"}
	}
	pod, got := r.pods(t)[r.host(1)], map[string]string{}
	for name, path := range pod.Environment {
		for _, volume := range pod.Volumes {
			if source, target, _ := strings.Cut(volume, ":"); strings.HasPrefix(path, target+"/") {
				got[name] = read(t, source+strings.TrimPrefix(path, target))
			}
		}
	}
	want := map[string]string{
		"KARST_SSL_KEYSTORE_LOCATION": "1", "KARST_SSL_TRUSTSTORE_LOCATION": "ca", "KCTL_COMMAND_CONFIG": "login",
		"KARST_CLUSTER_TLS_CERT": "c", "KARST_CLUSTER_TLS_KEY": "key 1", "KARST_CLUSTER_TLS_CA": "a",
		"KARST_LISTENER_NAME_SSL_SSL_KEYSTORE_PASSWORD_FILE": "pw", "KARST_MIRROR_KEY_FILE": "seal",
	}
	if !maps.Equal(got, want) || r.container().ReadinessProbe.HTTPGet.Scheme != core.URISchemeHTTP {
		t.Errorf("files by variable: %v, want %v; probe %v", got, want, r.container().ReadinessProbe)
	}
}

func TestChartKeepsSecretsOutOfConfigMaps(t *testing.T) {
	t.Parallel()
	for line := range strings.Lines(read(t, "../internal/config/options.tsv")) {
		if row := strings.Split(line, "\t"); len(row) > 2 && row[2] == "PASSWORD" {
			r := render(t, "chart", "--set-json", fmt.Sprintf(`config={"listener.name.a.%s":"canary"}`, row[1]))
			if r.config.Name != "" || !strings.Contains(read(t, r.volumes(t)["config"]+"/server.properties"), "=canary") {
				t.Errorf("%s is in a ConfigMap, or does not reach the broker", row[1])
			}
		}
	}
}

// With --reuse-values, Helm takes the installed chart's defaults in place of the new chart's.
func TestChartRendersWithTheReleasedDefaults(t *testing.T) {
	t.Parallel()
	chart := filepath.Join(t.TempDir(), "chart")
	run(t, "cp", "-rL", "chart", chart)
	run(t, "cp", "testdata/values-released.yaml", chart+"/values.yaml")
	if old, now := render(t, chart), render(t, "chart"); !reflect.DeepEqual(old.set, now.set) {
		t.Errorf("%s\ndiffers from\n%s", &old.set, &now.set)
	}
	_, err := try("helm", "template", chart, "--set", "tls.existingSecret=s")
	contains(t, fmt.Sprint(err), "--reset-then-reuse-values")
}
