package packaging

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/shlex"
	"go.yaml.in/yaml/v4"
)

// service is the part of the compose format that the tests can run. Any other key of a service is an error.
type service struct {
	Image, Hostname, User string
	Entrypoint, Command   words
	Environment           variables
	Ports, Volumes        []string
	DependsOn             map[string]struct{ Condition string } `yaml:"depends_on"`
	Healthcheck           struct {
		Test   []string
		Timing map[string]any `yaml:",inline"`
	}

	// These have no effect.
	Build           struct{ Context, Target string }
	PullPolicy      string `yaml:"pull_policy"`
	Restart         string
	StopGracePeriod string `yaml:"stop_grace_period"`
}

type services map[string]service

// words is a list, or a string that is split as a shell does.
type words []string

func (w *words) UnmarshalYAML(n *yaml.Node) (err error) {
	if n.Kind != yaml.ScalarNode {
		return n.Decode((*[]string)(w))
	}
	*w, err = shlex.Split(n.Value)
	return err
}

// variables is a map, or a list of NAME=VALUE.
type variables map[string]string

func (v *variables) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind != yaml.SequenceNode {
		return n.Decode((*map[string]string)(v))
	}
	var list []string
	err := n.Decode(&list)
	*v = splitVariables(list)
	return err
}

func splitVariables(list []string) variables {
	v := variables{}
	for _, item := range list {
		name, value, _ := strings.Cut(item, "=")
		v[name] = value
	}
	return v
}

func readEnvFile(t *testing.T, path string) variables {
	list, err := shlex.Split(read(t, path))
	check(t, err)
	return splitVariables(list)
}

// readCompose reads a compose file, and puts the -compat image in the place of other Kafka images.
func readCompose(t *testing.T, path string) services {
	var file struct {
		Services services
		Rest     map[string]any `yaml:",inline"`
	}
	d := yaml.NewDecoder(strings.NewReader(strings.ReplaceAll(read(t, path), "$$", "$")))
	d.KnownFields(true)
	check(t, d.Decode(&file))
	dir, err := filepath.Abs(filepath.Dir(path))
	check(t, err)
	for name, s := range file.Services {
		if strings.Contains(s.Image, "kafka") {
			s.Image = compatImage
		}
		for i, v := range s.Volumes {
			if strings.HasPrefix(v, "./") {
				s.Volumes[i] = dir + v[1:]
			}
		}
		file.Services[name] = s
	}
	return file.Services
}
