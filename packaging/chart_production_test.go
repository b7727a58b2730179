package packaging

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// podMonitor is the part of the Prometheus Operator's PodMonitor that the chart uses.
type podMonitor struct {
	meta.PartialObjectMetadata `json:",inline"`
	Spec                       struct {
		Selector  meta.LabelSelector `json:"selector"`
		Endpoints []struct {
			Port     string `json:"port"`
			Scheme   string `json:"scheme"`
			Interval string `json:"interval"`
			TLS      struct {
				ServerName string `json:"serverName"`
				CA         struct {
					Secret core.SecretKeySelector `json:"secret"`
				} `json:"ca"`
			} `json:"tlsConfig"`
			Relabelings []struct {
				Action       string   `json:"action"`
				SourceLabels []string `json:"sourceLabels"`
				TargetLabel  string   `json:"targetLabel"`
				Replacement  string   `json:"replacement"`
				Regex        string   `json:"regex"`
			} `json:"relabelings"`
		} `json:"podMetricsEndpoints"`
	} `json:"spec"`
}

type prometheusRule struct {
	meta.PartialObjectMetadata `json:",inline"`
	Spec                       ruleFile `json:"spec"`
}

type ruleFile struct {
	Groups []struct {
		Name  string           `json:"name"`
		Rules []map[string]any `json:"rules"`
	} `json:"groups"`
}

func TestChartIncludesKctlAlertRulesForItsOwnJob(t *testing.T) {
	t.Parallel()
	r := render(t, "chart", "--set", "monitoring.podMonitor=true,monitoring.rules=true,monitoring.labels.team=a")
	job := `job="` + r.monitor.Spec.Endpoints[0].Relabelings[0].Replacement + `"`
	metric := regexp.MustCompile(`\b(karst_\w+|up)\b`)
	for _, group := range r.rules.Spec.Groups {
		for _, rule := range group.Rules {
			expr := rule["expr"].(string)
			if n := strings.Count(expr, "{"+job); n == 0 || n != len(metric.FindAllString(expr, -1)) {
				t.Errorf("not limited to %s: %s", job, expr)
			}
			rule["expr"] = strings.NewReplacer("{"+job+"}", "", job+",", "").Replace(expr)
		}
	}
	var shipped ruleFile
	check(t, yaml.Unmarshal([]byte(read(t, "../cmd/kctl/internal/metricscmd/rules.yaml")), &shipped))
	if !reflect.DeepEqual(r.rules.Spec, shipped) {
		t.Errorf("the chart has\n%v\nand kctl has\n%v", r.rules.Spec, shipped)
	}
	if r.rules.Labels["team"] != "a" || r.monitor.Labels["team"] != "a" {
		t.Errorf("labels: %v and %v", r.rules.Labels, r.monitor.Labels)
	}
	if !reflect.DeepEqual(r.set, render(t, "chart").set) {
		t.Error("monitoring restarts the pods")
	}
}

func TestChartLetsPrometheusVerifyEveryBroker(t *testing.T) {
	t.Parallel()
	r := renderSecured(t, "--set-json",
		`monitoring={"podMonitor":true,"endpoint":{"interval":"9s","relabelings":[{"targetLabel":"env"}]}}`)
	e := r.monitor.Spec.Endpoints[0]
	named := func(p core.ContainerPort) bool { return p.Name == e.Port && p.ContainerPort == 9644 }
	if !slices.ContainsFunc(r.container().Ports, named) || e.Scheme != "https" || e.Interval != "9s" ||
		len(e.Relabelings) != 4 || !maps.Equal(r.monitor.Spec.Selector.MatchLabels, r.set.Spec.Template.Labels) {
		t.Errorf("the PodMonitor: %+v", r.monitor.Spec)
	}
	const last = "events-karst-2-tls"
	check(t, r.certificates[last].template().VerifyHostname(e.TLS.ServerName))
	if ca := e.TLS.CA.Secret; r.secrets[ca.Name][ca.Key] != r.secrets[last]["ca.crt"] {
		t.Errorf("%v is not the brokers' authority", &ca)
	}
}

func TestChartDoesNotOverrideAConfiguredRack(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		`replicas=3`:                 "KARST_BROKER_RACK",
		`zones={"lookupImage":"c"}`:  "KARST_BROKER_RACK_FILE",
		`zones={"rack":false}`:       "",
		`config={"broker.rack":"a"}`: "",

		`secretConfig={"broker.rack":{"name":"s","key":"k"}}`:   "KARST_BROKER_RACK_FILE",
		`extraEnv=[{"name":"KARST_BROKER_RACK","value":"a"}]`:   "KARST_BROKER_RACK",
		`extraEnv=[{"name":"KAFKA_BROKER_RACK","value":"a"}]`:   "KAFKA_BROKER_RACK",
		`extraEnv=[{"name":"RACK_COMMAND","value":"hostname"}]`: "RACK_COMMAND",
	} {
		r := render(t, "chart", "--set-json", value)
		var names []string
		for _, e := range r.container().Env {
			if strings.Contains(e.Name, "RACK") {
				names = append(names, e.Name)
			}
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s: the rack comes from %q, want %q", value, got, want)
		}
		if (r.role.Name != "") != strings.Contains(value, "lookupImage") {
			t.Errorf("%s: the ClusterRole is %q", value, r.role.Name)
		}
	}
	r := render(t, "chart", "--set", "zones.lookupImage=c,serviceAccountName=mine")
	if r.account.Name != "" || r.binding.Subjects[0].Name != "mine" {
		t.Errorf("the role is bound to %v, and the chart creates the account %q", r.binding.Subjects, r.account.Name)
	}
}
