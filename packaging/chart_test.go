package packaging

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	rbac "k8s.io/api/rbac/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/json"
	"sigs.k8s.io/yaml"
)

// release is what the chart renders for the release "events" in the namespace "shop".
type release struct {
	set      apps.StatefulSet
	config   core.ConfigMap
	budget   policy.PodDisruptionBudget
	services map[string]*core.Service

	secret       core.Secret // holds the settings instead of config
	network      networking.NetworkPolicy
	job          batch.Job
	certificates map[string]*certificate
	issuers      map[string]*issuer
	monitor      podMonitor
	rules        prometheusRule
	role         rbac.ClusterRole
	binding      rbac.ClusterRoleBinding
	account      core.ServiceAccount
	// secrets are those that exist beside the chart's, by name and key. The test fills them in.
	secrets map[string]map[string]string
}

func render(t *testing.T, chart string, flags ...string) *release {
	return decode(t, run(t, append([]string{"helm", "template", "events", chart, "--namespace", "shop"}, flags...)...))
}

// decode parses manifests as strictly as the API server: unknown, duplicate and wrongly capitalised
// fields are errors.
func decode(t *testing.T, manifests string) *release {
	r := &release{
		services: map[string]*core.Service{}, certificates: map[string]*certificate{}, issuers: map[string]*issuer{},
		secrets: map[string]map[string]string{},
	}
	for doc := range strings.SplitSeq(manifests, "\n---\n") {
		var head meta.PartialObjectMetadata
		check(t, yaml.Unmarshal([]byte(doc), &head))
		switch head.Kind {
		case "Service":
			r.services[head.Name] = &core.Service{}
		case "Certificate":
			r.certificates[head.Name] = &certificate{}
		case "Issuer":
			r.issuers[head.Name] = &issuer{}
		}
		object, known := map[string]any{
			"apps/v1 StatefulSet": &r.set, "v1 ConfigMap": &r.config, "v1 Secret": &r.secret, "batch/v1 Job": &r.job,
			"policy/v1 PodDisruptionBudget": &r.budget, "v1 Service": r.services[head.Name],
			"networking.k8s.io/v1 NetworkPolicy": &r.network,
			"cert-manager.io/v1 Certificate":     r.certificates[head.Name], "cert-manager.io/v1 Issuer": r.issuers[head.Name],

			"monitoring.coreos.com/v1 PodMonitor":             &r.monitor,
			"monitoring.coreos.com/v1 PrometheusRule":         &r.rules,
			"rbac.authorization.k8s.io/v1 ClusterRole":        &r.role,
			"rbac.authorization.k8s.io/v1 ClusterRoleBinding": &r.binding,
			"v1 ServiceAccount":                               &r.account,
		}[head.APIVersion+" "+head.Kind]
		text, err := yaml.YAMLToJSONStrict([]byte(doc))
		check(t, err)
		if strict, err := json.UnmarshalStrict(text, object); !known || err != nil || len(strict) > 0 {
			t.Fatalf("%v %v in:\n%s", err, strict, doc)
		}
	}
	return r
}

func (r *release) container() core.Container { return r.set.Spec.Template.Spec.Containers[0] }

func (r *release) host(i int) string {
	return fmt.Sprintf("%s-%d.%s.shop.svc.cluster.local", r.set.Name, i, r.set.Spec.ServiceName)
}

// pods turns the StatefulSet into services, as a kubelet would run it on the node 172.18.0.1.
func (r *release) pods(t *testing.T) services {
	volumes := r.volumes(t)
	all, c, security := services{}, r.container(), r.set.Spec.Template.Spec.SecurityContext
	for i := range int(*r.set.Spec.Replicas) {
		name := fmt.Sprintf("%s-%d", r.set.Name, i)
		s := service{
			Image: c.Image, Hostname: name, Command: c.Args, Environment: variables{},
			User: fmt.Sprintf("%d:%d", *security.RunAsUser, *security.RunAsGroup),
		}
		fields := map[string]string{"metadata.name": name, "status.hostIP": "172.18.0.1", "metadata.labels['apps.kubernetes.io/pod-index']": fmt.Sprint(i)}
		for _, e := range c.Env {
			if e.ValueFrom != nil {
				e.Value = fields[e.ValueFrom.FieldRef.FieldPath]
			}
			for earlier, value := range s.Environment {
				e.Value = strings.ReplaceAll(e.Value, "$("+earlier+")", value)
			}
			s.Environment[e.Name] = e.Value
		}
		for _, m := range c.VolumeMounts {
			s.Volumes = append(s.Volumes, cmp.Or(volumes[m.Name], m.Name+"-"+name)+":"+m.MountPath)
		}
		for _, service := range r.services {
			port := service.Spec.Ports[0]
			if service.Spec.Selector[apps.StatefulSetPodNameLabel] == name {
				s.Ports = append(s.Ports, fmt.Sprintf("%d:%d", port.NodePort, port.Port))
			}
		}
		all[r.host(i)] = s
	}
	return all
}

// volumes writes the pods' ConfigMaps and Secrets with the owners and modes that a kubelet gives
// them.
func (r *release) volumes(t *testing.T) map[string]string {
	dirs, spec := map[string]string{}, r.set.Spec.Template.Spec
	r.secrets[r.secret.Name] = r.secret.StringData
	for _, v := range spec.Volumes {
		files, mode := map[string]string{}, new(int32(0o644))
		switch {
		case v.ConfigMap != nil:
			files = r.config.Data
		case v.Secret != nil:
			files, mode = r.secrets[v.Secret.SecretName], cmp.Or(v.Secret.DefaultMode, mode)
		case v.Projected != nil:
			mode = v.Projected.DefaultMode
			for _, source := range v.Projected.Sources {
				for _, item := range source.Secret.Items {
					if files[item.Path] = r.secrets[source.Secret.Name][item.Key]; files[item.Path] == "" {
						t.Fatalf("the Secret %s has no key %s", source.Secret.Name, item.Key)
					}
				}
			}
		}
		for name, text := range files {
			dirs[v.Name] = cmp.Or(dirs[v.Name], filepath.Join(t.TempDir(), v.Name))
			path := filepath.Join(dirs[v.Name], name)
			write(t, path, text)
			check(t, errors.Join(os.Chown(path, 0, int(*spec.SecurityContext.FSGroup)), os.Chmod(path, os.FileMode(*mode))))
		}
	}
	return dirs
}

func TestChartObjectsAreConsistent(t *testing.T) {
	t.Parallel()
	run(t, "helm", "lint", "--strict", "chart")
	r := render(t, "chart")
	headless := r.services[r.set.Spec.ServiceName].Spec
	if headless.ClusterIP != core.ClusterIPNone || !headless.PublishNotReadyAddresses || r.set.Spec.PodManagementPolicy != apps.ParallelPodManagement {
		t.Error("brokers that are not ready cannot find each other")
	}
	for _, selector := range []labels.Set{
		r.set.Spec.Selector.MatchLabels, r.budget.Spec.Selector.MatchLabels, headless.Selector, r.services[r.set.Name].Spec.Selector,
	} {
		if len(selector) == 0 || !selector.AsSelector().Matches(labels.Set(r.set.Spec.Template.Labels)) {
			t.Errorf("%v does not select the pods", selector)
		}
	}
	if n := r.budget.Spec.MaxUnavailable.IntValue(); n != 1 {
		t.Errorf("%d pods may be evicted at once", n)
	}
	other := render(t, "chart", "--values", "testdata/values.yaml")
	if claim := other.set.Spec.VolumeClaimTemplates[0]; claim.Name != "data" || *claim.Spec.StorageClassName != "fast" ||
		claim.Spec.Resources.Requests.Storage().String() != "1Ti" {
		t.Errorf("claim: %v", &claim)
	}
	if key := "checksum/config"; other.set.Spec.Template.Annotations[key] == r.set.Spec.Template.Annotations[key] {
		t.Error("new settings do not restart the pods")
	}
}

func TestChartServesTheRegistryUnlessAListenerHasItsPort(t *testing.T) {
	t.Parallel()
	api := render(t, "chart").services["events-karst-api"].Spec
	if len(api.Ports) != 1 || api.Ports[0].Port != 8081 || api.PublishNotReadyAddresses {
		t.Errorf("the service: %v", &api)
	}
	for _, value := range []string{
		`api={"registry":false}`, `extraListeners=[{"name":"A","port":8081,"advertised":"k{index}:1"}]`,
	} {
		r := render(t, "chart", "--set-json", value)
		if r.services["events-karst-api"] != nil || strings.Contains(r.config.Data["server.properties"], "registry") {
			t.Errorf("%s leaves the registry's port", value)
		}
	}
}

func TestChartRejectsInvalidValues(t *testing.T) {
	t.Parallel()
	for value, cause := range map[string]string{
		`replicaCount=3`:           "'replicaCount' not allowed",
		`config={"listeners":"x"}`: "the chart sets listeners itself",
		`extraListeners=[{"name":"A","port":9093,"advertised":"k{index}:1"}]`: "port 9093 of A is taken",
		`extraListeners=[{"name":"A","port":9094,"advertised":"k:1"}]`:        "all brokers would advertise k:1",

		`extraListeners=[{"name":"SSL","port":9094,"advertised":"k{index}:1"}]`:                        "listener SSL has the protocol SSL and needs",
		`extraListeners=[{"name":"SSL","port":9094,"advertised":"k{index}:1","protocol":"PLAINTEXT"}]`: "rename it",
		`extraListeners=[{"name":"PLAINTEXT","port":9094,"advertised":"k{index}:1"}]`:                  "two listeners are named",

		`listener={"clientAuth":"required"}`:                                     "its protocol PLAINTEXT has no TLS",
		`listener={"protocol":"SASL_PLAINTEXT"}`:                                 "the cluster port would be open",
		`listener={"protocol":"SASL_PLAINTEXT"},clusterTLS={"certManager":true}`: "the preStop hook must log in",
		`tls={"certManager":true,"existingSecret":"s"}`:                          "not both",
		`maintenance={"args":["version"]},storage={"persistent":false}`:          "would delete their data",

		`zones={"lookupImage":"curl"},config={"broker.rack":"a"}`: "remove one of them",

		`backup={"enabled":true}`:                           "need store.url",
		`store={"url":"file:///store"}`:                     "all pods must share the directory",
		`store={"url":"s3://acme/k","existingClaim":"nfs"}`: "store.existingClaim needs",

		`tls={"certManager":true,"issuerRef":{"name":"a"}},clusterTLS={"certManager":true,"issuerRef":{"name":"a"}}`: "another one",
	} {
		_, err := try("helm", "template", "chart", "--set-json", value)
		contains(t, fmt.Sprint(err), cause)
	}
}

func TestChartRunsAndSurvivesARollingRestart(t *testing.T) {
	t.Parallel()
	r := render(t, "chart", "--values", "testdata/values.yaml")
	p := newProject(t, r.pods(t)).up()
	const outside = "172.18.0.1:30090,172.18.0.1:30091,172.18.0.1:30092"
	p.requireServing(outside, fmt.Sprintf("%s:9092,%s:9092,%s:9092", r.host(0), r.host(1), r.host(2)))
	spec := r.container()
	for i := range 3 {
		c := p.containers[r.host(i)]
		settings := run(t, c.exec(append([]string{"/kctl"}, append(spec.Args, "--strict-config", "--dry-run")...)...)...)
		contains(t, settings, "log.retention.ms=604800000", fmt.Sprint("node.id=", i))
		run(t, c.exec(spec.Lifecycle.PreStop.Exec.Command...)...)
		c.signalAll(syscall.SIGTERM)
		c.requireSuccess()
		p.host.produce(outside, fmt.Sprint("without-", i))
		c.process = nil
		p.up()
		for _, probe := range []*core.Probe{spec.LivenessProbe, spec.ReadinessProbe} {
			c.until(func() error {
				_, err := try(p.host.shell(fmt.Sprintf("curl -fs --noproxy '*' %s:%s%s", c.ip, &probe.HTTPGet.Port, probe.HTTPGet.Path))...)
				return err
			})
		}
	}
	subjects := fmt.Sprintf("curl -fs --noproxy '*' %s:8081/subjects", p.containers[r.host(0)].ip)
	p.containers[r.host(0)].until(func() error {
		_, err := try(p.host.shell(subjects)...)
		return err
	})
	p.host.requireRecords(outside, "outside", "inside", "without-0", "without-1", "without-2")
}

// New pods start while the first one still runs with its old settings.
func TestChartGrowsFromOneBroker(t *testing.T) {
	t.Parallel()
	one, three := render(t, "chart", "--set", "replicas=1,storage.persistent=false"), render(t, "chart")
	pods, first := three.pods(t), one.host(0)
	pods[first] = one.pods(t)[first]
	p := newProject(t, pods)
	p.start(first).waitHealthy()
	p.client.produce(first+":9092", "alone")
	p.up().client.awaitBrokers(first+":9092", three.host(1)+":9092", three.host(2)+":9092")
	p.client.requireRecords(three.host(2)+":9092", "alone")
}
